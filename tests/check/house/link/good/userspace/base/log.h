/* SPDX-License-Identifier: MIT */
/* See docs/b.md#b. */
int lb_log(void);
