/* SPDX-License-Identifier: MIT */
/* See older.h. An old daemon may have ended, or may not know the rule, so failures are silent. */
#include "tools/lbctl/older.h"

#include <errno.h>
#include <glob.h>
#include <limits.h>
#include <stdlib.h>
#include <string.h>

#include "admin/commands.h"
#include "base/cleanup.h"

static bool older_takes(const char *command)
{
	static const char *const names[] = {"backends", "flows", "drain", "undrain", "kill"};

	for (size_t i = 0; i < LB_ARRAY_SIZE(names); i++)
		if (!strcmp(command, names[i]))
			return true;
	return false;
}

static json_t *older_ask_one(const char *path, const struct lb_ask *ask, bool *unanswered)
{
	LB_AUTO_FREE char *text = NULL;
	size_t len;
	int err = lb_ask_at(path, ask, unanswered ? 0 : LB_ASK_AGAIN_MS, &text, &len);
	bool has_ended = err == -ENOENT || err == -ECONNREFUSED;

	if (unanswered && !has_ended && (err || lb_ask_is_put_off(text)))
		*unanswered = true;
	return err ? NULL : json_loadb(text, len, 0, NULL);
}

/* Adds the replies of the daemons whose sockets have <suffix> to *all. */
static void older_ask_all(json_t **all, const char *path, const char *suffix,
			  const struct lb_ask *ask, bool *unanswered)
{
	char pattern[PATH_MAX];
	glob_t found;

	snprintf(pattern, sizeof(pattern), "%s%s*", path, suffix);
	if (glob(pattern, 0, NULL, &found))
		return;
	for (size_t i = 0; i < found.gl_pathc; i++) {
		long pid = strtol(strrchr(found.gl_pathv[i], '-') + 1, NULL, 10);
		json_t *reply = older_ask_one(found.gl_pathv[i], ask, unanswered);

		if (json_is_true(json_object_get(reply, "ok"))) {
			*all = *all ?: json_array();
			json_object_set_new(reply, "pid", json_integer(pid));
			json_array_append(*all, reply);
		}
		json_decref(reply);
	}
	globfree(&found);
}

json_t *lb_older_ask_every(const char *path, const struct lb_ask *ask, bool *unanswered)
{
	json_t *all = NULL;

	older_ask_all(&all, path, LB_ADMIN_OLDER, ask, unanswered);
	older_ask_all(&all, path, LB_ADMIN_ENDING, ask, unanswered);
	return all;
}

json_t *lb_older_ask(const char *path, const char *command, const struct lb_ask *ask)
{
	json_t *all = NULL;

	if (!strcmp(command, "ban"))
		return lb_older_ask_every(path, ask, NULL);
	if (older_takes(command))
		older_ask_all(&all, path, LB_ADMIN_OLDER, ask, NULL);
	return all;
}
