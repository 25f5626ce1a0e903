/* SPDX-License-Identifier: MIT */
/* A load that builds on an earlier configuration gives the same result as one that does not. */
#include "config/reuse.h"

#include <glob.h>
#include <limits.h>
#include <setjmp.h>
#include <stdarg.h>
#include <unistd.h>

#include <cmocka.h>

#include "base/cleanup.h"
#include "base/hash.h"
#include "config/probe.h"
#include "config/sni_route_parts.h"
#include "rounds.h"
#include "support.h"

#define RULES 6
#define STEPS RANDOM_ROUNDS(3000)

static char folder[] = "/tmp/lb-reuse-XXXXXX";
static char samples[PATH_MAX];

static void put(const char *path, const char *text)
{
	LB_AUTO_FCLOSE FILE *out = fopen(path, "we");

	assert_non_null(out);
	fputs(text, out);
}

/* Stands for all certificates: check_files() gives them this digest. */
static uint8_t certificate = 1;
static size_t certificates_read;
/* The rules that the last accepted load has skipped. */
static size_t skipped;

static void read_certificate(bool enabled, uint8_t *digest, struct lb_dated_files *dated)
{
	if (!enabled)
		return;
	certificates_read++;
	*digest = certificate;
	*dated = (struct lb_dated_files){calloc(1, sizeof(*dated->all)), 1};
	assert_non_null(dated->all);
	*dated->all = (struct lb_dated_file){.path = strdup("pem"), .end = certificate};
}

static void read_authority(struct lb_backend_tls_config *tls)
{
	read_certificate(tls->enabled, tls->files, &tls->dated);
}

static void check_backend(void *arg, const struct lb_own_check *own)
{
	read_authority(&own->backend->check.tls_settings);
}

static void check_part(void *arg, struct lb_rule_config *part, size_t index,
		       const struct lb_yaml_node *node, struct lb_config_notices *notices)
{
	read_certificate(part->tls.enabled && !part->shares_tls, part->tls.files, &part->tls.dated);
	if (!part->shares_backend_tls)
		read_authority(&part->backend_tls);
	if (!part->health_check.enabled)
		return;
	read_authority(&part->health_check.tls_settings);
	lb_config_each_own_check(part, NULL, check_backend, NULL);
}

static void check_files(struct lb_config *config, const struct lb_yaml_node *root,
			struct lb_config_notices *notices)
{
	for (size_t i = 0; i < config->rules_count; i++)
		lb_config_each_part(&config->rules[i], i, lb_yaml_at(lb_yaml_get(root, "rules"), i),
				    notices, check_part, NULL);
}

static void print_files(const uint8_t *digest, const struct lb_dated_files *dated, FILE *out)
{
	fprintf(out, " files %d", *digest);
	for (size_t i = 0; i < dated->count; i++)
		fprintf(out, " %s %d", dated->all[i].path, (int)dated->all[i].end);
}

/* Prints what the canonical form leaves out. */
static void print_derived(const struct lb_rule_config *rule, FILE *out)
{
	fprintf(out, "%s: %zu addresses, %zu denied, udp %d %d,", rule->name, rule->addresses_count,
		rule->deny_file.count, rule->resolve.udp, rule->health_check.by_datagram);
	for (size_t i = 0; i < LB_CARRIER_MAX_; i++)
		fprintf(out, " %d", rule->obstacle[i]);
	for (size_t i = 0; i < rule->backends_count; i++) {
		const struct lb_backend_tls_config *own = &rule->backends[i].check.tls_settings;

		fprintf(out, " origin %d", rule->backends[i].origin);
		print_files(own->files, &own->dated, out);
	}
	print_files(rule->tls.files, &rule->tls.dated, out);
	print_files(rule->backend_tls.files, &rule->backend_tls.dated, out);
	print_files(rule->health_check.tls_settings.files, &rule->health_check.tls_settings.dated,
		    out);
	fprintf(out, ", %s, %s\n", rule->listen_text ?: "-",
		lb_health_check_password(&rule->health_check) ?: "-");
}

