/* SPDX-License-Identifier: MIT */
void f(void) { lb_rule_limit_release(limit); }
