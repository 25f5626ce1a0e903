/* SPDX-License-Identifier: MIT */
/*
 * Every key of lb.yaml in one table: where it may stand, what it may hold and where it goes.
 * Reading, defaults, printing, freeing and the documentation are walks over this table; adding a
 * key is adding a row (and a field to config.h).
 */
#ifndef LB_CONFIG_SCHEMA_SCHEMA_H
#define LB_CONFIG_SCHEMA_SCHEMA_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>

#include "base/words.h"
#include "config/notices.h"
#include "config/yaml.h"

enum lb_schema_type {
	LB_SCHEMA_BOOL = 0, /* bool */
	LB_SCHEMA_NUMBER,   /* uint32_t; <words>, if any, stand for numbers beyond the range */
	LB_SCHEMA_PORT,     /* uint16_t */
	LB_SCHEMA_MS,       /* uint64_t, milliseconds */
	LB_SCHEMA_BYTES,    /* uint64_t */
	LB_SCHEMA_WORD,     /* an enum: one of <words> */
	LB_SCHEMA_STRING,   /* char *, printable */
	LB_SCHEMA_TEXT,     /* struct lb_text, any bytes */
	LB_SCHEMA_HEX,      /* struct lb_text, written as hexadecimal digits */
	LB_SCHEMA_PATH,     /* char *, the path of a file or one of <words> */
	LB_SCHEMA_ENDPOINT, /* char *, "host:port" */
	LB_SCHEMA_BACKEND,  /* struct lb_backend_config: sets its members addr, host and port */
	LB_SCHEMA_ADDRESS,  /* struct lb_addr */
	LB_SCHEMA_LISTEN, /* struct lb_listen_config: an address, or one for each port of a range */
	LB_SCHEMA_HOST,   /* struct lb_addr without a port: the address of a single host */
	LB_SCHEMA_DNS,    /* struct lb_addr of a name server; without a port, it has port 53 */
	LB_SCHEMA_PREFIX, /* struct lb_prefix */
	LB_SCHEMA_STATUS, /* struct lb_status_range */
	LB_SCHEMA_BLOCK,  /* a mapping with keys of its own: <block> */
};

/* What is printed for the value of a secret key. Every such key accepts it, with a warning. */
#define LB_SCHEMA_HIDDEN "(hidden)"

/* The rules for which a key holds, by their `protocol`. */
enum lb_schema_holds {
	LB_SCHEMA_UNSAID = 0, /* the block around the key says so, or its own keys */
	LB_SCHEMA_BOTH,
	LB_SCHEMA_TCP_ONLY,
	LB_SCHEMA_UDP_ONLY,
};

struct lb_schema_word {
	const char *word; /* when several words have the same value, the first one is printed */
	int value;
};

struct lb_schema_key {
	const char *name;
	const char *old_name; /* an earlier or second name, which means the same; NULL: none */
	enum lb_schema_type type;
	bool list;     /* a sequence of <type>; a single item stands for a list of one */
	bool or_one;   /* list: it often has one item, so messages show items, not their number */
	bool required; /* the key must be in the file, unless its block is disabled */
	/* The key must be in the file unless its mapping has one of these other keys. */
	const char *or_else[2];
	bool implied; /* bool: true without the key, if its block has other keys */
	bool secret;  /* no output may show the value, or text in place of its items */
	bool rare;    /* the canonical form has the key only where the file uses it */
	/* Offset of the field in the block's struct; for a list, of the pointer to its items. */
	size_t offset;
	/* Offset of a bool in the struct that tells whether the file has the key; 0: none. */
	size_t given_offset;
	size_t count_offset; /* list: offset of the size_t that holds the number of items */
	size_t item_size;    /* list: size of one item */
	/*
	 * list: another key fills the same field, so only one of them may have items. Offset of the
	 * const char * that gets the name of that one; 0: the key has its field to itself.
	 */
	size_t owner_offset;
	/* list: a word that may stand among the items, and the offset of the bool that it sets */
	const char *flag;
	size_t flag_offset;
	uint64_t min, max; /* range of a number, or of a string's length in bytes */
	uint32_t items_min, items_max;
	const char *def; /* default, as it would be written in lb.yaml; NULL: zero, none or empty */
	/* Text for the docs: what a missing value means, when <def> cannot express it. */
	const char *otherwise;
	/* The word that stands for an empty string, address, list or time, such as "off". */
	const char *nothing;
	/* Address outside a rule: its protocol, "tcp" or "udp", which it may begin with. */
	const char *scheme;
	const struct lb_schema_word *words; /* ends with a NULL word */
	const struct lb_schema_block *block;
	/*
	 * For keys of a rule: how many forwarding paths honour the key, from the slowest on, and
	 * the reason that it gives for the others. 0: the block around it says so, or its own keys.
	 */
	uint8_t paths;
	enum lb_why why;
	enum lb_schema_holds holds;
	bool harmless;       /* a rule of the other protocol can ignore the key without a danger */
	const char *instead; /* tells such a rule why the key cannot hold, and what to do */
	const char *help;
};

