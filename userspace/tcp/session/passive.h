/* SPDX-License-Identifier: MIT */
/*
 * What open sessions show about their backends (passive_health).
 *
 * A flow is stalled when data to its backend was retransmitted several times and is still not
 * acknowledged. Each such flow counts once against its backend.
 *
 * A recovery watches a flow whose backend is ejected, and reports when it shows that the backend
 * works. An accepted connection alone shows nothing: a broken server may accept and then reset.
 * What does depends on the backend's last failure:
 *
 *   any       The backend has sent data. Or it has taken data, and the flow has ended in order.
 *   connect   It is also enough that the flow has lasted for a second, or has ended in order.
 *   stalled   Moreover, the backend has acknowledged all data, and there was some.
 *
 * A probe (enum lb_probation) has to show less, because the time of the ejection is over. After
 * failed connects, its connect is enough. Otherwise it is enough that it lasts or ends in order.
 *
 * The flow stays on relay until then, or until the ejection ends. Other flows cost nothing. The
 * worker's thread only.
 */
#ifndef LB_TCP_SESSION_PASSIVE_H
#define LB_TCP_SESSION_PASSIVE_H

struct lb_flow_env;
struct lb_session;

void lb_stalled_init(struct lb_flow_env *env);
/* Calls lb_stalled_check() regularly, until the worker has no session any more. */
void lb_stalled_watch(struct lb_flow_env *env);
/* Checks some of the worker's flows; the next call continues with the others. Worker's thread. */
void lb_stalled_check(struct lb_flow_env *env);

/* Begins to watch <s>, which is about to be carried, if it chose an ejected backend. */
void lb_recovery_begin(struct lb_session *s);
/* Takes a last look at <s>, which still has its sockets. Does nothing if it is not watched. */
void lb_recovery_end(struct lb_session *s);

#endif
