/* SPDX-License-Identifier: MIT */
/*
 * Writes docs/configuration.md. Everything about single keys comes from the table in schema.c, so
 * that the page always matches the program.
 */
#include <ctype.h>
#include <inttypes.h>
#include <string.h>

#include "config/schema/schema.h"
#include "config/sni_routes.h"

static const char intro[] =
	"# Configuration\n"
	"\n"
	"<!-- Generated from userspace/config/schema/schema.c; a unit test compares. -->\n"
	"\n"
	"`layer4-lb --config lb.yaml` reads its configuration from a YAML file. A complete\n"
	"example:\n"
	"\n"
	"```yaml\n"
	"rules:\n"
	"  - name: web\n"
	"    listen: \"0.0.0.0:8080\"\n"
	"    backends:\n"
	"      - {addr: \"10.0.0.11:80\", weight: 2}\n"
	"      - \"10.0.0.12:80\"\n"
	"```\n"
	"\n"
	"Two options help with writing the file:\n"
	"\n"
	"- `--check` tells whether the daemon accepts the file. The exit status is 0 or 1, and\n"
	"  messages have the form `file:line:column: key: what is wrong`.\n"
	"- `--print-config` prints the file in canonical form, with every default filled in and "
	"secrets hidden.\n"
	"\n"
	"## Values\n"
	"\n"
	"- **Times** are numbers of milliseconds, or numbers with a unit: `ms`, `s`, `min` or\n"
	"  `m`, `h`, `d`. For example, `1500` and `1.5s` are the same; `1h30m` works too.\n"
	"- **Sizes** are numbers of bytes, or numbers with a unit: `B`, `KiB`, `MiB`, `GiB`,\n"
	"  `TiB` (powers of 1024), `kB`, `MB`, `GB`, `TB` (powers of 1000), `Mbit`. `10mb` is "
	"`10MB`;\n"
	"  `10M` and `10Mb` are ambiguous, and refused.\n"
	"- **Addresses** may begin with the rule's protocol: `tcp://10.0.0.1:80`. `listen` also\n"
	"  takes `8080` and `\"*:8080\"` for every IPv4 address, and `localhost:8080` for "
	"127.0.0.1.\n"
	"- **Words** such as `auto` are accepted in any case. `yes`, `no`, `on` and `off` mean\n"
	"  `true` and `false`. Synonyms such as `roundrobin` and `leastconn` work.\n"
	"- **Numbers** and booleans may be quoted.\n"
	"- **Text** must be printable, except in `send` and `expect`.\n"
	"- **Relative paths** start at the working directory of the daemon. Where a word is\n"
	"  possible, too, write `./journal` for the file `journal`.\n"
	"- **A list** of one entry needs no brackets. An empty list is written `[]`. A key "
	"without\n"
	"  a value is an error.\n"
	"- **Required keys** must be present when the mapping around them is.\n"
	"- **`enabled`** turns a mapping on or off. A mapping with other keys is on without it:\n"
	"  `tls: {cert: web.pem}` means TLS. With `enabled: false`, no other key is required, and\n"
	"  the other keys have no effect.\n"
	"\n"
	"The daemon refuses a file that has a mistake, and never guesses what was meant.\n"
	"Mistakes are unknown or duplicate keys, values of the wrong type or out of range, two\n"
	"rules on one address, a rule whose backend is the rule itself, and access list entries\n"
	"that are not addresses. Values that other balancers read differently get a warning.\n"
	"\n"
	"## Settings for several rules\n"
	"\n"
	"Every rule inherits `defaults`, key by key at any depth; its own lists replace inherited\n"
	"ones. Keys that do not hold for its protocol are skipped. A rule's own keys turn a "
	"disabled\n"
	"mapping on.\n"
	"\n"
	"```yaml\n"
	"defaults:\n"
	"  timeouts: {connect_ms: 2s, idle_ms: 8h}\n"
	"  health_check: {protocol: http, path: /healthz}\n"
	"rules:\n"
	"  - {name: shop, listen: \":8080\", backends: [\"10.0.0.11:80\"], timeouts: {idle_ms: "
	"5min}}\n"
	"  - {name: blog, listen: \":8081\", backends: [\"10.0.0.12:80\"], health_check: {enabled: "
	"false}}\n"
	"```\n"
	"\n"
	"YAML's anchors (`&`) and merge keys (`<<`) work too, but replace nested mappings whole.\n"
	"Top-level keys that begin with `x-` are free for anchors.\n"
	"\n"
	"## Several files\n"
	"\n"
	"`include: conf.d` reads that folder's `*.yaml` and `*.yml` in name order, without hidden\n"
	"files and backups. Paths start at the including file. The `rules` of all files add up; "
	"other\n"
	"top-level keys may appear once. Anchors stay in their file. The limits are 4096 files and "
	"8 MiB in all.\n"
	"\n"
	"## Environment variables\n"
	"\n"
	"`listen: !env \"${HOST}:${PORT:-80}\"` inserts variables into one value. A default "
	"applies when its\n"
	"variable is unset or empty; without one, an unset variable is an error. `$$` is a dollar, "
	"and\n"
	"`!env NAME` means `!env \"${NAME}\"`. Variables that a health check sends are never "
	"printed.\n"
	"\n"
	"An empty variable without a default gets a warning. It is an error if only `:PORT` is "
	"left, which\n"
	"means all addresses. Write `${NAME:-}` where a variable may be empty.\n"
	"\n"
	"Reloads and `lbctl upgrade` keep the daemon's environment; changing it needs a restart. "
	"The systemd service reads\n"
	"`/etc/default/layer4-lb`, but `--check` sees your shell's variables.\n"
	"\n"
	"The tables below list all keys, one table for each mapping. `rules[]` stands for each\n"
	"entry of the list `rules`.\n";

