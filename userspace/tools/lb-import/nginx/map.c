/* SPDX-License-Identifier: MIT */
/* Reads a `map` or a `geo`: puts its entries into the order of nginx, and makes cases of them. */
#include <stdlib.h>
#include <string.h>

#include "base/cleanup.h"
#include "tools/lb-import/nginx/variables.h"
#include "tools/lb-import/patterns.h"

/* What clients offer. An expression for a list of protocols is tried on each of these too. */
#define PROTOCOLS                                                                                \
	"http/0.9|http/1.0|http/1.1|spdy/1|spdy/2|spdy/3|spdy/3.1|stun.turn|stun.nat-discovery|" \
	"h2|webrtc|c-webrtc|ftp|imap|pop3|managesieve|coap|xmpp-client|xmpp-server|acme-tls/1|"  \
	"mqtt|dot|ntske/1|sunrpc|smb|irc|nntp|nnsp|sip/2|tds/8.0|dicom|postgresql"

enum entry_kind { EXACT, ENDING, BEGINNING, REGEX };

struct entry {
	const struct lb_stmt *s;
	enum entry_kind kind;
	const char *key, *value; /* the key is a pattern, or a regular expression */
	bool any_case;
};

struct map {
	const struct lb_nginx_arrival *arrival;
	const struct lb_stmt *block;
	struct lb_array entries; /* the first match wins */
	const struct lb_choice *fallback;
	bool has_ranges;
};

static void map_add(struct map *m, const struct lb_stmt *s, enum entry_kind kind, const char *key)
{
	struct entry *e = lb_job_new(s->job, struct entry);

	*e = (struct entry){s, kind, key, lb_nginx_text(m->arrival, lb_stmt_word(s, 1)),
			    kind != REGEX || lb_stmt_word(s, 0)[1] == '*'};
	lb_job_push(s->job, &m->entries, e);
}

static void map_add_key(struct map *m, const struct lb_stmt *s, bool hostnames)
{
	const char *key = lb_stmt_word(s, 0), *star;

	if (key[0] == '~') {
		map_add(m, s, REGEX, key + 1 + (key[1] == '*'));
		return;
	}
	key = lb_pattern_lower(s->job, key + (key[0] == '\\'));
	star = strchr(key, '*');
	if (!hostnames && (star || key[0] == '.')) {
		lb_remark_note(s, "%.80s is left out: without `hostnames` it is no wildcard", key);
	} else if (key[0] == '.') {
		map_add(m, s, EXACT, key + 1);
		map_add(m, s, ENDING, lb_job_print(s->job, "**%s", key));
	} else if (star) {
		map_add(m, s, star == key ? ENDING : BEGINNING,
			lb_job_print(s->job, star == key ? "*%s" : "%s*", key));
	} else {
		map_add(m, s, EXACT, key);
	}
}

/* nginx prefers an exact key, then the longest ending, then the longest beginning. */
static int map_compare(const void *pa, const void *pb)
{
	const struct entry *a = *(void *const *)pa, *b = *(void *const *)pb;

	if (a->kind != b->kind)
		return (int)a->kind - (int)b->kind;
	if ((a->kind == ENDING || a->kind == BEGINNING) && strlen(a->key) != strlen(b->key))
		return (int)strlen(b->key) - (int)strlen(a->key);
	return a->s->order < b->s->order ? -1 : a->s->order > b->s->order;
}

/* `geo` prefers the longest prefix, and then the later entry. */
static int map_compare_networks(const void *pa, const void *pb)
{
	const struct entry *a = *(void *const *)pa, *b = *(void *const *)pb;
	int bits = (int)lb_clients_prefix_bits(b->key) - (int)lb_clients_prefix_bits(a->key);

	return bits ?: a->s->order > b->s->order ? -1 : a->s->order < b->s->order;
}

