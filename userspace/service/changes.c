/* SPDX-License-Identifier: MIT */
/*
 * See changes.h. Only the daemon that serves may write the file: neither one whose start may still
 * fail, nor one that has a successor.
 */
#include "service/changes.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

#include "base/cleanup.h"
#include "base/hash.h"
#include "base/log.h"
#include "base/plural.h"
#include "failover/override_list.h"
#include "service/bans.h"
#include "service/internal.h"
#include "service/reload.h"
#include "service/state_file.h"
#include "tls/check.h"

/* A file with more bans than this is not indented. */
#define BANS_INDENTED 1000u

struct lb_saved_changes {
	char *path; /* NULL: nothing is saved */
	/*
	 * Where a daemon without $STATE_DIRECTORY saves, as after an upgrade from a unit that
	 * lacked it. NULL: that is <path>.
	 */
	char *former;
	json_t *pending; /* what the start has yet to apply */
	bool told;       /* <pending> is from the previous daemon */
	bool refused;    /* the file has changes that were not applied, so it is to be kept */
	bool serves;     /* atomic: the start has ended */

	pthread_mutex_t saving; /* guards the file, and the two members below */
	bool has_written;
	uint64_t written; /* hash of the file's text; 0: there is no file */

	pthread_mutex_t lock; /* guards the members below; never held while waiting */
	size_t count;         /* of the edits and overrides at the last save */
	char problem[LB_CHANGES_PROBLEM_MAX];
};

static void changes_release(json_t **j)
{
	json_decref(*j);
}

static size_t changes_count(const json_t *root, const char *key)
{
	return json_array_size(json_object_get(root, key));
}

/* --- edits ------------------------------------------------------------------------------------ */

static json_t *changes_pack_edits(const struct lb_config_edits *edits)
{
	LB_AUTO(changes_release) json_t *list = json_array();

	for (size_t i = 0; i < edits->count; i++) {
		const struct lb_config_edit *e = &edits->all[i];

		if (json_array_append_new(
			    list, json_pack("{s:s,s:s,s:b,s:s*,s:o*}", "rule", e->rule, "backend",
					    e->addr, "remove", e->remove, "name", e->name, "weight",
					    e->weight ? json_integer(e->weight) : NULL)))
			return NULL;
	}
	return LB_TAKE_PTR(list);
}

/* Returns 0, -EINVAL or -ENOMEM. */
static int changes_unpack_edits(const json_t *list, struct lb_config_edits *edits)
{
	int err = json_is_array(list) ? 0 : -EINVAL;

	for (size_t i = 0; i < json_array_size(list) && !err; i++) {
		struct lb_config_edit e = {0};
		int remove = 0, weight = 0;

		if (json_unpack(json_array_get(list, i), "{s:s,s:s,s:b,s?s,s?i}", "rule", &e.rule,
				"backend", &e.addr, "remove", &remove, "name", &e.name, "weight",
				&weight))
			return -EINVAL;
		e.remove = remove;
		e.weight = (uint32_t)weight;
		err = lb_config_edits_add(edits, &e);
	}
	return err;
}

/* --- reading ---------------------------------------------------------------------------------- */

static void changes_refuse(struct lb_saved_changes *c, const char *what, const char *why)
{
	c->refused = true;
	(void)snprintf(c->problem, sizeof(c->problem),
		       "%s are not in force: %.200s; a copy of the file is %.150s.refused", what,
		       why, c->path);
	lb_warn("%s", c->problem);
}

/* Returns what is wrong with <root>; NULL: nothing, and <edits> has its edits. */
static const char *changes_check(const json_t *root, struct lb_config_edits *edits)
{
	json_int_t version = json_integer_value(json_object_get(root, "version"));

	if (version > LB_CHANGES_VERSION)
		return "a later version has written it";
	if (version != LB_CHANGES_VERSION ||
	    !lb_overrides_are_sound(json_object_get(root, "overrides")) ||
	    changes_unpack_edits(json_object_get(root, "edits"), edits))
		return "it is damaged";
	return NULL;
}

