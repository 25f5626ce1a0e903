/* SPDX-License-Identifier: MIT */
/* Not written yet: `lbctl bans`. */
#include "tools/lbctl/show.h"

int lb_show_ban(const json_t *reply, FILE *out)
{
	return lb_show_nothing(reply, out);
}

int lb_show_unban(const json_t *reply, FILE *out)
{
	return lb_show_nothing(reply, out);
}

int lb_show_bans(const json_t *reply, FILE *out)
{
	return lb_show_nothing(reply, out);
}