static void map_read(struct map *m)
{
	bool hostnames = false;

	m->fallback = lb_choice_always(m->block, lb_nginx_text(m->arrival, ""));
	lb_stmt_each (s, m->block) {
		if (s->words.count == 1 && lb_stmt_is(s, "hostnames|volatile|ranges")) {
			hostnames |= lb_stmt_is(s, "hostnames");
			m->has_ranges |= lb_stmt_is(s, "ranges");
		} else if (s->words.count != 2 ||
			   (lb_stmt_is(m->block, "geo") && lb_stmt_is(s, "delete"))) {
			lb_remark_unknown(s);
		} else if (lb_stmt_is(s, "default")) {
			m->fallback =
				lb_choice_always(s, lb_nginx_text(m->arrival, lb_stmt_word(s, 1)));
		} else {
			map_add_key(m, s, hostnames);
		}
	}
	lb_job_spend(m->block->job, 1024 * m->entries.count);
	if (m->entries.count)
		qsort(m->entries.at, m->entries.count, sizeof(*m->entries.at),
		      lb_stmt_is(m->block, "geo") ? map_compare_networks : map_compare);
}

static bool map_patterns(const struct entry *e, struct lb_array *patterns)
{
	if (e->kind == REGEX)
		return lb_patterns_of_regex(e->s, e->key, patterns);
	lb_job_push(e->s->job, patterns, e->key);
	return true;
}

static bool map_matches(const struct entry *e, const struct lb_array *patterns, const char *text)
{
	struct lb_job *job = e->s->job;

	for (size_t i = 0; i < patterns->count; i++)
		if (e->any_case ? lb_pattern_covers(lb_pattern_lower(job, patterns->at[i]),
						    lb_pattern_lower(job, text))
				: lb_pattern_covers(patterns->at[i], text))
			return true;
	return false;
}

static void map_leave_out(const struct entry *e)
{
	lb_remark_routing(e->s->parent, "the entry `%.80s` is left out: a route cannot say it",
			  lb_stmt_word(e->s, 0));
}

/* The value for a fixed <text>. nginx tries no regular expression on an empty one. */
static const struct lb_choice *map_look_up(const struct map *m, const char *text)
{
	for (size_t i = 0; i < m->entries.count; i++) {
		const struct entry *e = m->entries.at[i];
		struct lb_array patterns = {0};

		if (e->kind == REGEX && !text[0])
			break;
		if (!map_patterns(e, &patterns))
			map_leave_out(e);
		else if (map_matches(e, &patterns, text))
			return lb_choice_always(e->s, e->value);
	}
	return m->fallback;
}

/* Adds to <when> what <e> matches. False: a route cannot say it. */
typedef bool map_reader(const struct map *m, const struct entry *e, struct lb_when *when);

static bool map_read_name(const struct map *m, const struct entry *e, struct lb_when *when)
{
	struct lb_array patterns = {0};

	if (!map_patterns(e, &patterns))
		return false;
	for (size_t i = 0; i < patterns.count; i++)
		if (*(char *)patterns.at[i] && lb_pattern_fits_names(e->s, patterns.at[i]))
			lb_job_push(e->s->job, &when->names,
				    e->any_case ? lb_pattern_lower(e->s->job, patterns.at[i])
						: lb_pattern_exact_case(e->s, patterns.at[i]));
	return true;
}

/* Removes <start> and <end> from *text, if it has both around something else. */
static bool map_strip(struct lb_job *job, const char **text, const char *start, const char *end)
{
	const char *rest = lb_word_after(*text, start);
	size_t size = rest ? strlen(rest) : 0;

	if (size <= strlen(end) || strcmp(rest + size - strlen(end), end))
		return false;
	*text = lb_job_copy(job, rest, size - strlen(end));
	return true;
}

/* The variable is the client's whole list, with commas. A route asks for one protocol in it. */
static bool map_read_offered(const struct map *m, const struct entry *e, struct lb_when *when)
{
	struct lb_job *job = e->s->job;
	struct lb_array known = lb_word_split(job, PROTOCOLS, "|"), patterns = {0};
	struct entry core = *e;
	bool is_word = map_strip(job, &core.key, "\\b", "\\b");
	bool is_item = map_strip(job, &core.key, "(^|,)", "(,|$)") ||
		       map_strip(job, &core.key, "(?:^|,)", "(?:,|$)");

	if (!map_patterns(&core, &patterns))
		return false;
	for (size_t i = 0; i < patterns.count; i++) {
		const char *text = patterns.at[i];
		bool is_anywhere = map_strip(job, &text, "**", "**");

		if (!text[0] || strpbrk(text, "*,"))
			return false;
		/* A client of ACME offers nothing else (RFC 8737). */
		if (!is_anywhere && strcmp(text, "acme-tls/1"))
			lb_remark_routing(
				e->s->parent,
				"`%.60s` now also takes clients that offer more protocols", text);
		lb_job_push(job, &when->alpn, text);
		for (size_t j = 0; is_anywhere && !is_item && j < known.count; j++) {
			const char *name = known.at[j], *at = strstr(name, text);

			if (at && strcmp(name, text) &&
			    (!is_word || ((at == name || strchr("-./", at[-1])) &&
					  strchr("-./", at[strlen(text)]))))
				lb_job_push(job, &when->alpn, name);
		}
	}
	return true;
}

