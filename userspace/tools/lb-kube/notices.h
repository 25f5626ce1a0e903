/* SPDX-License-Identifier: MIT */
/* Tells lb-announce and the Services why this host cannot announce its addresses. */
#ifndef LB_TOOLS_KUBE_NOTICES_H
#define LB_TOOLS_KUBE_NOTICES_H

#include "tools/lb-kube/store.h"

/* <trouble> is that of the host's addresses and routes, or "". */
void lb_kube_notices_exchange(const struct lb_kube_store *store, const char *trouble);

#endif
