/* SPDX-License-Identifier: MIT */
/* See reload_wait.h. <wait_lock> is taken before the lock of the service. */
#include "service/reload_wait.h"

#include <pthread.h>
#include <stdlib.h>
#include <string.h>

#include "base/cleanup.h"

static pthread_mutex_t wait_lock = PTHREAD_MUTEX_INITIALIZER;
static struct lb_list wait_all = {&wait_all, &wait_all};

void lb_reload_wait_begin(struct lb_reload_wait *w, struct lb_service *s)
{
	pthread_mutex_lock(&wait_lock);
	*w = (struct lb_reload_wait){.number = lb_service_reloads(s).begun + 1};
	lb_list_init(&w->node);
	lb_list_append(&wait_all, &w->node);
	pthread_mutex_unlock(&wait_lock);
}

void lb_reload_wait_end(struct lb_reload_wait *w)
{
	pthread_mutex_lock(&wait_lock);
	lb_list_remove(&w->node);
	pthread_mutex_unlock(&wait_lock);
	free(LB_TAKE_PTR(w->findings));
	json_decref(LB_TAKE_PTR(w->facts));
}

void lb_reload_wait_tell(uint64_t number, const char *findings, const json_t *facts)
{
	pthread_mutex_lock(&wait_lock);
	lb_list_for_each (node, &wait_all) {
		struct lb_reload_wait *w = lb_container_of(node, struct lb_reload_wait, node);

		if (w->number != number)
			continue;
		w->findings = strdup(findings);
		w->facts = json_deep_copy(facts);
	}
	pthread_mutex_unlock(&wait_lock);
}