/* Loads, and returns all that can be seen of the result. The caller frees that. */
static char *outcome(struct lb_config **config, const struct lb_config_origin *origin)
{
	LB_AUTO(lb_config_notices_fini) struct lb_config_notices notices = {0};
	int err = lb_config_load_from(config, origin, check_files, &notices);
	char *text = NULL;
	size_t size = 0;
	FILE *out = open_memstream(&text, &size);

	assert_non_null(out);
	lb_config_notices_print(&notices, origin->path, out);
	if (!err)
		lb_config_print(*config, out);
	for (size_t i = 0; !err && i < lb_config_all_count(*config); i++)
		print_derived(lb_config_all_at(*config, i), out);
	for (size_t i = 0; !err && i < (*config)->edits.count; i++)
		fprintf(out, "edit %s %s\n", (*config)->edits.all[i].rule,
			(*config)->edits.all[i].addr);
	assert_int_equal(fclose(out), 0);
	return text;
}

/*
 * Loads <origin> with and without *config, and compares. The result replaces *config, unless it is
 * refused. Returns the number of shared rules.
 */
static size_t reload_from(struct lb_config **config, struct lb_config_origin origin)
{
	LB_AUTO(lb_config_free) struct lb_config *plain = NULL;
	LB_AUTO_FREE char *expected = outcome(&plain, &origin);
	LB_AUTO_FREE char *found = NULL;
	struct lb_config *fresh = NULL;
	size_t shared = 0;

	origin.before = *config;
	found = outcome(&fresh, &origin);
	assert_string_equal(found, expected);
	skipped = 0;
	if (!fresh)
		return 0;
	for (size_t i = 0; i < fresh->rules_count; i++) {
		shared += fresh->rules[i].is_reused;
		skipped += fresh->rules[i].is_skipped;
	}
	lb_config_free(config);
	*config = fresh;
	return shared;
}

static size_t reload(struct lb_config **config, const char *text)
{
	put("lb.yaml", text);
	return reload_from(config, (struct lb_config_origin){.path = "lb.yaml"});
}

#define RULE(name, more) \
	"- {name: r" name ", listen: ':" name "', backends: ['10.0.0.1:1']" more "}\n"

static void only_the_changed_rule_is_read_again(void **state)
{
	LB_AUTO(lb_config_free) struct lb_config *config = NULL;

	assert_int_equal(reload(&config, "rules:\n" RULE("1", "") RULE("2", "")), 0);
	assert_int_equal(reload(&config, "rules:\n" RULE("2", "") RULE("1", "")), 2);
	assert_int_equal(reload(&config, "rules:\n" RULE("1", "") RULE("2", ", retries: 7")), 1);
	assert_int_equal(reload(&config, "acceleration: relay\nrules:\n" RULE("1", "")), 0);
	assert_int_equal(config->rules[0].acceleration, LB_ACCELERATION_RELAY);
}

/* Loads <text> twice. Returns the number of rules that the second load has skipped. */
static size_t count_skipped(const char *text)
{
	LB_AUTO(lb_config_free) struct lb_config *config = NULL;

	reload(&config, text);
	assert_non_null(config);
	reload(&config, text);
	return skipped;
}

static void unchanged_rules_are_skipped_in_every_usual_layout(void **state)
{
	static const char *const texts[] = {
		"rules:\n" RULE("1", "") RULE("2", ", sni: [{names: a.example, backends: 'b:1'}]"),
		"defaults: {health_check: {protocol: tcp}}\r\nrules: # all\r\n"
		"  - name: a\r\n    listen: '*:1'\r\n# more\r\n    backends:\r\n    - b:1\r\n\r\n"
		"  - name: b\r\n    listen: :2\r\n    backends: [b:1]\r\nworkers: 1\r\n",
		"rules:\n- name: a\n  listen: :1\n  backends: []\n- name: b\n  listen: :2\n  "
		"backends: []",
		"{\"rules\":[\n{\"name\":\"a\",\"listen\":\":1\",\"backends\":[]},\n"
		"{\"name\":\"b\",\"listen\":\":2\",\"backends\":[]}\n]}\n",
		"{rules: [{name: \xc3\xa4, listen: ':1', backends: []}, {\n name: b, listen: "
		"':2',\n backends: []}]}",
	};

	for (size_t i = 0; i < LB_ARRAY_SIZE(texts); i++)
		assert_int_equal(count_skipped(texts[i]), 2);
}

static void a_rule_with_a_message_or_a_tie_leaves_the_others_skipped(void **state)
{
	static const char *const texts[] = {
		"rules:\n" RULE("1", ", deny_list: [0.0.0.0/0, '::/0']") RULE("2", ""),
		"x-a: &a 1\nrules:\n" RULE("1", ", retries: *a") RULE("2", ""),
		"rules:\n" RULE("1", ", retries: &a 1") RULE("2", ""),
		"rules:\n" RULE("1", ", retries: !env '${UNSET:-1}'") RULE("2", ""),
		"rules:\n" RULE("1", ", balance: source_hash, hash_by: host") RULE("2", ""),
	};

	for (size_t i = 0; i < LB_ARRAY_SIZE(texts); i++)
		assert_int_equal(count_skipped(texts[i]), 1);
}

