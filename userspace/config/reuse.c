/* SPDX-License-Identifier: MIT */
/* See config/reuse.h. Rules are compared by their bytes, so no collision can hide a change. */
#include "config/reuse.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include "base/cleanup.h"
#include "base/name_index.h"
#include "config/files.h"
#include "config/schema/schema.h"
#include "config/yaml.h"

/* All that a rule was made from, written out. */
struct lb_rule_text {
	unsigned int holders; /* configurations that have the rule */
	size_t size;
	char bytes[];
};

/* Writes a rule's text, or with <out> NULL only measures it. */
struct writer {
	const struct lb_yaml_node *rule;
	char *out;
	size_t size;
	bool names_interface; /* perhaps: the number behind "fe80::1%eth0" may change */
};

struct reuse {
	const struct lb_config *config;
	const struct lb_yaml_node *acceleration; /* the only top-level key that rules inherit */
	struct lb_name_index before;             /* the rules that may be shared */
	int err;
};

/* --- the text of a rule ----------------------------------------------------------------------- */

static void reuse_put(struct writer *w, const void *data, size_t size)
{
	if (w->out && size)
		memcpy(w->out + w->size, data, size);
	w->size += size;
}

/*
 * Writes all that reading and completing see of <node>. Of its location, they only ask whether it
 * comes from an anchor (config/protocol.h).
 */
static void reuse_write(struct writer *w, const struct lb_yaml_node *node)
{
	const bool flags[] = {node->plain,   node->escapes, node->has_nul,
			      node->written, node->secret,  lb_yaml_is_before(node, w->rule)};
	const uint32_t count = (uint32_t)(node->text ? node->bytes_count : node->count);
	const uint8_t kind = (uint8_t)node->kind;

	reuse_put(w, &kind, sizeof(kind));
	reuse_put(w, flags, sizeof(flags));
	reuse_put(w, &count, sizeof(count));
	if (node->text) {
		reuse_put(w, node->text, strlen(node->text) + 1);
		reuse_put(w, node->bytes, count);
		w->names_interface |= strchr(node->text, '%') && strchr(node->text, ':');
	}
	for (size_t i = 0; i < node->count; i++) {
		if (node->keys)
			reuse_write(w, node->keys[i]);
		reuse_write(w, node->items[i]);
	}
}

static void reuse_write_rule(struct writer *w, const struct reuse *r)
{
	reuse_write(w, w->rule);
	if (r->acceleration)
		reuse_write(w, r->acceleration);
}

/* Returns NULL if the rule at <node> cannot be shared, or if memory has run out. */
static struct lb_rule_text *reuse_new_text(struct reuse *r, const struct lb_yaml_node *node)
{
	struct writer w = {.rule = node};
	struct lb_rule_text *text;

	reuse_write_rule(&w, r);
	if (w.names_interface)
		return NULL;
	text = malloc(sizeof(*text) + w.size);
	if (!text) {
		r->err = -ENOMEM;
		return NULL;
	}
	*text = (struct lb_rule_text){.holders = 1, .size = w.size};
	reuse_write_rule(&(struct writer){.rule = node, .out = text->bytes}, r);
	return text;
}

/* --- reading ---------------------------------------------------------------------------------- */

static bool reuse_is_edited(const struct lb_config *config, const char *name)
{
	for (size_t i = 0; i < config->edits.count; i++)
		if (!strcmp(config->edits.all[i].rule, name))
			return true;
	return false;
}

static bool reuse_take(void *arg, const struct lb_yaml_node *node, void *item)
{
	const struct lb_yaml_node *name = lb_yaml_get(node, "name");
	const struct lb_rule_config *was;
	struct lb_rule_config *rule = item;
	struct reuse *r = arg;

	if (!name || !name->text || lb_yaml_get(node, "sni") || lb_yaml_get(node, "routes") ||
	    reuse_is_edited(r->config, name->text))
		return false;
	rule->text = reuse_new_text(r, node);
	was = lb_name_index_find(&r->before, NULL, name->text);
	if (!rule->text || !was || was->text->size != rule->text->size ||
	    memcmp(was->text->bytes, rule->text->bytes, was->text->size) != 0)
		return false;
	free(rule->text);
	*rule = *was;
	rule->is_reused = true;
	__atomic_add_fetch(&rule->text->holders, 1, __ATOMIC_RELAXED);
	return true;
}

int lb_config_reuse_read(struct lb_config *config, const struct lb_config *before,
			 const struct lb_yaml_node *root, struct lb_config_notices *notices)
{
	struct reuse r = {.config = config, .acceleration = lb_yaml_get(root, "acceleration")};
	const struct lb_schema_known known = {lb_schema_find(&lb_schema_root, "rules"), reuse_take,
					      &r};
	const size_t count = before ? before->rules_count : 0;
	int err = lb_name_index_init(&r.before, count);

	if (err)
		return err;
	for (size_t i = 0; i < count; i++)
		if (before->rules[i].text)
			(void)lb_name_index_add(&r.before, NULL, before->rules[i].name,
						&before->rules[i]);
	err = lb_schema_read_unknown(&lb_schema_root, root, config, &known, notices);
	lb_name_index_fini(&r.before);
	return err ?: r.err;
}

void lb_config_reuse_settle(struct lb_config *config, const struct lb_yaml_node *root,
			    bool has_messages)
{
	const struct lb_yaml_node *rules = lb_yaml_get(root, "rules");

	for (size_t i = 0; i < config->rules_count; i++) {
		const struct lb_yaml_node *listed = lb_yaml_get(lb_yaml_at(rules, i), "backends");
		struct lb_rule_config *rule = &config->rules[i];
		const bool is_merged = lb_yaml_at(listed, rule->backends_count);

		if (!rule->is_reused && (has_messages || is_merged || lb_config_reads_files(rule)))
			free(LB_TAKE_PTR(rule->text));
	}
}

/* --- freeing ---------------------------------------------------------------------------------- */

void lb_config_reuse_release(struct lb_config *config)
{
	size_t own = 0;

	for (size_t i = 0; i < config->rules_count; i++) {
		struct lb_rule_config *rule = &config->rules[i];

		if (rule->text && __atomic_sub_fetch(&rule->text->holders, 1, __ATOMIC_ACQ_REL))
			continue;
		free(LB_TAKE_PTR(rule->text));
		if (own != i)
			config->rules[own] = *rule;
		own++;
	}
	config->rules_count = own;
}
