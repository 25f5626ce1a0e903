/* SPDX-License-Identifier: MIT */
/*
 * Carries the tokens of clients (limits/rate_limit.h) from one daemon to the next, in one message
 * for each rule. Main thread.
 */
#ifndef LB_UPGRADE_RATES_H
#define LB_UPGRADE_RATES_H

struct lb_service;
struct lb_takeover_message;

/*
 * Sends the tokens of the clients of all rules to <fd>. Returns 0, or -errno: the other daemon has
 * ended.
 */
int lb_takeover_rates_send(struct lb_service *s, int fd);
/* Takes over the tokens in one message. Ignores a message that is not well formed. */
void lb_takeover_rates_take(struct lb_service *s, const struct lb_takeover_message *m);

#endif