static void a_list_is_parsed_once_for_all_rules_and_loads(void **state)
{
	static const char text[] =
		"defaults: {deny_list_file: denied}\nrules:\n" RULE("1", "") RULE("2", "");
	LB_AUTO(lb_config_free) struct lb_config *config = NULL;
	uint64_t serial;

	put("denied", "10.1.0.0/16\n");
	reload(&config, text);
	serial = config->rules[0].deny_file.serial;
	assert_ptr_equal(config->rules[0].deny_file.all, config->rules[1].deny_file.all);
	put("denied", "10.1.0.0/16\n");
	reload(&config, text);
	assert_int_equal(config->rules[1].deny_file.serial, serial);
	put("denied", "10.2.0.0/16\n");
	reload(&config, text);
	assert_int_equal(skipped, 2);
	assert_int_equal(config->rules[1].deny_file.all[0].bytes[1], 2);
	assert_int_not_equal(config->rules[1].deny_file.serial, serial);
}

static void an_edit_reads_no_file(void **state)
{
	LB_AUTO(lb_config_free) struct lb_config *config = NULL, *edited = NULL;
	struct lb_config_edit edit = {.rule = (char[]){"r1"}, .addr = (char[]){"10.0.0.2:1"}};
	struct lb_config_origin origin = {.path = "lb.yaml",
					  .edits = &(struct lb_config_edits){&edit, 1}};

	put("denied", "10.1.0.0/16\n");
	put("password", "one\n");
	reload(&config, "defaults: {deny_list_file: denied, tls: {cert: pem},\n"
			"  health_check: {protocol: redis, password_file: password}}\n"
			"rules:\n" RULE("1", "") RULE("2", ""));
	assert_int_equal(unlink("denied") | unlink("password") | unlink("lb.yaml"), 0);
	origin.texts = &config->inputs;
	origin.before = config;
	certificates_read = 0;
	free(outcome(&edited, &origin));
	assert_non_null(edited);
	assert_int_equal(certificates_read, 0);
	assert_int_equal(edited->rules[0].backends_count, 2);
	assert_int_equal(edited->rules[0].deny_file.count, 1);
	assert_int_equal(edited->rules[0].tls.files[0], certificate);
	assert_string_equal(edited->rules[0].health_check.password_in_file, "one");
	assert_true(edited->rules[1].is_skipped);
}

static void a_key_that_moves_into_an_anchor_is_a_change(void **state)
{
	LB_AUTO(lb_config_free) struct lb_config *config = NULL;

	reload(&config, "rules:\n" RULE("1", ", protocol: udp, on_down: keep"));
	assert_int_equal(config->rules[0].on_down, LB_ON_DOWN_KEEP);
	reload(&config, "x-a: &a {on_down: keep}\nrules:\n" RULE("1", ", protocol: udp, <<: *a"));
	assert_int_equal(config->rules[0].on_down, LB_ON_DOWN_RESET);
}

/* The number of an interface, and the system's CA certificates, change while the text stays. */
static void rules_that_depend_on_the_host_are_not_shared(void **state)
{
	static const char *const texts[] = {
		"rules: [{name: a, listen: '[fe80::1%lo]:1', backends: ['10.0.0.1:1']}]",
		"rules:\n" RULE("1", ", backend_tls: {name: a.example}"),
		"rules:\n" RULE("1", ", health_check: {tls_settings: {name: a.example}}"),
		"rules: [{name: a, listen: ':1', health_check: {enabled: true},\n"
		"  backends: [{addr: '10.0.0.1:1', check: {tls_settings: {name: a.example}}}]}]",
	};

	for (size_t i = 0; i < LB_ARRAY_SIZE(texts); i++) {
		LB_AUTO(lb_config_free) struct lb_config *config = NULL;

		reload(&config, texts[i]);
		assert_non_null(config);
		assert_int_equal(reload(&config, texts[i]), 0);
	}
}