/* Whether a rule, which is one for UDP if <udp>, cannot have <key>. */
static inline bool lb_schema_is_foreign(const struct lb_schema_key *key, bool udp)
{
	return key->holds == (udp ? LB_SCHEMA_TCP_ONLY : LB_SCHEMA_UDP_ONLY);
}

struct lb_schema_block {
	const struct lb_schema_key *keys;
	size_t count;
	/* A scalar in place of the mapping sets this key. NULL: the block takes no scalar. */
	const char *shorthand;
	/* For a block at several paths: the one where the manual lists its keys. Otherwise NULL. */
	const char *listed_at;
};

/* The top level of lb.yaml. Field offsets are relative to struct lb_config. */
extern const struct lb_schema_block lb_schema_root;
/* The keys of a rule. Field offsets are relative to struct lb_rule_config. */
extern const struct lb_schema_block lb_schema_rule;
/*
 * The keys of an entry of `sni`, and those of an entry of `routes`, which has more conditions.
 * Field offsets are relative to struct lb_sni_config.
 */
extern const struct lb_schema_block lb_schema_sni_route, lb_schema_route;
/* Whether <key> is one that a route takes from its rule, unless it has the key itself. */
bool lb_schema_is_inherited(const struct lb_schema_key *key);

/* Returns the key with the name or the old name <name>; NULL when the block has no such key. */
const struct lb_schema_key *lb_schema_find(const struct lb_schema_block *block, const char *name);
/* Like lb_yaml_get(), for the name or the old name of <key>. */
const struct lb_yaml_node *lb_schema_get(const struct lb_yaml_node *map,
					 const struct lb_schema_key *key);
/* Returns the key of the block that is spelled most like <name>, as a hint; NULL: none is close. */
const char *lb_schema_nearest(const struct lb_schema_block *block, const char *name);
/* True when <text> is <word>, which is in lower case, in any case and with few typing errors. */
bool lb_schema_is_misspelt(const char *text, const char *word);
/*
 * True when <block>, or a block below it, has a key <name>. <block> is at the path <at>, such as
 * "rules[]". <homes> then gets the nearest such blocks, "rules[].tls or rules[].sni[]",
 * where "" is the top level. Otherwise <homes> is "".
 */
bool lb_schema_locate(const struct lb_schema_block *block, const char *at, const char *name,
		      char *homes, size_t size);

/* Calls <fn> for every block with its path ("rules[].tls"; "" for the root), outer blocks first. */
typedef void (*lb_schema_block_fn)(const struct lb_schema_block *block, const char *path,
				   FILE *out);
void lb_schema_each_block(lb_schema_block_fn fn, FILE *out);

/* True when the block has a key `enabled` that is false. <base> is the block's struct. */
bool lb_schema_is_disabled(const struct lb_schema_block *block, const void *base);
/* Returns the other key whose items are in the field of the list <key>. NULL: there is none. */
const char *lb_schema_list_rival(const struct lb_schema_key *key, const void *base);
/* The number of items of a list, and its <i>th item. <base> is the struct that holds the list. */
size_t lb_schema_list_count(const struct lb_schema_key *key, const void *base);
void *lb_schema_list_item(const struct lb_schema_key *key, const void *base, size_t i);
/* True when the key's word <flag> stands in its list. It does not count as an item. */
bool lb_schema_list_has_flag(const struct lb_schema_key *key, const void *base);

/* --- schema/value.c: one scalar --------------------------------------------------------------- */

