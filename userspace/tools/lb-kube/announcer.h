/* SPDX-License-Identifier: MIT */
/* The files through which lb-kube and lb-announce talk: see tools/common/announcing.h. */
#ifndef LB_TOOLS_KUBE_ANNOUNCER_H
#define LB_TOOLS_KUBE_ANNOUNCER_H

#include "tools/lb-kube/store.h"

/* Writes the addresses' numbers, unless *written has the same text. The caller frees that. */
void lb_kube_announcer_send_ids(const struct lb_kube_store *store, char **written);
/*
 * Tells lb-announce the <trouble> of the host's addresses and routes, which may be "". Complains at
 * each Service of that, or else of a fault of lb-announce.
 */
void lb_kube_announcer_report(const struct lb_kube_store *store, const char *trouble);

#endif
