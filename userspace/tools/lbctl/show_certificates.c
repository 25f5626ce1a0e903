/* SPDX-License-Identifier: MIT */
/* Not written yet: `lbctl certificates`. */
#include "tools/lbctl/show.h"

int lb_show_certificates(const json_t *reply, FILE *out)
{
	return lb_show_nothing(reply, out);
}
