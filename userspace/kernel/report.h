/* SPDX-License-Identifier: MIT */
/* The report of `layer4-lb --selftest`. */
#ifndef LB_KERNEL_REPORT_H
#define LB_KERNEL_REPORT_H

#include <stdbool.h>

#include "base/words.h"

/* What became of a connection that was to take the path `nat`. */
struct lb_nat_proof {
	bool tried;       /* false: it could not be tried here, and <detail> says why */
	enum lb_why why;  /* LB_WHY_NONE: it took the path */
	char detail[256]; /* one sentence */
};

/* Prints the line of an interface. */
typedef void (*lb_report_interface_fn)(const char *name, bool good, const char *text);

/*
 * `--selftest`: tests what this kernel can do and prints the results to stdout. Touches no pins, so
 * it may run beside a daemon. Returns an exit code: 0 sockmap can be in service, 3 it cannot.
 * <prove_nat> is called last, and may leave the process in other namespaces and without rights.
 */
int lb_report_selftest(int (*list_xdp)(lb_report_interface_fn print),
		       void (*prove_nat)(struct lb_nat_proof *ret));

#endif
