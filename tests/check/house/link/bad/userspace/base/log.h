/* SPDX-License-Identifier: MIT */
/* See docs/b.md#gone and docs/gone.md. Once there was lb_gone(). */
int lb_log(void);
