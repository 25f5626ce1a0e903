/* SPDX-License-Identifier: MIT */
/*
 * A YAML document as a tree that knows the line and column of every node. Knows nothing of load
 * balancing.
 *
 * Invariants of a tree that was returned:
 *  I1  At most LB_YAML_DEPTH_MAX levels, LB_YAML_NODES_MAX nodes and LB_YAML_TEXT_MAX bytes of
 *      text, aliases counted as if they had been written out: walking it recursively is cheap
 *      whatever the file contains.
 *  I2  Keys are non-empty scalars, unique within their mapping, at most LB_YAML_KEYS_MAX of them.
 *  I3  No text contains a NUL; all text is valid UTF-8. Only <bytes> may hold anything.
 */
#ifndef LB_CONFIG_YAML_H
#define LB_CONFIG_YAML_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#define LB_YAML_BYTES_MAX   (8u * 1024 * 1024)
#define LB_YAML_TEXT_MAX    (32u * 1024 * 1024)
#define LB_YAML_NODES_MAX   262144u
#define LB_YAML_DEPTH_MAX   32u
#define LB_YAML_KEYS_MAX    256u
#define LB_YAML_ANCHORS_MAX 256u

/* The message for a NUL where it is not allowed. */
#define LB_YAML_NUL "a NUL character (\\0) is not allowed"

enum lb_yaml_kind {
	LB_YAML_SCALAR = 0,
	LB_YAML_SEQUENCE,
	LB_YAML_MAPPING,
};

struct lb_yaml_node {
	enum lb_yaml_kind kind;
	uint32_t line;   /* from 1 */
	uint32_t column; /* from 1, in characters */
	bool plain;      /* scalar: written without quotes */
	bool escapes;    /* scalar: written in double quotes, where \n and the like are escapes */
	bool secret;     /* no message may quote it; set by the caller of lb_yaml_parse() */
	bool packed; /* <text> lies in a chunk of the document, and does not come from malloc(3) */
	char *text;  /* scalar: its value, never NULL */
	/*
	 * The value for keys that take any bytes, if it differs from <text>: each escape of the
	 * form \xNN is one byte here, while YAML has it mean a character. NULL: the value is
	 * <text>. If it contains a NUL, <has_nul> is set, and only such keys may have the value:
	 * <text> then has another control character in its place.
	 */
	char *bytes;
	size_t bytes_count;
	bool has_nul;
	/* Scalar with the tag !env: its bytes before the expansion. Otherwise NULL. */
	char *written;
	size_t written_count;
	/*
	 * Key whose value is a mapping: a sequence of the mappings that a merge key `<<` has for
	 * the same key, and that have lost against the value. NULL: there are none.
	 */
	struct lb_yaml_node *replaced;
	/* sequence: items[]; mapping: keys[i] has the value items[i]. Aliases share both. */
	struct lb_yaml_node **items;
	struct lb_yaml_node **keys;
	size_t count;

	/* Sequence or mapping: the position behind its last character. */
	uint32_t end_line, end_column;
	/* Sequence or mapping: it has an anchor, an alias, a tag or a merge key, at any depth. */
	bool is_tied;
	/* Set by the caller, if this empty mapping stands in place of a text that it knows. */
	const void *known;

	struct lb_yaml_node *next; /* in the list lb_yaml.all */

	/* Set by yaml.c alone: size and height of the subtree with aliases written out (I1). */
	uint32_t weight;
	uint32_t text_bytes;
	uint32_t height;
};

struct lb_yaml {
	struct lb_yaml_node *root;    /* never NULL */
	struct lb_yaml_node *all;     /* every node once */
	struct lb_yaml_chunk *chunks; /* the memory of the nodes */
	/* What lb_yaml_parse() has counted against the limits of I1. */
	uint32_t parsed, parsed_bytes;
};

struct lb_yaml_error {
	uint32_t line; /* 0: the error is about the file as a whole */
	uint32_t column;
	char text[256];
};

struct lb_yaml_options {
	/* A file without a value is no error, and gives an empty mapping. */
	bool may_be_empty;
	/*
	 * Called for each scalar with the tag !env. It may replace <text> and <bytes>, and must
	 * keep I3. Returns 0 or -ENOMEM. NULL: such scalars stay as they are written.
	 */
	int (*expand)(void *arg, struct lb_yaml_node *node);
	void *arg;
};

/*
 * Parses exactly one document, which must have a value. Returns 0; -EINVAL with *error filled in;
 * -ENOMEM. *ret is untouched on failure. Free with lb_yaml_free(). <data> is not kept. Any thread.
 */
int lb_yaml_parse(struct lb_yaml **ret, const char *data, size_t size,
		  const struct lb_yaml_options *options, struct lb_yaml_error *error);

/*
 * The next three functions build new trees from the nodes of parsed ones. Their caller keeps the
 * invariants.
 */
/* Returns an empty sequence or mapping of <doc> with the location of <at>; NULL: out of memory. */
struct lb_yaml_node *lb_yaml_new(struct lb_yaml *doc, enum lb_yaml_kind kind,
				 const struct lb_yaml_node *at);
/* Appends a pair to a mapping, or with <key> NULL an item to a sequence. 0 or -ENOMEM. */
int lb_yaml_add(struct lb_yaml_node *node, struct lb_yaml_node *key, struct lb_yaml_node *value);
/* Moves all nodes of *other to <doc>, and adds <lines> to their lines. *other becomes NULL. */
void lb_yaml_adopt(struct lb_yaml *doc, struct lb_yaml **other, uint32_t lines);

/* *doc may be NULL, and becomes NULL. */
void lb_yaml_free(struct lb_yaml **doc);

/*
 * Whether <key> is one word and has a value. Other keys are often pieces of a value, as in {a:b} or
 * {a: b,c}, and a value may be secret.
 */
bool lb_yaml_is_proper_pair(const struct lb_yaml_node *key, const struct lb_yaml_node *value);
/* Whether <a> is written before <b>. */
static inline bool lb_yaml_is_before(const struct lb_yaml_node *a, const struct lb_yaml_node *b)
{
	return a->line != b->line ? a->line < b->line : a->column < b->column;
}
/* The value of <key> in a mapping; NULL when <map> is NULL, is no mapping or has no such key. */
const struct lb_yaml_node *lb_yaml_get(const struct lb_yaml_node *map, const char *key);
/* The node of <key> itself, for its line and column; NULL when lb_yaml_get() returns NULL. */
const struct lb_yaml_node *lb_yaml_get_key(const struct lb_yaml_node *map, const char *key);
/*
 * The item number <index> of a sequence; NULL when there is none. Any other node counts as a list
 * of one.
 */
const struct lb_yaml_node *lb_yaml_at(const struct lb_yaml_node *sequence, size_t index);

#endif
