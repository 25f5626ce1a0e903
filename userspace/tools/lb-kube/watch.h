/* SPDX-License-Identifier: MIT */
/*
 * Keeps a copy of all objects of one kind: lists them in pages, and then watches them. The copy
 * changes only by a complete list or by an event, so it stays as it is while the API is away.
 */
#ifndef LB_TOOLS_KUBE_WATCH_H
#define LB_TOOLS_KUBE_WATCH_H

#include "tools/lb-kube/api.h"

struct lb_kube_kind {
	const char *task; /* for the log: "watch Services" */
	const char *path; /* ends in '?' or '&' */
	/* Returns a new reference to what is kept of <object>; NULL: it is of no interest. */
	json_t *(*reduce)(void *arg, json_t *object);
	/* <key> is "NAMESPACE/NAME". <was> or <is> may be NULL. */
	void (*changed)(void *arg, const char *key, const json_t *was, json_t *is);
	void *arg;
	bool optional; /* without the right to list them, no objects exist */
};

struct lb_kube_watch {
	struct lb_kube_kind kind;
	struct lb_kube_request request;
	json_t *objects;    /* by key */
	unsigned int lists; /* how many were complete */
	json_t *listed;     /* the pages so far; NULL: a watch is next, or under way */
	char *position;     /* the token for the next page, or the resourceVersion to watch from */
	unsigned int page_size;
	json_t *error; /* the Status with which the server has ended the watch */
};

void lb_kube_watch_open(struct lb_kube_watch *w, struct lb_kube_api *api, struct lb_kube_kind kind);
void lb_kube_watch_close(struct lb_kube_watch *w);
/* Sends the next request when it is due. */
void lb_kube_watch_run(struct lb_kube_watch *w);
/* Begins a new list, which has all that was written before this call. */
void lb_kube_watch_relist(struct lb_kube_watch *w);

#endif
