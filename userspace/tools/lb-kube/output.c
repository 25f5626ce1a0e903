/* SPDX-License-Identifier: MIT */
/* See output.h. The daemon must never see a half-written file. */
#include "tools/lb-kube/output.h"

#include <fcntl.h>
#include <libgen.h>
#include <sys/file.h>
#include <sys/stat.h>

#include "base/hash.h"
#include "tools/common/text_file.h"

#define CLUSTER_NAME_MAX 63
#define PEERS_MAX        1024u
#define SHARED_MAX       256u

static json_t *output_keys(json_t *set, size_t max)
{
	json_t *list = json_array();
	const json_t *value;
	const char *key;

	json_object_foreach (set, key, value)
		if (json_array_size(list) < max)
			json_array_append_new(list, json_string(key));
	return list;
}

static json_t *output_peers(const struct lb_kube_store *store, int family)
{
	json_auto_t *peers = json_object();
	const json_t *member;
	const char *name;

	json_object_foreach (store->members, name, member) {
		struct lb_addr addr = lb_kube_member_address(member, family);

		lb_addr_set_port(&addr, lb_kube_member_port(member));
		if (addr.sa.sa_family)
			json_object_set(peers, LB_KUBE_ADDR(&addr), json_true());
	}
	return output_keys(peers, PEERS_MAX);
}

/* The list is never empty, because a reload cannot add the first shared address. */
static json_t *output_shared(const struct lb_kube_store *store)
{
	json_auto_t *shared = json_object();
	struct lb_addr first;

	for (struct lb_kube_cursor at = {store};
	     lb_kube_next_written(&at) && json_object_size(shared) < SHARED_MAX;)
		json_object_set(shared, LB_KUBE_HOST(&at.rule->listen), json_true());
	lb_addr_from_bytes(&first, store->options->pool.ranges[0].first, 0);
	if (!json_object_size(shared))
		json_object_set(shared, LB_KUBE_HOST(&first), json_true());
	return output_keys(shared, SHARED_MAX);
}

static void output_print_cluster(struct lb_kube_output *out, FILE *to)
{
	const struct lb_kube_options *o = out->store->options;
	const int family = !o->address[0].sa.sa_family;
	const bool named = *o->node && strlen(o->node) <= CLUSTER_NAME_MAX;
	struct lb_addr own = o->address[family];
	json_auto_t *cluster = NULL;

	lb_addr_set_port(&own, o->cluster_port);
	out->peers = out->peers ?: output_peers(out->store, family);
	cluster = json_pack("{s:s*,s:s,s:O,s:s,s:o}", "name", named ? o->node : NULL, "bind_addr",
			    LB_KUBE_ADDR(&own), "peers", out->peers, "key_file", o->cluster_key,
			    "addresses", output_shared(out->store));
	fputs(",\n\"cluster\":", to);
	json_dumpf(cluster, to, JSON_COMPACT);
}

static char *output_print(struct lb_kube_output *out)
{
	const char *between = "\n";
	char *text = NULL;
	size_t len;
	FILE *to = lb_kube_must(open_memstream(&text, &len));
	bool failed;

	fputs("{\"rules\":[", to);
	for (struct lb_kube_cursor at = {out->store}; lb_kube_next_written(&at); between = ",\n") {
		fputs(between, to);
		fputs(at.rule->text, to);
	}
	fputs("\n]", to);
	if (*out->store->options->cluster_key)
		output_print_cluster(out, to);
	fputs("}\n", to);
	failed = ferror(to);
	return lb_kube_must(fclose(to) || failed ? NULL : text);
}

int lb_kube_output_write(struct lb_kube_output *out)
{
	const char *path = out->store->options->output;
	LB_AUTO_FREE char *text = output_print(out);
	int err;

	if (out->text && !strcmp(out->text, text) && !access(path, F_OK))
		return 0;
	err = lb_text_file_replace(path, text, 0644);
	if (err)
		return err;
	free(out->text);
	out->text = LB_TAKE_PTR(text);
	return 1;
}

static int output_lock(struct lb_kube_output *out)
{
	const struct lb_kube_options *o = out->store->options;
	LB_AUTO_FREE char *path = lb_kube_format("%s.lock", o->output), *text = NULL;
	struct stat st;

	out->lock = open(path, O_RDONLY | O_CREAT | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC, 0600);
	if (out->lock < 0 || flock(out->lock, LOCK_EX | LOCK_NB) || fstat(out->lock, &st))
		return -errno;
	text = lb_kube_format("%s %jx %jx", o->address_text, (uintmax_t)st.st_dev,
			      (uintmax_t)st.st_ino);
	out->identity = lb_hash(text, strlen(text));
	return 0;
}

int lb_kube_output_open(struct lb_kube_output *out, const struct lb_kube_store *store, bool running)
{
	const struct lb_kube_options *o = store->options;
	json_auto_t *earlier =
		running && *o->cluster_key ? json_load_file(o->output, 0, NULL) : NULL;
	LB_AUTO_FREE char *path = lb_kube_format("%s", o->output);
	const char *folder = dirname(path);

	*out = (struct lb_kube_output){store, .lock = -1,
				       .peers = json_incref(lb_kube_at(earlier, "cluster.peers"))};
	if ((mkdir(folder, 0755) && errno != EEXIST) || access(folder, W_OK))
		return -errno;
	return output_lock(out);
}

void lb_kube_output_close(struct lb_kube_output *out)
{
	free(out->text);
	json_decref(out->peers);
	lb_cleanup_close(&out->lock);
}

int lb_kube_output_mark_ready(const struct lb_kube_options *o)
{
	LB_AUTO_FREE char *path = lb_kube_format("%s.ready", o->output);

	return access(path, F_OK) ? lb_text_file_replace(path, "", 0644) : 0;
}

bool lb_kube_output_is_ready(const struct lb_kube_options *o)
{
	LB_AUTO_FREE char *path = lb_kube_format("%s.ready", o->output);

	return !access(path, F_OK);
}
