/* SPDX-License-Identifier: MIT */
/*
 * Makes the rules of a frontend of HAProxy. It usually becomes one rule. It becomes one for each
 * kind of `bind`, for each range of ports that conditions tell apart, for each port where a
 * server adds an offset to it, and for each address that a test of `dst` tells apart.
 */
#include <stdlib.h>
#include <string.h>

#include "tools/lb-import/haproxy/routing.h"
#include "tools/lb-import/routes.h"

#define PORTS_MAX 256 /* rules that a frontend may need for its ports */

struct frontend {
	const struct lb_stmt *s;
	struct lb_array *used;
	struct lb_node *rule;
	const char *port; /* NULL: the rule has several */
	uint16_t port_number;
	const char *host; /* NULL: it plays no part */
};

static void frontend_fill_rule(struct frontend *f, const struct lb_haproxy_bind *bind)
{
	struct lb_haproxy_arrival arrival = {f->s, bind->s, f->host, f->port_number};

	if (bind->is_part)
		lb_node_word(f->rule, "nonlocal_bind", "true");
	lb_haproxy_bind_options(f->rule, bind);
	arrival.has_header = lb_node_get(f->rule, "accept_proxy_protocol");
	lb_haproxy_routing(f->rule, arrival, f->port, f->used);
	/* In `mode http`, HAProxy answers by itself. */
	if (lb_haproxy_is_http(f->s) && !lb_routes_have(f->rule, "backends")) {
		lb_node_move(f->rule, NULL);
		lb_remark_outage(f->s, "%s is left out: no client of it reaches a server",
				 lb_stmt_word(f->s, 1));
	}
}

/* Where the ports of a frontend are cut into rules. */
struct cuts {
	bool any, everywhere;
	bool by_host;
	struct lb_array hosts;                    /* the patterns of `dst` */
	uint8_t before[(UINT16_MAX + 2) / 8 + 1]; /* a bit for each port */
};

/* A condition can change its result only at a number that it names, or behind it. */
static void frontend_cut_at_numbers(struct cuts *cuts, const char *word)
{
	uint64_t n;

	cuts->everywhere |= !strcmp(word, "-f") || lb_word_has_variable(word);
	for (const char *begin = word; *word;) {
		bool ends_range = word > begin && word[-1] == ':';

		if (!lb_word_digits(&word, &n)) {
			word += strspn(word, "0123456789") ?: 1;
			continue;
		}
		for (uint64_t port = n + ends_range; n <= UINT16_MAX && port <= n + (*word != ':');
		     port++)
			cuts->before[port / 8] |= (uint8_t)(1u << port % 8);
	}
}

static void frontend_cut_at_hosts(struct cuts *cuts, const struct lb_stmt *s, size_t i)
{
	cuts->by_host = true;
	while (++i < s->words.count && strcmp(lb_stmt_word(s, i), "}"))
		if (lb_stmt_word(s, i)[0] != '-' && strcmp(lb_stmt_word(s, i - 1), "-m"))
			lb_job_push(s->job, &cuts->hosts, lb_stmt_word(s, i));
}

static void frontend_cut_for(struct cuts *cuts, const struct lb_stmt *proxy)
{
	if (lb_haproxy_backend_shifts_port(proxy))
		cuts->any = cuts->everywhere = true;
	for (; proxy; proxy = proxy->inherits)
		lb_stmt_each (s, proxy) {
			if (lb_stmt_is(s, "use_backend|use-server") &&
			    strstr(lb_stmt_word(s, 1), "%[dst_port"))
				cuts->any = cuts->everywhere = true;
			if (!lb_stmt_is(s, "acl|use_backend|use-server|tcp-request"))
				continue;
			for (size_t i = 0; (i = lb_stmt_search(s, i + 1, "dst"));)
				frontend_cut_at_hosts(cuts, s, i);
			for (size_t i = lb_stmt_search(s, 1, "dst_port"); i && i < s->words.count;
			     i++) {
				cuts->any = true;
				frontend_cut_at_numbers(cuts, lb_stmt_word(s, i));
			}
		}
}

static void frontend_find_cuts(struct cuts *cuts, const struct lb_stmt *frontend)
{
	frontend_cut_for(cuts, frontend);
	frontend_cut_for(cuts, lb_haproxy_default_backend(frontend));
	lb_stmt_each (s, frontend)
		if (lb_stmt_is(s, "use_backend"))
			frontend_cut_for(cuts, lb_stmt_named(frontend->parent, "backend|listen",
							     lb_stmt_fixed(s, lb_stmt_word(s, 1))));
}

/* Adds the parts of <bind> to <split>. False: they are too many. */
static bool frontend_split_bind(struct lb_array *split, const struct lb_haproxy_bind *bind,
				const struct cuts *cuts)
{
	struct lb_job *job = bind->s->job;

	lb_job_spend(job, (size_t)(bind->last_port - bind->first_port));
	for (uint32_t first = bind->first_port, end; first <= bind->last_port; first = end) {
		struct lb_haproxy_bind *part = lb_job_new(job, struct lb_haproxy_bind);

		if (split->count == PORTS_MAX)
			return false;
		end = first + 1;
		while (end <= bind->last_port && !cuts->everywhere &&
		       !(cuts->before[end / 8] & 1u << end % 8))
			end++;
		*part = *bind;
		part->first_port = (uint16_t)first;
		part->last_port = (uint16_t)(end - 1);
		if (first)
			part->address.port = end - first > 1
						     ? lb_job_print(job, "%u-%u", first, end - 1)
						     : lb_job_print(job, "%u", first);
		part->kind = lb_job_print(job, "%s %s", part->address.port, bind->kind);
		lb_job_push(job, split, part);
	}
	return true;
}

