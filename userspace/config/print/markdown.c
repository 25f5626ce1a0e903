/* SPDX-License-Identifier: MIT */
/*
 * Writes docs/configuration.md. Everything about single keys comes from the table in schema/, so
 * that the page always matches the program.
 */
#include <ctype.h>
#include <inttypes.h>
#include <string.h>

#include "config/schema/schema.h"

static const char intro[] =
	"# Configuration\n"
	"\n"
	"<!-- Generated from userspace/config/schema/; a unit test compares. -->\n"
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
	"- `--print-config` prints the file in canonical form, with every default filled in and\n"
	"  secrets hidden.\n"
	"\n"
	"## Values\n"
	"\n"
	"- **Times** are numbers of milliseconds, or numbers with a unit: `ms`, `s`, `min` or\n"
	"  `m`, `h`, `d`. For example, `1500` and `1.5s` are the same; `1h30m` works too.\n"
	"  Keys whose names end in `_ms` take any unit too: `idle_ms: 8h`.\n"
	"- **Sizes** are numbers of bytes, or numbers with a unit: `B`, `KiB`, `MiB`, `GiB`,\n"
	"  `TiB` (powers of 1024), `kB`, `MB`, `GB`, `TB` (powers of 1000), `Mbit`. `10mb` is\n"
	"  `10MB`; `10M` and `10Mb` are ambiguous, and refused.\n"
	"- **Addresses** may begin with the rule's protocol: `tcp://10.0.0.1:80`. `listen` also\n"
	"  takes `8080` and `\"*:8080\"` for every IPv4 address, and `localhost:8080` for\n"
	"  127.0.0.1. Any other host name there stands for all its addresses, which the daemon\n"
	"  looks up at each start and reload. There may be 64 names with 8 addresses each.\n"
	"  The start or reload fails if their look-ups take more than 10 seconds together.\n"
	"- **Words** such as `auto` may be in upper or lower case. `yes`, `no`, `on` and `off`\n"
	"  mean `true` and `false`. Synonyms such as `roundrobin` and `leastconn` work.\n"
	"- **Numbers** and booleans may be quoted.\n"
	"- **Text** must be printable, except in `send` and `expect`.\n"
	"- **Relative paths** start at the working directory of the daemon. If a key takes\n"
	"  both words and paths, write `./journal` for a file named `journal`.\n"
	"- **A list** of one entry needs no brackets. An empty list is written `[]`. A key\n"
	"  without a value is an error.\n"
	"- **Required keys** are required only if the mapping that contains them is present.\n"
	"- **`enabled`** turns a mapping on or off. You can leave it out if you set other keys:\n"
	"  `tls: {cert: web.pem}` turns TLS on. With `enabled: false`, no other key is required,\n"
	"  and the other keys have no effect.\n"
	"\n"
	"The daemon refuses a file that has a mistake, and never guesses what was meant.\n"
	"Mistakes are unknown or duplicate keys, values of the wrong type or out of range, two\n"
	"rules on one address, a rule whose backend is the rule itself, and access list entries\n"
	"that are not addresses. A value that means something else in other load balancers gets\n"
	"a warning.\n"
	"\n"
	"## Settings for several rules\n"
	"\n"
	"Every rule inherits the keys in `defaults`. Mappings are merged key by key, at any\n"
	"depth, but a rule's own list replaces the inherited one. A rule skips the keys that do\n"
	"not apply to its protocol. If `defaults` disables a mapping, a rule turns it on by\n"
	"setting any key in it.\n"
	"\n"
	"An inherited key can defeat an own one. With `tls.client_auth: optional` in `defaults`,\n"
	"a rule with its own `client_ca` still serves clients without a certificate. An\n"
	"inherited `allow_list_file` adds to an own `allow_list`. Such keys get a warning,\n"
	"also in routes and after `<<`. Set the inherited key beside the own one to end it.\n"
	"A rule whose own `deny_list` or `deny_list_file` drops entries of the one in\n"
	"`defaults` gets a warning too. To apply both, give one as a list and one as a file.\n"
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
	"YAML's anchors (`&`) and merge keys (`<<`) work too, but they do not merge nested\n"
	"mappings. The daemon ignores top-level keys that begin with `x-`, so put anchors there.\n"
	"\n"
	"## Several files\n"
	"\n"
	"`include: conf.d` reads the files `*.yaml` and `*.yml` in that directory, sorted by\n"
	"name. It skips hidden files and backup copies. A relative path in `include` starts at\n"
	"the directory of the including file.\n"
	"\n"
	"The `rules` and `health_ports` of all files are combined. Other top-level keys may\n"
	"appear in only one file, and an anchor is valid only in its own file. There may be up\n"
	"to 4096 files, with 8 MiB in total.\n"
	"\n"
	"## Environment variables\n"
	"\n"
	"`listen: !env \"${HOST}:${PORT:-80}\"` inserts variables into one value. The default\n"
	"after `:-` applies when the variable is unset or empty. An unset variable without a\n"
	"default is an error. Write `$$` for a dollar sign. `!env NAME` is short for\n"
	"`!env \"${NAME}\"`. The daemon never prints the values of variables that a health check\n"
	"sends.\n"
	"\n"
	"An empty variable without a default gets a warning. It is an error if that leaves only\n"
	"`:PORT`, because the rule would then listen on all addresses by accident. Write\n"
	"`${NAME:-}` where a variable may be empty.\n"
	"\n"
	"Reloads and `lbctl upgrade` keep the daemon's environment; changing it needs a restart.\n"
	"The systemd service reads `/etc/default/layer4-lb`, but `--check` sees your shell's\n"
	"variables.\n"
	"\n"
	"The tables below list all keys, one table for each mapping. `rules[]` means each\n"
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
	if (block->keys == lb_schema_route.keys)
		fputs("\nA route may also override [keys of its "
		      "rule](routes.md#settings-of-a-route).\n",
		      out);
}

static const char paths_intro[] =
	"\n"
	"## Keys and forwarding paths\n"
	"\n"
	"A rule that sets one of these keys cannot use some [forwarding paths](forwarding.md),\n"
	"and takes a slower one. All other keys work on every path.\n"
	"\n"
	"| key | paths that the rule cannot use | `why` in the access log |\n"
	"|---|---|---|\n";

static void markdown_print_paths(const struct lb_schema_block *block, const char *path, FILE *out)
{
	for (size_t k = 0; k < block->count; k++) {
		const struct lb_schema_key *key = &block->keys[k];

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
	fputs("\nConnections to which `same_host_bypass` applies always take `relay`.\n", out);
}