/* The samples have nearly every key and message, and every form that YAML has for them. */
static void each_sample_loads_alike_after_itself_and_after_another(void **state)
{
	LB_AUTO(lb_config_free) struct lb_config *config = NULL;
	LB_AUTO(globfree) glob_t found = {0};
	size_t shared = 0;

	assert_int_equal(glob(samples, 0, NULL, &found), 0);
	for (size_t i = 0; i < 3 * found.gl_pathc; i++)
		shared += reload_from(&config,
				      (struct lb_config_origin){.path = found.gl_pathv[i / 3]});
	assert_true(shared > 20);
}

/* --- random changes --------------------------------------------------------------------------- */

static const char *const tops[] = {
	"",
	"acceleration: relay\n",
	"defaults: {retries: 1}\n",
	"defaults: {retries: 2, health_check: {protocol: tcp, interval_ms: 3s}}\n",
	"defaults: {timeouts: {connect_ms: 5}}\n",
	"workers: 3\n",
	"defaults: {sticky: {ttl_ms: 1h}, on_up: keep, deny_list_file: denied}\n",
	"defaults: {balance: source_hash}\n",
	"health_ports: [{listen: ':77', paths: [{path: /, needs: [{rules: r1}]}]}]\n",
};

static const char *const bodies[] = {
	"backends: ['10.0.0.1:1']",
	"backends: ['10.0.0.2:1', '10.0.0.1:1']",
	"backends: ['10.0.0.1:1', '10.0.0.1:1']",
	"backends: [{addr: 10.0.0.1:1}, {addr: 10.0.0.3:1}]",
	"backends: [{addr: \"10.0.0.1:1\", weight: 2}], acceleration: graft",
	"backends: &b ['10.0.0.1:1'], sni: [{names: [a.example], backends: *b}]",
	"backends: ['10.0.0.1:1'], protocol: udp",
	"backends: ['10.0.0.1:1'], protocol: udp, on_down: keep",
	"backends: ['10.0.0.1:1'], protocol: udp, <<: *keep",
	"backends: ['10.0.0.1:1'], deny_list_file: denied",
	"backends: ['10.0.0.1:1'], deny_list: [0.0.0.0/0, '::/0']",
	"backends: ['10.0.0.1:1'], health_check: {protocol: redis, password_file: password}",
	"backends: ['10.0.0.1:1'], health_check: {send: \"\\xe4\", expect_pattern: '^a+$'}",
	"backends: ['10.0.0.1:1'], health_check: {send: \"\\u00e4\", expect_pattern: '^a+$'}",
	"backends: ['10.0.0.1:1'], health_check: {protocol: http, path: !env '/${WORD}'}",
	"backends: ['10.0.0.1:1'], sni: [{names: a.example, backends: '10.0.0.1:1', retries: 1}]",
	"backends: ['10.0.0.1:1'], tls: {cert: pem}, backend_tls: {ca: pem, name: a.example}",
	"sni: [{names: a.example, backends: '10.0.0.1:1', tls: {cert: pem}}]",
	"health_check: {protocol: tcp}, backends: [{addr: '10.0.0.1:1', check: {tls_settings: {ca: "
	"pem}}}]",
	"backends: ['127.0.0.1:2']",
	"backends: ['127.0.0.1:3']",
	"backends: ['10.0.0.1:1', '10.0.0.2:1'], balance: source_hash",
	"backends: ['10.0.0.1:2', '10.0.0.2:2'], balance: source_hash",
	"backends: ['10.0.0.1:3', '10.0.0.2:3'], balance: source_hash, hash_by: addr",
	"backends: ['10.0.0.1:1'], sticky: {table: t}",
	"backends: ['10.0.0.2:1'], sticky: {table: t}",
};

static uint64_t seed = 1;

static size_t draw(size_t count)
{
	return lb_hash_mix(seed++) % count;
}

/* One file in twenty has a mistake, or a name or address of the first rule. */
static void put_rule(size_t i, bool good)
{
	const size_t mistake = good ? 99 : draw(80);
	const char *body = bodies[draw(LB_ARRAY_SIZE(bodies))];
	char path[16], text[512];

	snprintf(path, sizeof(path), "%zu.yml", i);
	snprintf(text, sizeof(text), "%.*s%srules: [{name: r%zu, listen: ':%zu', %s%s}]\n",
		 (int)draw(3), "\n\n", strstr(body, "*keep") ? "x-a: &keep {on_down: keep}\n" : "",
		 mistake == 0 ? 0 : i, mistake == 1 ? 1 : i + 1, body,
		 mistake == 2   ? ", retires: 1"
		 : mistake == 3 ? "]"
				: "");
	put(path, text);
}

/* A file that the rules name is not the one in force. */
static bool is_file_newer;