/*
 * Parses <text> into <field>, for a key that is not a block. <field> is a member of the block's
 * struct or an item of its list, with the C type that belongs to the key's type. <plain>: the text
 * was written without quotes. Returns 0; -EINVAL when <text> does not fit the key; -ENOMEM. The
 * field must be zero and stays so on failure.
 */
int lb_schema_value_parse(const struct lb_schema_key *key, const char *text, bool plain,
			  void *field);
/* Like lb_schema_value_parse(), for the key's default. Without one, the field stays zero. */
int lb_schema_value_set_default(const struct lb_schema_key *key, void *field);
/* Like lb_schema_value_parse(), for a key that takes any bytes. */
int lb_schema_value_parse_bytes(const struct lb_schema_key *key, const char *bytes, size_t size,
				void *field);
/*
 * True for a text that is taken for a word and not for a path, although a file may have this name:
 * `journald`, but not `./journald`. Such a text is a path only if nobody could mean a word by it.
 */
bool lb_schema_value_is_bare_word(const struct lb_schema_key *key, const struct lb_yaml_node *node);
/* Describes what the key accepts: "a number from 1 to 256". Returns <buf>. */
const char *lb_schema_value_expected(const struct lb_schema_key *key, char *buf, size_t size);
const char *lb_schema_block_expected(const struct lb_schema_block *block, char *buf, size_t size);
/* Writes the value as in the canonical form. */
void lb_schema_value_print(const struct lb_schema_key *key, const void *field, FILE *out);
bool lb_schema_value_equal(const struct lb_schema_key *key, const void *a, const void *b);
/* Frees what the field points to and sets the field to zero. */
void lb_schema_value_free(const struct lb_schema_key *key, void *field);
/* True for a string or address that is missing in the file, and for the key's word <nothing>. */
bool lb_schema_value_is_nothing(const struct lb_schema_key *key, const void *field);

/* --- schema/spellings.c: other ways to write a value ------------------------------------------ */

/* A word that other programs use, and ours for it. It holds for every key that has <ours>. */
struct lb_schema_synonym {
	const char *theirs, *ours;
};
extern const struct lb_schema_synonym lb_schema_synonyms[]; /* ends with NULL */

/* Returns 1 for a word such as `yes`, 0 for one such as `off`, and -1 for any other text. */
int lb_schema_truth_of(const char *text);
/* Returns the key's word that <text> means; NULL: none. */
const struct lb_schema_word *lb_schema_word_of(const struct lb_schema_key *key, const char *text);
/* Returns "tcp" or "udp" if <text> begins with that and "://", and otherwise NULL. */
const char *lb_schema_scheme_of(const char *text);
#define LB_SCHEMA_RESPELT_BYTES 320
/*
 * Returns <text> as the parser of the key's type needs it: ":80" for "*:80". The result is <text>,
 * a part of it, or <buf>.
 */
const char *lb_schema_respell(const struct lb_schema_key *key, const char *text,
			      char buf[LB_SCHEMA_RESPELT_BYTES]);

/* --- schema/hints.c, schema/doubts.c, schema/unknown.c: advice for the author of a file ------- */

/* Each of these functions returns a text for a message, which may be in <buf>, or NULL. */
#define LB_SCHEMA_ADVICE_BYTES 256

/* Names the missing feature that the refused <text> asks for. No other spelling would help. */
const char *lb_schema_unsupported(const struct lb_schema_key *key, const char *text);
/* Tells how to correct the scalar <node>, which <key> has refused. The text may quote it. */
const char *lb_schema_hint(const struct lb_schema_key *key, const struct lb_yaml_node *node,
			   char buf[LB_SCHEMA_ADVICE_BYTES]);
/* The same for a scalar in place of the mapping <block>. */
const char *lb_schema_block_hint(const struct lb_schema_block *block,
				 const struct lb_yaml_node *node, char buf[LB_SCHEMA_ADVICE_BYTES]);
/*
 * Tells why the scalar <node>, which <key> has accepted, is probably a mistake. With <secret>, the
 * text quotes no part of it.
 */
const char *lb_schema_doubt(const struct lb_schema_key *key, const struct lb_yaml_node *node,
			    bool secret, char buf[LB_SCHEMA_ADVICE_BYTES]);
/* The same for the mapping <node> as a whole. */
const char *lb_schema_block_doubt(const struct lb_schema_block *block,
				  const struct lb_yaml_node *node);