/* Replaces *config by one with <edits>. Returns 0, or -errno with the first error in <why>. */
static int changes_try_edits(struct lb_config **config, const struct lb_config_edits *edits,
			     char why[LB_STATE_FILE_WHY_MAX])
{
	const struct lb_config_origin origin = {(*config)->path, &(*config)->inputs, edits};
	LB_AUTO(lb_config_notices_fini) struct lb_config_notices notices = {0};
	struct lb_config *edited = NULL;
	int err = lb_config_load_from(&edited, &origin, lb_tls_check, &notices);

	for (size_t i = notices.count; i-- > 0;)
		if (notices.items[i].severity == LB_CONFIG_ERROR)
			(void)lb_config_notice_format(&notices.items[i], origin.path, why,
						      LB_STATE_FILE_WHY_MAX);
	if (err)
		return err;
	lb_config_free(config);
	*config = edited;
	return 0;
}

/*
 * lb.yaml may have changed while no daemon ran, so that it no longer fits an edit. The edits of the
 * other rules then still come into force.
 */
static void changes_edit(struct lb_saved_changes *c, struct lb_config **config,
			 const struct lb_config_edits *edits)
{
	LB_AUTO(lb_config_edits_fini) struct lb_config_edits good = {0};
	char why[LB_STATE_FILE_WHY_MAX] = "out of memory";

	if (!edits->count || !changes_try_edits(config, edits, why))
		return;
	changes_refuse(c, "some backends that lbctl has added or removed", why);
	/* config->edits are in the order of the rules, and so are the saved ones. */
	for (size_t i = 0, kept = 0; i < edits->count; i++) {
		if (lb_config_edits_add(&good, &edits->all[i]))
			return;
		if (i + 1 < edits->count && !strcmp(edits->all[i].rule, edits->all[i + 1].rule))
			continue;
		if (!changes_try_edits(config, &good, why))
			kept = good.count;
		while (good.count > kept)
			lb_config_edits_delete(&good, good.count - 1);
	}
}

static void changes_read(struct lb_saved_changes *c, struct lb_config **config)
{
	LB_AUTO(lb_config_edits_fini) struct lb_config_edits edits = {0};
	LB_AUTO(changes_release) json_t *root = NULL;
	char why[LB_STATE_FILE_WHY_MAX];
	int err = lb_state_file_read(c->path, &root, why);
	const char *fault;

	if (err == -ENOENT && c->former && !lb_state_file_read(c->former, &root, why))
		err = 0;
	if (err == -ENOENT)
		return;
	fault = err ? why : changes_check(root, &edits);
	if (fault) {
		changes_refuse(c, "the saved changes made with lbctl", fault);
		return;
	}
	changes_edit(c, config, &edits);
	c->pending = LB_TAKE_PTR(root);
}

/* Returns the path beside the admin socket: admin.state for admin.sock. NULL: out of memory. */
static char *changes_path_beside(const char *socket)
{
	const char *dot = strrchr(socket, '.');
	size_t length = dot && !strcmp(dot, ".sock") ? (size_t)(dot - socket) : strlen(socket);
	char *path;

	return asprintf(&path, "%.*s.state", (int)length, socket) < 0 ? NULL : path;
}

/* systemd separates the folders of StateDirectory= by colons. */
static char *changes_path_in(const char *folders, const char *instance)
{
	char *path;

	return asprintf(&path, "%.*s/admin%s%s.state", (int)strcspn(folders, ":"), folders,
			instance ? "-" : "", instance ?: "") < 0
		       ? NULL
		       : path;
}

static int changes_find_path(struct lb_saved_changes *c, const char *configured, const char *socket,
			     const char *instance)
{
	const char *folders = getenv("STATE_DIRECTORY");

	if (strcmp(configured, "auto") != 0) {
		c->path = strdup(configured);
	} else if (folders && *folders == '/') {
		c->path = changes_path_in(folders, instance);
		c->former = changes_path_beside(socket);
	} else {
		c->path = changes_path_beside(socket);
	}
	return c->path ? 0 : -ENOMEM;
}

