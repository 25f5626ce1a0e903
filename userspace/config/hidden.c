/* SPDX-License-Identifier: MIT */
/* See config/hidden.h. Values are found by content, because SNI routes have copies of them. */
#include "config/hidden.h"

#include <errno.h>
#include <string.h>

#include "base/array.h"
#include "base/cleanup.h"

/* The keys of `health_check` that are sent, and that are not always secret. All hold text. */
static const char *const sent[] = {"send",     "send_hex", "method", "path",    "host",
				   "database", "query",    "user",   "dns_name"};

struct lb_config_hidden {
	const struct lb_schema_key *key;
	struct lb_text value; /* the key's field; a string uses <data> only */
	struct lb_text written;
};

_Static_assert(offsetof(struct lb_text, data) == 0, "a text begins like a string");

static const struct lb_schema_key *hidden_find_key(const char *name)
{
	return lb_schema_find(lb_schema_find(&lb_schema_rule, "health_check")->block, name);
}

static const struct lb_config_hidden *
hidden_find(const struct lb_config *config, const struct lb_schema_key *key, const void *field)
{
	for (size_t i = 0; config && i < config->hidden_count; i++)
		if (config->hidden[i].key == key &&
		    lb_schema_value_equal(key, &config->hidden[i].value, field))
			return &config->hidden[i];
	return NULL;
}

static int hidden_add(struct lb_config *config, const struct lb_schema_key *key,
		      const struct lb_yaml_node *node)
{
	struct lb_config_hidden *h;
	int r;

	if (LB_ARRAY_GROW(config->hidden, config->hidden_count))
		return -ENOMEM;
	h = &config->hidden[config->hidden_count++];
	*h = (struct lb_config_hidden){
		key, .written = {malloc(node->written_count + 1), node->written_count}};
	if (!h->written.data)
		return -ENOMEM;
	memcpy(h->written.data, node->written, node->written_count + 1);
	if (node->bytes && key->type == LB_SCHEMA_TEXT)
		r = lb_schema_value_parse_bytes(key, node->bytes, node->bytes_count, &h->value);
	else
		r = lb_schema_value_parse(key, node->text, node->plain, &h->value);
	/* The reader reports a value that does not fit. */
	return r == -ENOMEM ? r : 0;
}

static int hidden_add_check(struct lb_config *config, const struct lb_yaml_node *check)
{
	int r = 0;

	for (size_t i = 0; check->kind == LB_YAML_MAPPING && i < check->count && !r; i++) {
		for (size_t j = 0; j < LB_ARRAY_SIZE(sent) && check->items[i]->written; j++) {
			if (strcmp(check->keys[i]->text, sent[j]) != 0)
				continue;
			check->items[i]->secret = true;
			r = hidden_add(config, hidden_find_key(sent[j]), check->items[i]);
		}
	}
	return r;
}

int lb_config_hidden_build(struct lb_config *config, struct lb_yaml *doc)
{
	int r = 0;

	for (const struct lb_yaml_node *node = doc->all; node && !r; node = node->next) {
		const struct lb_yaml_node *check = lb_yaml_get(node, "health_check");

		if (check)
			r = hidden_add_check(config, check);
	}
	return r;
}

void lb_config_hidden_free(struct lb_config *config)
{
	for (size_t i = 0; i < config->hidden_count; i++) {
		free(config->hidden[i].value.data);
		free(config->hidden[i].written.data);
	}
	free(LB_TAKE_PTR(config->hidden));
	config->hidden_count = 0;
}

void lb_config_print_value(const struct lb_config *config, const struct lb_schema_key *key,
			   const void *field, FILE *out)
{
	const struct lb_config_hidden *h = hidden_find(config, key, field);

	if (!h) {
		lb_schema_value_print(key, field, out);
		return;
	}
	fputs("!env ", out);
	lb_schema_value_print(hidden_find_key("send"), &h->written, out);
}