/*
 * Tells what to write for the unknown key <name> in <block>, which is at <path> in the file, such
 * as "rules[3].tls". The text continues the words "unknown key".
 */
const char *lb_schema_advise(const struct lb_schema_block *block, const char *path,
			     const char *name, char buf[LB_SCHEMA_ADVICE_BYTES]);
/* Writes the entries of "a, b" or "a b" as a list, ["a", "b"]. NULL: it has one, or is too long. */
const char *lb_schema_as_list(const char *text, char *buf, size_t size);

/* --- schema/read.c: a tree -> structs --------------------------------------------------------- */

/* Whether <node>, which may be NULL, means the same as <word>. <key> takes words, or is a bool. */
bool lb_schema_means(const struct lb_schema_key *key, const struct lb_yaml_node *node,
		     const char *word);
/* True when the mapping <node> has `enabled: false`. The reader reports an invalid `enabled`. */
bool lb_schema_is_switched_off(const struct lb_schema_block *block,
			       const struct lb_yaml_node *node);

/*
 * Fills the zeroed struct at <base> from <node>, defaults included. All errors go to <notices>; use
 * the struct only if there is none. Returns 0 or -ENOMEM. In every case, free what the struct
 * points to with lb_schema_free().
 */
int lb_schema_read(const struct lb_schema_block *block, const struct lb_yaml_node *node, void *base,
		   struct lb_config_notices *notices);

/* Items of the list <key> that the caller may have already. */
struct lb_schema_known {
	const struct lb_schema_key *key;
	/* Gets each zeroed <item> before it is read. True: it has filled <item> for <node>. */
	bool (*fill)(void *arg, const struct lb_yaml_node *node, void *item);
	void *arg;
};
/* Like lb_schema_read(), but leaves out the items that are <known>. */
int lb_schema_read_unknown(const struct lb_schema_block *block, const struct lb_yaml_node *node,
			   void *base, const struct lb_schema_known *known,
			   struct lb_config_notices *notices);

/* Frees everything that the struct at <base> points to, but not the struct itself. */
void lb_schema_free(const struct lb_schema_block *block, void *base);

/* --- schema/equal.c: comparing structs -------------------------------------------------------- */

bool lb_schema_is_equal(const struct lb_schema_block *block, const void *a, const void *b);
/* Compares one key; <a> and <b> are structs of its block. */
bool lb_schema_is_key_equal(const struct lb_schema_key *key, const void *a, const void *b);
/* True when the key, or everything below it, has its default. <base> is the struct of its block. */
bool lb_schema_is_default(const struct lb_schema_key *key, const void *base);
/* True for a rare key that the file does not use. <base> is the struct of its block. */
bool lb_schema_is_unused(const struct lb_schema_key *key, const void *base);

/* --- schema/paths.c: which keys keep a rule off which forwarding path ------------------------- */

/* Notes in the zeroed <ret>, for each path, why the keys of the struct at <base> rule it out. */
void lb_schema_find_obstacles(const struct lb_schema_block *block, const void *base,
			      enum lb_why ret[LB_CARRIER_MAX_]);
/* Whether any key in or below <block> gives <why> as its reason. */
bool lb_schema_gives_why(const struct lb_schema_block *block, enum lb_why why);

/* --- print/canonical.c, print/markdown.c, print/man.c, print/json.c --------------------------- */

/* Writes the block in the canonical form. */
void lb_schema_print(const struct lb_schema_block *block, const void *base, FILE *out);

/* Writes docs/configuration.md. */
void lb_schema_print_markdown(FILE *out);
/* Writes <text> for a page below docs/. A page that it names, such as "docs/tls.md", is a link. */
void lb_schema_print_linked(const char *text, FILE *out);
/* Writes docs/lb.yaml.5. */
void lb_schema_print_man(FILE *out);
/* Writes docs/lb.schema.json. 0 or -ENOMEM. */
int lb_schema_print_json(FILE *out);
/*
 * Returns <value>, the JSON schema of one value of <key>, widened by the other spellings of such
 * values. Takes over the reference. Implemented in print/json_spellings.c.
 */
struct json_t *lb_schema_json_add_spellings(const struct lb_schema_key *key, struct json_t *value);
/* Lets each list in <schema> take a single item. <pointer> is its location, "#" for the root. */
void lb_schema_json_allow_one(struct json_t *schema, const char *pointer);

#endif