int lb_changes_open(struct lb_saved_changes **ret, struct lb_config **config, const char *socket,
		    const char *instance)
{
	LB_AUTO(lb_changes_close) struct lb_saved_changes *c = calloc(1, sizeof(*c));
	const char *configured = (*config)->admin.state_file;

	if (!c)
		return -ENOMEM;
	pthread_mutex_init(&c->saving, NULL);
	pthread_mutex_init(&c->lock, NULL);
	/* Without the socket, nobody could see the changes or undo them. */
	if (configured && socket && changes_find_path(c, configured, socket, instance))
		return -ENOMEM;
	if (c->path)
		changes_read(c, config);
	*ret = LB_TAKE_PTR(c);
	return 0;
}

void lb_changes_close(struct lb_saved_changes **pc)
{
	struct lb_saved_changes *c = *pc;

	if (!c)
		return;
	*pc = NULL;
	json_decref(c->pending);
	pthread_mutex_destroy(&c->saving);
	pthread_mutex_destroy(&c->lock);
	free(c->path);
	free(c->former);
	free(c);
}

/* --- saving ----------------------------------------------------------------------------------- */

json_t *lb_changes_gather(struct lb_service *s, bool bans)
{
	json_t *edits;

	lb_service_hold(s);
	edits = changes_pack_edits(&s->config->edits);
	lb_service_let_go(s);
	return json_pack("{s:i,s:o,s:o,s:o}", "version", LB_CHANGES_VERSION, "edits", edits,
			 "overrides", lb_overrides_list(s->backends), "bans",
			 bans ? lb_bans_export(s) : json_array());
}

static void changes_keep_rule(json_t *list, const char *rule)
{
	for (size_t i = json_array_size(list); i-- > 0;)
		if (!lb_rule_name_is_within(
			    json_string_value(json_object_get(json_array_get(list, i), "rule")),
			    rule))
			(void)json_array_remove(list, i);
}

json_t *lb_changes_list(struct lb_service *s, const char *rule)
{
	json_t *root = lb_changes_gather(s, false);

	changes_keep_rule(json_object_get(root, "edits"), rule);
	changes_keep_rule(json_object_get(root, "overrides"), rule);
	(void)json_object_del(root, "version");
	(void)json_object_set_new(root, "bans", json_integer((json_int_t)lb_bans_count(s, rule)));
	return root;
}

/* Writes <root>, or removes the file if that has no changes. c->saving is held. */
static int changes_write(struct lb_saved_changes *c, const json_t *root)
{
	size_t bans = changes_count(root, "bans");
	bool any = changes_count(root, "edits") || changes_count(root, "overrides") || bans;
	LB_AUTO_FREE char *text =
		any ? json_dumps(root, bans > BANS_INDENTED ? JSON_COMPACT : JSON_INDENT(1)) : NULL;
	uint64_t hash = text ? lb_hash(text, strlen(text)) : 0;
	int err;

	if (any && !text)
		return -ENOMEM;
	if (c->has_written && hash == c->written)
		return 0;
	err = lb_state_file_write(c->path, text);
	c->has_written = !err;
	c->written = hash;
	if (!err && c->former)
		(void)lb_state_file_write(c->former, NULL);
	return err;
}

/* Saves the changes. If that fails, it says why in <problem> and in the log. */
static bool changes_save(struct lb_service *s, char problem[LB_CHANGES_PROBLEM_MAX])
{
	LB_AUTO(changes_release) json_t *root = NULL;
	struct lb_saved_changes *c = s->changes;
	bool is_news;
	int err = 0;

	pthread_mutex_lock(&c->saving);
	root = lb_changes_gather(s, c->path);
	if (c->path && !lb_service_successor(s))
		err = root ? changes_write(c, root) : -ENOMEM;
	if (err)
		(void)snprintf(
			problem, LB_CHANGES_PROBLEM_MAX,
			"the changes made with lbctl will be lost when the daemon ends: %.300s "
			"cannot be written: %s",
			c->path, err == -ENOTSUP ? "not a regular file" : strerror(-err));
	pthread_mutex_lock(&c->lock);
	c->count = changes_count(root, "edits") + changes_count(root, "overrides");
	is_news = err && strcmp(c->problem, problem) != 0;
	if (err || !c->refused)
		(void)snprintf(c->problem, sizeof(c->problem), "%s", err ? problem : "");
	pthread_mutex_unlock(&c->lock);
	pthread_mutex_unlock(&c->saving);
	if (is_news)
		lb_warn("%s", problem);
	return !err;
}

