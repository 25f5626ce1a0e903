/* SPDX-License-Identifier: MIT */
/* See selftest.h. */
#include "xdp/selftest.h"

#include <stdio.h>

#include "xdp/view.h"

static void selftest_on_interface(void *arg, const struct lb_xdp_interface *i)
{
	const struct lb_xdp_interface_view v = lb_xdp_view_interface(i);
	const lb_report_interface_fn *print = arg;
	char text[sizeof(v.why) + 32];

	if (v.at_xdp)
		snprintf(text, sizeof(text), "would try XDP%s%s", v.why[0] ? "; " : "", v.why);
	else
		snprintf(text, sizeof(text), "would use TC, as %s", v.why);
	(*print)(v.name, v.at_xdp, text);
}

int lb_xdp_selftest(lb_report_interface_fn print)
{
	return lb_xdp_ifaces_preview(NULL, 0, selftest_on_interface, &print);
}
