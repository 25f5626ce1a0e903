/* SPDX-License-Identifier: MIT */
/* See announcer.h. */
#include "tools/lb-kube/announcer.h"

#include <sys/stat.h>

#include "tools/common/announcing.h"
#include "tools/common/text_file.h"
#include "tools/lb-kube/vrrp_ids.h"

/* lb-announce starts later, so its folder may be missing. */
void lb_kube_announcer_send_ids(const struct lb_kube_store *store, char **written)
{
	const char *folder = store->options->announcer;
	LB_AUTO_FREE char *path = lb_kube_format("%s/" LB_ANNOUNCING_IDS, folder);
	LB_AUTO_FREE char *text = *folder ? lb_kube_vrrp_ids_print(store) : NULL;

	if (!text || (*written && !strcmp(*written, text) && !access(path, F_OK)))
		return;
	(void)mkdir(folder, 0755);
	free(*written);
	*written = lb_text_file_replace(path, text, 0644) ? NULL : LB_TAKE_PTR(text);
}

static void announcer_exchange(const char *folder, const char *own, char *ret)
{
	LB_AUTO_FREE char *network = lb_kube_format("%s/" LB_ANNOUNCING_NETWORK, folder);
	LB_AUTO_FREE char *state = lb_kube_format("%s/" LB_ANNOUNCING_STATE, folder);

	(void)lb_text_file_read(network, ret, LB_ANNOUNCING_LINE_MAX);
	if (strcmp(ret, own))
		(void)lb_text_file_replace(network, own, 0644);
	(void)lb_text_file_read(state, ret, LB_ANNOUNCING_LINE_MAX);
}

void lb_kube_announcer_report(const struct lb_kube_store *store, const char *trouble)
{
	LB_AUTO_FREE char *own =
		lb_kube_format("%s%s", *trouble ? LB_ANNOUNCING_FAULT : "", trouble);
	const struct lb_kube_options *o = store->options;
	char state[LB_ANNOUNCING_LINE_MAX] = "";
	const char *fault = *own ? own : state;

	if (*o->announcer)
		announcer_exchange(o->announcer, own, state);
	for (size_t i = 0; i < store->count; i++) {
		struct lb_kube_service *s = store->services[i];

		json_object_clear(s->problems[LB_KUBE_STEP_NETWORK]);
		if (s->rules_count &&
		    !strncmp(fault, LB_ANNOUNCING_FAULT, strlen(LB_ANNOUNCING_FAULT)))
			lb_kube_complain(s, LB_KUBE_STEP_NETWORK, "CannotAnnounce", "%s %s",
					 lb_kube_host_name(o), fault);
	}
}