/* Writes the anchor that GitHub gives to a block's heading: "rules[].tls" becomes "rulestls". */
static void markdown_print_anchor(const char *path, const char *name, FILE *out)
{
	for (; *path; path++) {
		if (isalnum((unsigned char)*path) || *path == '_')
			fputc(*path, out);
	}
	fputs(name, out);
}

void lb_schema_print_linked(const char *text, FILE *out)
{
	const char *page;

	while ((page = strstr(text, "docs/"))) {
		const char *name = page + strlen("docs/");
		int length = (int)(strstr(name, ".md") + strlen(".md") - name);

		fprintf(out, "%.*s[%.*s](%.*s)", (int)(page - text), text, length, name, length,
			name);
		text = name + length;
	}
	fputs(text, out);
}

static void markdown_print_default(const struct lb_schema_key *key, FILE *out)
{
	if (key->implied)
		fputs("`true` with other keys", out);
	else if (key->required)
		fputs("required", out);
	else if (key->def)
		fprintf(out, "`%s`", key->def);
	else if (key->nothing)
		fprintf(out, "`%s`", key->nothing);
	else if (key->otherwise)
		fputs(key->otherwise, out);
	else if (key->list || key->type != LB_SCHEMA_BLOCK)
		fputs("none", out);
	else
		fputs(lb_schema_find(key->block, "enabled") ? "disabled" : "defaults of its keys",
		      out);
}

/* Writes what an error message would expect, or less for the types that most keys have. */
static void markdown_print_value(const struct lb_schema_key *key, const char *path, FILE *out)
{
	char expected[192];

	if (key->type == LB_SCHEMA_NUMBER && !key->nothing && !key->words)
		fprintf(out, "%" PRIu64 " to %" PRIu64, key->min, key->max);
	else if (key->type == LB_SCHEMA_STRING && !key->nothing)
		fprintf(out, "text, %" PRIu64 "-%" PRIu64 " bytes", key->min, key->max);
	else
		fputs(lb_schema_value_expected(key, expected, sizeof(expected)), out);
	if (key->type == LB_SCHEMA_BLOCK) {
		fputs(" ([keys](#", out);
		markdown_print_anchor(path, key->name, out);
		fputs("))", out);
	}
}

static void markdown_print_row(const struct lb_schema_key *key, const char *path, FILE *out)
{
	fprintf(out, "| `%s` | ", key->name);
	if (key->list)
		fprintf(out, "list of %u to %u: ", key->items_min, key->items_max);
	markdown_print_value(key, path, out);
	fputs(" | ", out);
	markdown_print_default(key, out);
	fputs(" | ", out);
	lb_schema_print_linked(key->help, out);
	fputs(" |\n", out);
}

static void markdown_print_section(const struct lb_schema_block *block, const char *path, FILE *out)
{
	fprintf(out, "\n## %s%s%s\n\n", path[0] ? "`" : "Top level", path, path[0] ? "`" : "");
	if (block->listed_at && strcmp(block->listed_at, path) != 0) {
		fprintf(out, "The same keys as `%s`.\n", block->listed_at);
		return;
	}
	fputs("| key | value | default | meaning |\n", out);
	fputs("|---|---|---|---|\n", out);
	for (size_t i = 0; i < block->count; i++)
		if (!lb_schema_is_inherited(&block->keys[i]))
			markdown_print_row(&block->keys[i], path, out);
	if (block == &lb_schema_sni_route)
		fputs("\nA route may also override [keys of its "
		      "rule](tls.md#settings-of-a-route).\n",
		      out);
}

static const char paths_intro[] =
	"\n## Keys and forwarding paths\n"
	"\n"
	"A rule that sets one of these keys stays off some [forwarding paths](forwarding.md). All\n"
	"other keys work on every path.\n"
	"\n"
	"| key | keeps the rule off | `why` |\n"
	"|---|---|---|\n";

static void markdown_print_paths(const struct lb_schema_block *block, const char *path, FILE *out)
{
	for (const struct lb_schema_key *key = block->keys; key < block->keys + block->count;
	     key++) {
		if (!key->why)
			continue;
		fprintf(out, "| `%s.%s` | ", path, key->name);
		for (unsigned int i = key->paths; i < LB_CARRIER_MAX_; i++)
			fprintf(out, "%s`%s`", i > key->paths ? ", " : "", lb_carrier_word(i));
		fprintf(out, " | `%s` |\n", lb_why_word(key->why));
	}
}

void lb_schema_print_markdown(FILE *out)
{
	fputs(intro, out);
	lb_schema_each_block(markdown_print_section, out);
	fputs(paths_intro, out);
	lb_schema_each_block(markdown_print_paths, out);
	fputs("\nConnections whose bytes skip TCP by `same_host_bypass` stay in `relay`.\n", out);
}
