/* SPDX-License-Identifier: MIT */
/* Not written yet: `lbctl changes`. */
#include "tools/lbctl/show.h"

int lb_show_set(const json_t *reply, FILE *out)
{
	return lb_show_nothing(reply, out);
}

int lb_show_edit(const json_t *reply, FILE *out)
{
	return lb_show_nothing(reply, out);
}

int lb_show_changes(const json_t *reply, FILE *out)
{
	return lb_show_nothing(reply, out);
}

int lb_show_revert(const json_t *reply, FILE *out)
{
	return lb_show_nothing(reply, out);
}
