/* SPDX-License-Identifier: MIT */
/* See state.h. */
#include "daemon/upgrade/state.h"

#include <errno.h>
#include <string.h>
#include <sys/mman.h>

#include "base/cleanup.h"
#include "daemon/upgrade/wire.h"

const char *lb_takeover_full_name(const struct lb_rule *rule, char name[LB_TAKEOVER_FULL_NAME_MAX])
{
	(void)snprintf(name, LB_TAKEOVER_FULL_NAME_MAX, "%s%s%s",
		       rule->of ? rule->of->config->name : "", rule->of ? "/" : "",
		       rule->config->name);
	return name;
}

const char *lb_takeover_former_name(const struct lb_rule *rule,
				    char name[LB_TAKEOVER_FULL_NAME_MAX])
{
	const char *of = rule->of ? rule->of->former_name : NULL;

	(void)snprintf(name, LB_TAKEOVER_FULL_NAME_MAX, "%s%s%s", of ?: "", rule->of ? "/" : "",
		       rule->former_name ?: "");
	return name;
}

int lb_takeover_seal_json(const char *name, const json_t *root)
{
	LB_AUTO_FREE char *text = json_dumps(root, JSON_COMPACT);

	return text ? lb_takeover_seal(name, text, strlen(text)) : -ENOMEM;
}

json_t *lb_takeover_load_json(int fd)
{
	size_t size;
	void *text = fd < 0 ? NULL : lb_takeover_map(fd, LB_TAKEOVER_STATE_MAX, &size);
	json_t *root;

	if (!text)
		return NULL;
	root = json_loadb(text, size, 0, NULL);
	munmap(text, size);
	return root;
}

int lb_takeover_state_write(struct lb_service *s, enum lb_occasion at, int peer)
{
	json_auto_t *root = json_object();

	return lb_parts_save(s, &(struct lb_parcel){at, root, peer})
		       ?: lb_takeover_seal_json("l4lb-takeover", root);
}

int lb_takeover_state_read(struct lb_service *s, int fd, enum lb_occasion at)
{
	json_auto_t *root = lb_takeover_load_json(fd);

	if (!json_is_object(json_object_get(root, "rules")))
		return -EPROTO;
	lb_renames_apply(&s->renames, root);
	return lb_parts_restore(s, &(struct lb_parcel){at, root});
}
