/* SPDX-License-Identifier: MIT */
/* See daemon.h. */
#include "tools/lb-kube/daemon.h"

#include <libgen.h>
#include <sys/stat.h>

#include "config/load.h"
#include "tools/common/ask.h"

enum lb_kube_reply lb_kube_daemon_ask(const struct lb_kube_options *o, const char *command,
				      const char *rule, char **why)
{
	LB_AUTO_FREE char *text = NULL;
	json_auto_t *reply = NULL;
	struct lb_ask ask = {0};
	size_t len;
	int err;

	lb_ask_add(&ask, command);
	if (rule)
		lb_ask_add(&ask, rule);
	err = lb_ask_at(o->socket, &ask, LB_ASK_AGAIN_MS, &text, &len);
	if (err) {
		*why = lb_kube_format("%s: %s", o->socket,
				      err == -ENOENT || err == -ECONNREFUSED
					      ? "no daemon runs there yet"
					      : strerror(-err));
		return LB_KUBE_REPLY_ABSENT;
	}
	reply = json_loadb(text, len, 0, NULL);
	if (json_is_true(json_object_get(reply, "ok")))
		return LB_KUBE_REPLY_YES;
	*why = lb_kube_format("%s", lb_kube_text(reply, "error"));
	return lb_ask_is_put_off(text) ? LB_KUBE_REPLY_LATER : LB_KUBE_REPLY_NO;
}

char *lb_kube_daemon_foresee(const struct lb_kube_options *o)
{
	LB_AUTO(lb_config_notices_fini) struct lb_config_notices notices = {0};
	LB_AUTO(lb_config_free) struct lb_config *config = NULL;
	char *text = NULL;
	size_t len;
	FILE *to;

	if (!lb_config_load(&config, o->config, NULL, &notices))
		return NULL;
	to = lb_kube_must(open_memstream(&text, &len));
	fputs("it would not come into force\n", to);
	lb_config_notices_print(&notices, o->config, to);
	return lb_kube_must(fclose(to) ? NULL : text);
}

/* A starting daemon has listeners before it has its socket, but the folder is there already. */
void lb_kube_daemon_find_user(const struct lb_kube_options *o, uid_t *uid)
{
	LB_AUTO_FREE char *path = lb_kube_format("%s", o->socket);
	struct stat st;

	if (!stat(path, &st) || (!stat(dirname(path), &st) && st.st_uid))
		*uid = st.st_uid;
}