static struct lb_array frontend_split_ports(const struct lb_array *binds, const struct cuts *cuts)
{
	struct lb_array split = {0};

	for (size_t i = 0; i < binds->count; i++) {
		const struct lb_haproxy_bind *bind = binds->at[i];
		size_t before = split.count;

		if (frontend_split_bind(&split, bind, cuts))
			continue;
		split.count = before;
		lb_remark_outage(bind->s,
				 "these ports are left out: each needs a rule of its own, and "
				 "there are more than %d",
				 PORTS_MAX);
	}
	return split;
}

static void frontend_add_host(struct lb_array *split, const struct lb_haproxy_bind *bind,
			      const char *host)
{
	struct lb_job *job = bind->s->job;
	struct lb_haproxy_bind *part = lb_job_new(job, struct lb_haproxy_bind);

	lb_job_spend(job, 8 * split->count);
	for (size_t i = 0; i < split->count; i++) {
		const struct lb_haproxy_bind *other = split->at[i];

		if (!strcmp(other->address.host, host) &&
		    !strcmp(other->address.port, bind->address.port))
			return;
	}
	*part = *bind;
	part->is_part = host != bind->address.host;
	part->is_implied = strchr(bind->address.host, ':') && !strchr(host, ':');
	part->address.host = host;
	part->kind = lb_job_print(job, "%s %s", host, bind->kind);
	lb_job_push(job, split, part);
}

/* The daemon gives a client to the rule of its address before a rule of all addresses. */
static struct lb_array frontend_split_hosts(const struct lb_array *binds, const struct cuts *cuts)
{
	struct lb_array split = {0};

	for (size_t i = 0; i < binds->count; i++) {
		const struct lb_haproxy_bind *bind = binds->at[i];

		frontend_add_host(&split, bind, bind->address.host);
	}
	for (size_t i = 0; i < binds->count; i++) {
		const struct lb_haproxy_bind *bind = binds->at[i];
		bool is_ipv6 = !strcmp(bind->address.host, "::");

		if (!is_ipv6 && !lb_word_among(bind->address.host, "|*|0.0.0.0"))
			continue;
		for (size_t j = 0; j < cuts->hosts.count; j++) {
			const char *host = cuts->hosts.at[j];

			if (lb_shared_is_name(host))
				lb_remark_routing(bind->s,
						  "clients of %.60s are not told apart by "
						  "`dst`: give each address its own `bind`",
						  host);
			else if (strchr(host, ':')
					 ? is_ipv6
					 : !is_ipv6 || !lb_stmt_search(bind->s, 2, "v6only"))
				frontend_add_host(&split, bind, host);
		}
	}
	return split;
}

void lb_haproxy_frontend(const struct lb_stmt *frontend, struct lb_array *used)
{
	struct lb_array binds = lb_haproxy_binds(frontend);
	struct frontend f = {.s = frontend, .used = used};
	struct cuts cuts = {0};
	bool several = false;
	const char *name = lb_stmt_fixed(frontend, lb_stmt_word(frontend, 1));

	frontend_find_cuts(&cuts, frontend);
	if (cuts.any)
		binds = frontend_split_ports(&binds, &cuts);
	if (cuts.by_host)
		binds = frontend_split_hosts(&binds, &cuts);
	for (size_t i = 1; i < binds.count; i++)
		several |= strcmp(((struct lb_haproxy_bind *)binds.at[i])->kind,
				  ((struct lb_haproxy_bind *)binds.at[0])->kind) != 0;
	for (size_t i = 0; i < binds.count; i++) {
		const struct lb_haproxy_bind *bind = binds.at[i];

		if (!bind)
			continue;
		f.rule = lb_output_rule(frontend, several && bind->first_port
							  ? lb_job_print(frontend->job, "%s-%u",
									 name, bind->first_port)
							  : name);
		f.port = bind->first_port || (cuts.everywhere && bind->address.port[0])
				 ? bind->address.port
				 : NULL;
		f.host = !cuts.by_host                             ? NULL
			 : lb_word_among(bind->address.host, "|*") ? "0.0.0.0"
								   : bind->address.host;
		f.port_number = cuts.any ? bind->first_port : 0;
		lb_job_spend(frontend->job, 4 * binds.count);
		for (size_t j = i; j < binds.count; j++) {
			const struct lb_haproxy_bind *other = binds.at[j];

			if (other && !strcmp(other->kind, bind->kind)) {
				lb_haproxy_bind_listen(f.rule, other);
				binds.at[j] = NULL;
				if (other->first_port != bind->first_port ||
				    other->last_port != bind->first_port)
					f.port = NULL;
			}
		}
		frontend_fill_rule(&f, bind);
	}
}
