/* SPDX-License-Identifier: MIT */
/* See notices.h. */
#include "tools/lb-kube/notices.h"

#include "tools/common/announcing.h"
#include "tools/common/text_file.h"

static void notices_exchange_files(const char *folder, const char *own, char *ret)
{
	LB_AUTO_FREE char *network = lb_kube_format("%s/" LB_ANNOUNCING_NETWORK, folder);
	LB_AUTO_FREE char *state = lb_kube_format("%s/" LB_ANNOUNCING_STATE, folder);

	(void)lb_text_file_read(network, ret, LB_ANNOUNCING_LINE_MAX);
	if (strcmp(ret, own))
		(void)lb_text_file_replace(network, own, 0644);
	(void)lb_text_file_read(state, ret, LB_ANNOUNCING_LINE_MAX);
}

void lb_kube_notices_exchange(const struct lb_kube_store *store, const char *trouble)
{
	LB_AUTO_FREE char *own =
		lb_kube_format("%s%s", *trouble ? LB_ANNOUNCING_FAULT : "", trouble);
	const struct lb_kube_options *o = store->options;
	char state[LB_ANNOUNCING_LINE_MAX] = "";
	const char *fault = *own ? own : state;

	if (*o->announcer)
		notices_exchange_files(o->announcer, own, state);
	for (size_t i = 0; i < store->count; i++) {
		struct lb_kube_service *s = store->services[i];

		json_object_clear(s->problems[LB_KUBE_STEP_NETWORK]);
		if (s->rules_count &&
		    !strncmp(fault, LB_ANNOUNCING_FAULT, strlen(LB_ANNOUNCING_FAULT)))
			lb_kube_complain(s, LB_KUBE_STEP_NETWORK, "CannotAnnounce", "%s %s",
					 lb_kube_host_name(o), fault);
	}
}