/* The network of a pattern like "10.1.**", or the text itself. */
static const char *map_network(struct lb_job *job, const char *pattern)
{
	size_t size = strcspn(pattern, "*");
	int dots = 0;

	for (size_t i = 0; i < size; i++)
		dots += pattern[i] == '.';
	if (!pattern[size] || !dots || dots > 3 || pattern[size - 1] != '.')
		return pattern;
	return lb_job_print(job, "%.*s%.*s/%d", (int)size, pattern, 7 - 2 * dots, "0.0.0",
			    8 * dots);
}

static bool map_read_address(const struct map *m, const struct entry *e, struct lb_when *when)
{
	struct lb_job *job = e->s->job;
	struct lb_array patterns = {0};

	if (m->has_ranges)
		return lb_clients_add_range(job, &when->clients, e->key);
	if (!map_patterns(e, &patterns))
		return false;
	for (size_t i = 0; i < patterns.count; i++)
		if (lb_stmt_is(m->block, "map") && strchr(patterns.at[i], '/'))
			lb_remark_note(m->block, "%.60s is left out: only `geo` knows networks",
				       e->key);
		else if (!lb_clients_add(job, &when->clients, map_network(job, patterns.at[i])))
			return false;
	return true;
}

/* Puts a case for each row of entries with one value before <choice>. */
static const struct lb_choice *map_cases(const struct map *m, map_reader *read, unsigned int sends,
					 const struct lb_choice *choice)
{
	for (size_t end = m->entries.count, begin; end; end = begin) {
		const struct entry *last = m->entries.at[end - 1];
		struct lb_when when = lb_when_sends(sends);

		begin = end - 1;
		while (begin && read != map_read_offered &&
		       ((struct entry *)m->entries.at[begin - 1])->value == last->value)
			begin--;
		for (size_t i = begin; i < end; i++) {
			const struct entry *e = m->entries.at[i];

			if (e->key[0] && !read(m, e, &when))
				map_leave_out(e);
		}
		when.has_clients = when.clients.family[0].count + when.clients.family[1].count;
		when.clients = lb_clients_tidy(last->s->job, when.clients);
		if (when.has_clients || when.names.count || when.alpn.count)
			choice = lb_choice_case(last->s, when, last->value, choice);
	}
	return choice;
}

static const struct lb_choice *map_by_name(const struct map *m, unsigned int sends)
{
	struct lb_when any = lb_when_sends(sends);

	lb_job_push(m->block->job, &any.names, LB_PATTERN_ANY);
	return map_cases(
		m, map_read_name, sends,
		lb_choice_case(m->fallback->from, any, m->fallback->value, map_look_up(m, "")));
}

static const struct lb_choice *map_by_agreed(const struct map *m)
{
	const struct lb_stmt *own = lb_stmt_setting(m->arrival->server, "ssl_alpn");
	const struct lb_choice *choice = map_look_up(m, "");

	for (size_t i = own ? own->words.count : 0; i-- > 1;) {
		const struct lb_choice *found = map_look_up(m, lb_stmt_word(own, i));
		struct lb_when when = {.alpn_is_agreed = true};

		lb_job_push(own->job, &when.alpn, lb_stmt_word(own, i));
		choice = lb_choice_case(found->from, when, found->value, choice);
	}
	return choice;
}

