/* SPDX-License-Identifier: MIT */
/*
 * Writes the manual page lb.yaml(5). Everything about single keys comes from the table in schema/,
 * as in docs/configuration.md.
 */
#include <string.h>

#include "config/schema/schema.h"

static const char intro[] =
	".\\\" SPDX-License-Identifier: MIT\n"
	".\\\" Generated from userspace/config/schema/; a unit test compares.\n"
	".TH LB.YAML 5 \"\" layer4-lb\n"
	".SH NAME\n"
	"lb.yaml \\- configuration of the TCP and UDP load balancer layer4-lb\n"
	".SH DESCRIPTION\n"
	".BR layer4-lb (8)\n"
	"reads its configuration from a YAML file. Option\n"
	".B \\-\\-check\n"
	"tells whether the daemon accepts the file,\n"
	".B \\-\\-print\\-config\n"
	"prints it with every default filled in.\n"
	".PP\n"
	"Times are numbers of milliseconds, or numbers with a unit: ms, s, min or m, h, d.\n"
	"Sizes are numbers of bytes, or numbers with a unit: B, KiB, MiB, GiB, TiB (powers of\n"
	"1024), kB, MB, GB, TB (powers of 1000).\n"
	"Fractions and sums work too: 1.5s, 1h30m. A list of one entry needs no brackets.\n"
	".PP\n"
	"The daemon refuses a file with unknown or duplicate keys, or with values of the wrong\n"
	"type or out of range. An empty list is written []; a key without a value is an error.\n"
	"Required keys are required when the mapping around them is present.\n"
	".PP\n"
	".B enabled\n"
	"turns a mapping on or off. You can leave it out if you set other keys. With\n"
	"\\fBenabled: false\\fR, no other key is required, and the other keys have no effect.\n"
	".PP\n"
	"Every rule inherits the keys in \\fBdefaults\\fR. Mappings are merged key by key, at any\n"
	"depth, but a rule's own list replaces the inherited one. A rule skips the keys that do\n"
	"not apply to its protocol.\n"
	".PP\n"
	".B include\n"
	"reads a file, a glob, or the files *.yaml and *.yml of a directory, sorted by name.\n"
	"A relative path starts at the directory of the including file. The rules and the\n"
	"health ports of all files are combined. Other top-level keys may appear in only one\n"
	"file.\n"
	".PP\n"
	".B !env \\(dq${HOST}:${PORT:\\-80}\\(dq\n"
	"inserts environment variables into one value; write $$ for a dollar sign.\n"
	"Reloads and upgrades keep\n"
	"the daemon's environment. Write ${NAME:\\-} where a variable may be empty.\n"
	".SH EXAMPLE\n"
	".nf\n"
	"rules:\n"
	"  \\- name: web\n"
	"    listen: \"0.0.0.0:8080\"\n"
	"    backends:\n"
	"      \\- addr: \"10.0.0.11:80\"\n"
	"        weight: 5\n"
	"      \\- \"10.0.0.12:80\"\n"
	".fi\n"
	".SH KEYS\n"
	"There is one section for each mapping. \\fBrules[]\\fR means each entry of\n"
	"\\fBrules\\fR.\n";

static const char outro[] = ".SH FILES\n"
			    ".TP\n"
			    ".I /etc/layer4\\-lb/lb.yaml\n"
			    "Configuration of the systemd service.\n"
			    ".TP\n"
			    ".I /etc/default/layer4\\-lb\n"
			    "Its environment variables, as lines NAME=value.\n"
			    ".SH SEE ALSO\n"
			    ".BR layer4-lb (8),\n"
			    ".BR lbctl (1)\n";

/* Text between `marks` becomes bold. Characters that are special to roff are escaped. */
static void man_print_text(const char *text, FILE *out)
{
	bool bold = false;

	/* roff takes a line that begins with one of these characters for a request. */
	if (*text == '.' || *text == '\'')
		fputs("\\&", out);
	for (; *text; text++) {
		if (*text == '`') {
			bold = !bold;
			fputs(bold ? "\\fB" : "\\fR", out);
		} else if (*text == '-') {
			fputs("\\-", out);
		} else if (*text == '\\') {
			fputs("\\e", out);
		} else {
			fputc(*text, out);
		}
	}
}

static void man_print_default(const struct lb_schema_key *key, FILE *out)
{
	const char *def = key->def ? key->def : key->nothing ? key->nothing : key->otherwise;

	if (key->implied) {
		fputs("; default: true if the mapping has other keys", out);
	} else if (key->required) {
		fputs("; required", out);
	} else if (def) {
		fputs("; default: ", out);
		man_print_text(def, out);
	}
}

static void man_print_key(const struct lb_schema_key *key, FILE *out)
{
	char expected[192];

	fputs(".TP\n.B ", out);
	man_print_text(key->name, out);
	fputs("\n", out);
	man_print_text(key->help, out);
	fputs("\n.br\n", out);
	if (key->list)
		fprintf(out, "%sist of %u to %u: ", key->or_one ? "One or a l" : "L",
			key->items_min, key->items_max);
	man_print_text(lb_schema_value_expected(key, expected, sizeof(expected)), out);
	man_print_default(key, out);
	fputs(".\n", out);
}

static void man_print_section(const struct lb_schema_block *block, const char *path, FILE *out)
{
	fputs(".SS ", out);
	man_print_text(path[0] ? path : "Top level", out);
	fputs("\n", out);
	if (block->listed_at && strcmp(block->listed_at, path) != 0) {
		fprintf(out, "The same keys as \\fB%s\\fR.\n", block->listed_at);
		return;
	}
	for (size_t i = 0; i < block->count; i++)
		if (!lb_schema_is_inherited(&block->keys[i]))
			man_print_key(&block->keys[i], out);
	if (block->keys != lb_schema_route.keys)
		return;
	fputs(".PP\nA route may also have these keys of its rule, which it overrides key by key:\n",
	      out);
	block = &lb_schema_sni_route; /* it ends with the inherited keys */
	for (size_t i = 0; i < block->count; i++)
		if (lb_schema_is_inherited(&block->keys[i]))
			fprintf(out, ".BR %s %s\n", block->keys[i].name,
				i + 1 < block->count ? "," : ".");
}

void lb_schema_print_man(FILE *out)
{
	fputs(intro, out);
	lb_schema_each_block(man_print_section, out);
	fputs(outro, out);
}
