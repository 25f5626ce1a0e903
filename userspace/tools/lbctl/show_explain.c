/* SPDX-License-Identifier: MIT */
/* Not written yet: `lbctl explain`. */
#include "tools/lbctl/show.h"

int lb_show_explain(const json_t *reply, FILE *out)
{
	return lb_show_nothing(reply, out);
}