static const struct lb_choice *map_by_offered(struct map *m)
{
	if (map_look_up(m, "")->value != m->fallback->value)
		lb_remark_routing(m->block, "clients that offer no protocol now get the default");
	return map_cases(m, map_read_offered, LB_WHEN_TLS, m->fallback);
}

static const struct lb_choice *map_by_version(const struct map *m)
{
	static const char *const older[] = {"TLSv1.2", "TLSv1.1", "TLSv1"};
	const struct lb_choice *tls = map_look_up(m, "TLSv1.3");

	for (size_t i = 0; i < LB_ARRAY_SIZE(older); i++)
		if (map_look_up(m, older[i])->value != tls->value) {
			lb_remark_routing(m->block,
					  "clients of %s now go where those of TLSv1.3 go: a route "
					  "cannot tell versions apart",
					  older[i]);
			break;
		}
	return lb_choice_case(tls->from, lb_when_sends(LB_WHEN_TLS), tls->value,
			      map_look_up(m, ""));
}

/* Reduces a map of a text like "$name:443" to one of its variable. Returns that, or NULL. */
static const char *map_reduce(struct map *m, const char *source)
{
	struct lb_job *job = m->block->job;
	const char *start = strchr(source, '$'), *name = start + 1 + (start[1] == '{');
	size_t size = strspn(name, "abcdefghijklmnopqrstuvwxyz_"), kept = 0;
	const char *before = lb_job_copy(job, source, (size_t)(start - source));
	const char *behind = name + size + (name[size] == '}');

	if (strchr(behind, '$'))
		return NULL;
	for (size_t i = 0; (before[0] || behind[0]) && i < m->entries.count; i++) {
		struct entry *e = m->entries.at[i];

		if (e->kind != EXACT)
			return NULL;
		if (!strcasecmp(e->key, lb_job_print(job, "%s%s", before, behind)))
			e->key = "";
		else if (!map_strip(job, &e->key, lb_pattern_lower(job, before),
				    lb_pattern_lower(job, behind)))
			continue;
		m->entries.at[kept++] = e;
	}
	if (before[0] || behind[0])
		m->entries.count = kept;
	return lb_job_copy(job, name, size);
}

static const struct lb_choice *map_by_variable(struct map *m, const char *name)
{
	const struct lb_nginx_arrival *a = m->arrival;
	bool is_preread = lb_word_after(name, "ssl_preread_");

	if (!strcmp(name, "remote_addr"))
		return a->has_address && !a->is_udp
			       ? map_cases(m, map_read_address, LB_WHEN_SENDS_ANY, m->fallback)
			       : NULL;
	if (lb_stmt_is(m->block, "geo") ||
	    !lb_word_among(name, "ssl_preread_server_name|ssl_preread_alpn_protocols|"
				 "ssl_preread_protocol|ssl_server_name|ssl_alpn_protocol"))
		return NULL;
	if (is_preread && a->ends_tls && lb_nginx_is_on(a->server, "ssl_preread"))
		lb_remark_routing(m->block,
				  "behind `listen ssl`, $%s is that of a second handshake "
				  "inside the first, which routes do not read",
				  name);
	else if (is_preread ? !a->prereads : !a->ends_tls)
		lb_remark_note(m->block, "$%s is empty for all clients of a server here", name);
	if (is_preread ? !a->prereads : !a->ends_tls)
		return map_look_up(m, "");
	if (strstr(name, "server_name"))
		return map_by_name(m, is_preread ? LB_WHEN_TLS : LB_WHEN_SENDS_ANY);
	if (!is_preread)
		return map_by_agreed(m);
	return strstr(name, "alpn") ? map_by_offered(m) : map_by_version(m);
}

const struct lb_choice *lb_nginx_map(const struct lb_nginx_arrival *arrival,
				     const struct lb_stmt *block, const char *source)
{
	struct map m = {arrival, block};
	const struct lb_choice *choice;

	map_read(&m);
	if (strchr(source, '$'))
		choice = map_by_variable(&m, map_reduce(&m, source) ?: "");
	else
		choice = lb_stmt_is(block, "map") ? map_look_up(&m, source) : NULL;
	if (!choice)
		lb_remark_routing(block,
				  "all clients get the default: routes cannot depend on %.80s",
				  source);
	return choice ?: m.fallback;
}