static void change_a_named_file(void)
{
	put("denied", draw(2) ? "10.1.0.0/16\n" : "10.1.0.0/16\n10.3.0.0/16\n");
	put("password", draw(2) ? "one\n" : "two\n");
	certificate = (uint8_t)(1 + draw(2));
	is_file_newer = true;
}

static void change_a_file(void)
{
	const size_t what = draw(10);
	char text[256];

	snprintf(text, sizeof(text), "include: '*.yml'\n%s", tops[draw(LB_ARRAY_SIZE(tops))]);
	if (what == 0)
		put("lb.yaml", text);
	else if (what == 1)
		change_a_named_file();
	else if (what == 3)
		assert_int_equal(setenv("WORD", draw(2) ? "one" : "two", 1), 0);
	else
		put_rule(draw(RULES), false);
}

/* As lbctl does it: the texts in force are loaded again with another list of edits. */
static size_t change_an_edit(struct lb_config **config)
{
	LB_AUTO(lb_config_edits_fini) struct lb_config_edits edits = {0};
	char rule[] = "r0/a.example", addr[] = "10.0.0.1:1";
	struct lb_config_edit edit = {.rule = rule, .addr = addr, .remove = draw(2)};

	rule[1] += (char)draw(RULES);
	rule[2] = draw(4) ? '\0' : '/';
	addr[strlen("10.0.0.")] += (char)draw(3);
	edit.is_new = !edit.remove;
	assert_int_equal(lb_config_edits_copy(&edits, &(*config)->edits), 0);
	if (edits.count < 2)
		assert_int_equal(lb_config_edits_add(&edits, &edit), 0);
	else if (edits.all[0].remove)
		edits.all[0].is_undone = true;
	else
		lb_config_edits_delete(&edits, 0);
	return reload_from(config, (struct lb_config_origin){.path = "lb.yaml",
							     .texts = &(*config)->inputs,
							     .edits = &edits,
							     .reads_files = is_file_newer});
}

/* Reloads, or changes an edit. Returns the number of shared rules. */
static size_t take_a_step(struct lb_config **config)
{
	const struct lb_config *was = *config;
	const struct lb_config_origin origin = {.path = "lb.yaml", .edits = &was->edits};
	const size_t shared = draw(4) ? reload_from(config, origin) : change_an_edit(config);

	is_file_newer &= *config == was;
	return shared;
}

static void random_changes_load_alike(void **state)
{
	LB_AUTO(lb_config_free) struct lb_config *config = NULL;
	size_t shared = 0;

	put("denied", "10.1.0.0/16\n");
	put("password", "one\n");
	assert_int_equal(setenv("WORD", "one", 1), 0);
	for (size_t i = 0; i < RULES; i++)
		put_rule(i, true);
	reload(&config, "include: '*.yml'\n");
	assert_non_null(config);
	for (size_t step = 0; step < STEPS; step++) {
		change_a_file();
		shared += take_a_step(&config);
	}
	print_message("%zu rules were shared in %d loads\n", shared, STEPS);
	assert_true(shared > STEPS / 2);
}

/* --- random changes of one text --------------------------------------------------------------- */

#define TEXT_BYTES 8192

static const struct layout {
	const char *head, *tail;  /* around the list */
	const char *open, *close; /* around a rule */
	const char *keys, *rules; /* between two of them */
} layouts[] = {
	{"rules:\n", "", "- {", "}\n", ", ", ""},
	{"rules:\n", "x-end: 1\n", "  - ", "\n", "\n    ", "\n# next\n"},
	{"rules: [\n", "\n ]\n", " {", "}", ", ", ",\n"},
	{"rules: [", "]\n", "{", "}", ", ", ", "},
	{"rules: [", "]", "{\n  ", "\n }", ",\n  ", ","},
};

struct plan {
	size_t top, layout;
	size_t bodies[RULES];
};

static char *write_rule(char *to, const struct layout *l, size_t i, const char *body)
{
	to += sprintf(to, "%s%sname: r%zu%slisten: ':%zu'%s", i ? l->rules : "", l->open, i,
		      l->keys, i + 1, l->keys);
	for (int depth = 0; *body; body++) {
		depth += !!strchr("[{", *body) - !!strchr("]}", *body);
		if (depth || *body != ',') {
			*to++ = *body;
			continue;
		}
		to = stpcpy(to, l->keys);
		body++;
	}
	return stpcpy(to, l->close);
}

