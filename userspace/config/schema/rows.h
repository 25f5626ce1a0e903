/* SPDX-License-Identifier: MIT */
/* The macros from which root.c and rule.c build their rows. Only these two include it. */
#ifndef LB_CONFIG_SCHEMA_ROWS_H
#define LB_CONFIG_SCHEMA_ROWS_H

#include "base/cleanup.h"
#include "config/schema/schema.h"

/* offsetof() that does not compile when the field's C type does not match the row's type. */
#define CHECK(cond) (0 * sizeof(char[(cond) ? 1 : -1]))
#define FIELD(s, f, T)           \
	(offsetof(struct s, f) + \
	 CHECK(__builtin_types_compatible_p(__typeof__(((struct s *)0)->f), T)))

#define BOOL(s, f)     .type = LB_SCHEMA_BOOL, .offset = FIELD(s, f, bool)
#define NUMBER(s, f)   .type = LB_SCHEMA_NUMBER, .offset = FIELD(s, f, uint32_t)
#define PORT(s, f)     .type = LB_SCHEMA_PORT, .offset = FIELD(s, f, uint16_t)
#define MS(s, f)       .type = LB_SCHEMA_MS, .offset = FIELD(s, f, uint64_t)
#define BYTES(s, f)    .type = LB_SCHEMA_BYTES, .offset = FIELD(s, f, uint64_t)
#define STRING(s, f)   .type = LB_SCHEMA_STRING, .offset = FIELD(s, f, char *)
#define TEXT(s, f)     .type = LB_SCHEMA_TEXT, .offset = FIELD(s, f, struct lb_text)
#define HEX(s, f)      .type = LB_SCHEMA_HEX, .offset = FIELD(s, f, struct lb_text)
#define PATH(s, f)     .type = LB_SCHEMA_PATH, .offset = FIELD(s, f, char *)
#define ADDRESS(s, f)  .type = LB_SCHEMA_ADDRESS, .offset = FIELD(s, f, struct lb_addr)
#define BLOCK(s, f, b) .type = LB_SCHEMA_BLOCK, .offset = offsetof(struct s, f), .block = &(b)
/* A mapping whose fields are members of the enclosing struct. */
#define SAME_STRUCT(b) .type = LB_SCHEMA_BLOCK, .offset = 0, .block = &(b)
#define WORD(s, f, w)                         \
	.type = LB_SCHEMA_WORD, .words = (w), \
	.offset = offsetof(struct s, f) + CHECK(sizeof(((struct s *)0)->f) == sizeof(int))
#define LIST(s, f, T)                                                                          \
	.list = true, .offset = FIELD(s, f, T *), .count_offset = FIELD(s, f##_count, size_t), \
	.item_size = sizeof(T)
#define HOST(s, f)     .type = LB_SCHEMA_HOST, .offset = FIELD(s, f, struct lb_addr)
#define HOSTS(s, f)    .type = LB_SCHEMA_HOST, LIST(s, f, struct lb_addr), .or_one = true
#define GIVEN(s, f)    .given_offset = FIELD(s, f, bool)
#define OWNER(s, f)    .owner_offset = FIELD(s, f, const char *)
#define OR(word, s, f) .flag = (word), .flag_offset = FIELD(s, f, bool)
#define RANGE(lo, hi)  .min = (lo), .max = (hi)
#define ITEMS(lo, hi)  .items_min = (lo), .items_max = (hi)
#define KEYS(array)    .keys = (array), .count = LB_ARRAY_SIZE(array)

#define REQUIRED .required = true
#define SECRET   .secret = true
#define RARE     .rare = true
/* Turns a block on. A block that has other keys is on without it. */
#define SWITCH(s) "enabled", BOOL(s, enabled), .def = "false", .implied = true, REQUIRED

/*
 * Each key of a rule has one of these two, or stands in a block that has UP_TO(). EVERY_PATH: it
 * has the same effect on every forwarding path. UP_TO(): only <path> and the slower paths honour
 * it, so a rule that sets it stays off the others, and reports <word> of lb/whys.def.
 */
#define EVERY_PATH        .paths = LB_CARRIER_MAX_
#define UP_TO(path, word) .paths = LB_CARRIER_##path + 1, .why = LB_WHY_##word

/*
 * Each key of a rule also has one of these, or stands in a block that has one. They say whether it
 * holds for TCP, for UDP, or for both. HARMLESS: the other protocol can ignore it.
 */
#define TCP_UDP        .holds = LB_SCHEMA_BOTH
#define TCP_ONLY(text) .holds = LB_SCHEMA_TCP_ONLY, .instead = (text)
#define UDP_ONLY(text) .holds = LB_SCHEMA_UDP_ONLY, .instead = (text)
#define HARMLESS       .harmless = true

#define SECOND      1000ull
#define HOUR        (3600ull * SECOND)
#define DAY         (24ull * HOUR)
#define TIB         (1ull << 40)
#define PATH_BYTES  4095
#define ITEMS_ACL   262144
#define CONNECTIONS 100000000

#endif