bool lb_changes_save(struct lb_service *s, char problem[LB_CHANGES_PROBLEM_MAX])
{
	if (!__atomic_load_n(&s->changes->serves, __ATOMIC_ACQUIRE))
		return true;
	/* The operator has acted, so the report of the start has done its job. */
	pthread_mutex_lock(&s->changes->lock);
	s->changes->refused = false;
	pthread_mutex_unlock(&s->changes->lock);
	return changes_save(s, problem);
}

void lb_changes_reloaded(struct lb_service *s)
{
	char problem[LB_CHANGES_PROBLEM_MAX];
	size_t count;

	pthread_mutex_lock(&s->changes->lock);
	count = s->changes->count;
	pthread_mutex_unlock(&s->changes->lock);
	if (count)
		(void)changes_save(s, problem);
}

json_t *lb_changes_status(struct lb_service *s)
{
	struct lb_saved_changes *c = s->changes;
	json_int_t bans = (json_int_t)lb_bans_count(s, NULL);
	json_t *status;

	pthread_mutex_lock(&c->lock);
	/* A path that is not UTF-8 gives null, not a failure. */
	status = json_pack("{s:I,s:I,s:o?,s:o?}", "count", (json_int_t)c->count, "bans", bans,
			   "file", json_string(c->path), "problem",
			   *c->problem ? json_string(c->problem) : NULL);
	pthread_mutex_unlock(&c->lock);
	return status;
}

/* --- restoring -------------------------------------------------------------------------------- */

void lb_changes_mark(struct lb_service *s, bool takeover)
{
	struct lb_saved_changes *c = s->changes;
	const json_t *bans = json_object_get(c->pending, "bans");
	int err = bans ? lb_bans_import(s, bans) : 0;

	if (err)
		changes_refuse(c, "the saved bans",
			       err == -EINVAL ? "it is damaged" : strerror(-err));
	if (!takeover)
		lb_overrides_mark(s->backends, json_object_get(c->pending, "overrides"));
}

void lb_changes_note(struct lb_service *s, json_t *told)
{
	if (!told)
		return;
	json_decref(s->changes->pending);
	s->changes->pending = json_incref(told);
	s->changes->told = true;
}

/* Applies the edits of the previous daemon, where the file has not brought the same. */
static void changes_adopt_edits(struct lb_service *s, const json_t *told)
{
	LB_AUTO(changes_release) json_t *own = changes_pack_edits(&s->config->edits);
	LB_AUTO(lb_config_edits_fini) struct lb_config_edits edits = {0};
	char why[LB_LOG_LAST_MAX] = "this version cannot read them";

	if (json_equal(own, json_object_get(told, "edits")))
		return;
	if (changes_check(told, &edits) || lb_apply_edits(s, &edits, why))
		lb_warn("the backends that lbctl has added or removed are not taken over: %s", why);
}

/* Keeps the file that was not applied, because the next save replaces it. */
static void changes_keep_refused(const struct lb_saved_changes *c)
{
	LB_AUTO_FREE char *copy = NULL;
	struct stat st;

	if (asprintf(&copy, "%s.refused", c->path) < 0)
		copy = NULL;
	else if (!stat(c->path, &st) && S_ISREG(st.st_mode))
		(void)rename(c->path, copy);
}

void lb_changes_restore(struct lb_service *s, bool takeover)
{
	struct lb_saved_changes *c = s->changes;
	LB_AUTO(changes_release) json_t *root = LB_TAKE_PTR(c->pending);
	char problem[LB_CHANGES_PROBLEM_MAX];
	size_t count;

	if (c->told)
		changes_adopt_edits(s, root);
	if (c->told || !takeover)
		lb_overrides_restore(s->backends, json_object_get(root, "overrides"));
	if (c->refused)
		changes_keep_refused(c);
	(void)changes_save(s, problem);
	count = c->count + lb_bans_count(s, NULL);
	__atomic_store_n(&c->serves, true, __ATOMIC_RELEASE);
	if (count)
		lb_info("%s made with lbctl %s in force: `lbctl changes` lists them, and `lbctl "
			"revert` returns to the file",
			LB_COUNTED(count, "change"), lb_plural(count, "is", "are"));
}