static void write_plan(char text[TEXT_BYTES], const struct plan *p)
{
	const struct layout *l = &layouts[p->layout];

	text += sprintf(text, "x-a: &keep {on_down: keep}\n%s%s", tops[p->top], l->head);
	for (size_t i = 0; i < RULES; i++)
		text = write_rule(text, l, i, bodies[p->bodies[i]]);
	stpcpy(text, l->tail);
}

/* Inserts a few bytes that mean much to YAML, or removes some. Often that is at a line's start. */
static void spoil(char text[TEXT_BYTES])
{
	static const char *const bits[] = {
		"",
		" ",
		"  ",
		"\t",
		"\n",
		"\r",
		"\r\n",
		"#",
		"- ",
		"'",
		"\"",
		"{",
		"}",
		"[",
		"]",
		",",
		": ",
		"? ",
		"&x ",
		"*x",
		"---\n",
		"...\n",
		"x-b:\n",
		"x-c: |\n",
		"x-d: \"\n",
		"\"\n",
		"# \xe2\x80\xa8",
		"\xc2\xa0",
		"    retries: 3\n",
		"defaults: {retries: 4}\n",
		"- {name: r1, listen: ':99', backends: []}\n",
		"  - {name: z, listen: ':2', backends: []}\n",
		"  - {name: r2/a.example, listen: ':90-2000', backends: []}\n",
	};
	char *at = text + draw(strlen(text));
	const char *bit = bits[draw(LB_ARRAY_SIZE(bits))];
	size_t removed;

	while (at > text && at[-1] != '\n' && seed % 3)
		at--;
	removed = *bit ? 0 : draw(2) ? 1 : strcspn(at, "\n");
	memmove(at + strlen(bit), at + removed, strlen(at + removed) + 1);
	memcpy(at, bit, strlen(bit));
}

static void random_changes_of_one_text_load_alike(void **state)
{
	LB_AUTO(lb_config_free) struct lb_config *config = NULL;
	struct plan good = {0};
	char text[TEXT_BYTES];
	size_t all_skipped = 0;

	write_plan(text, &good);
	reload(&config, text);
	assert_non_null(config);
	for (size_t step = 0; step < STEPS; step++) {
		const struct lb_config *was = config;
		const size_t what = draw(20);
		struct plan p = good;

		if (what == 0)
			p.top = draw(LB_ARRAY_SIZE(tops));
		else if (what == 1)
			p.layout = draw(LB_ARRAY_SIZE(layouts));
		else if (what == 2)
			change_a_named_file();
		else if (what < 10)
			p.bodies[draw(RULES)] = draw(LB_ARRAY_SIZE(bodies));
		/* Some steps spoil the last text further, which may be in force. */
		if (what < 16 || strlen(text) > TEXT_BYTES / 2)
			write_plan(text, &p);
		if (what >= 10)
			spoil(text);
		put("lb.yaml", text);
		take_a_step(&config);
		all_skipped += skipped;
		good = config == was ? good : p;
	}
	print_message("%zu rules were skipped in %d loads\n", all_skipped, STEPS);
	assert_true(all_skipped > STEPS / 2);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(only_the_changed_rule_is_read_again),
		cmocka_unit_test(unchanged_rules_are_skipped_in_every_usual_layout),
		cmocka_unit_test(a_rule_with_a_message_or_a_tie_leaves_the_others_skipped),
		cmocka_unit_test(a_list_is_parsed_once_for_all_rules_and_loads),
		cmocka_unit_test(an_edit_reads_no_file),
		cmocka_unit_test(a_key_that_moves_into_an_anchor_is_a_change),
		cmocka_unit_test(rules_that_depend_on_the_host_are_not_shared),
		cmocka_unit_test(each_sample_loads_alike_after_itself_and_after_another),
		cmocka_unit_test(random_changes_load_alike),
		cmocka_unit_test(random_changes_of_one_text_load_alike),
	};
	LB_AUTO_FREE char *top = getcwd(NULL, 0);
	LB_AUTO(globfree) glob_t made = {0};
	int failed;

	if (!top || !mkdtemp(folder) || chdir(folder))
		return 1;
	snprintf(samples, sizeof(samples), "%s/tests/config/*.yaml", top);
	failed = cmocka_run_group_tests(tests, NULL, NULL);
	(void)glob("*", 0, NULL, &made);
	for (size_t i = 0; i < made.gl_pathc; i++)
		(void)unlink(made.gl_pathv[i]);
	return rmdir(folder) ? 1 : failed;
}
