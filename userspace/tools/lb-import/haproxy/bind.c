/* SPDX-License-Identifier: MIT */
/* Translates HAProxy's `bind`: addresses and the PROXY header. */
#include <string.h>

#include "config/listen_names.h"
#include "tools/lb-import/haproxy/tls.h"
#include "tools/lb-import/host.h"

#define PLAIN_FLAGS "accept-proxy|v4v6|v6only|transparent|tfo|defer-accept|disabled"
#define FLAGS       PLAIN_FLAGS "|" LB_HAPROXY_TLS_FLAGS
#define OF_ADDRESS  "v4v6|v6only|transparent"
#define CARRIED     "accept-proxy|" OF_ADDRESS "|maxconn|" LB_HAPROXY_TLS_OF_BIND
#define HARMLESS    "name|id|guid-prefix|process|thread|shards|nice|backlog|defer-accept"

static size_t bind_first_option(const struct lb_stmt *s)
{
	return s->is_block ? 3 : 2; /* old files have an address in `listen NAME ADDRESS` */
}

struct lb_array lb_haproxy_bind_read_options(const struct lb_stmt *s)
{
	struct lb_array options = {0};

	for (size_t i = bind_first_option(s); i < s->words.count; i++) {
		struct lb_haproxy_option *o = lb_job_new(s->job, struct lb_haproxy_option);

		*o = (struct lb_haproxy_option){.s = s, .name = lb_stmt_word(s, i), .value = ""};
		lb_job_spend(s->job, 256);
		if (!lb_word_among(o->name, FLAGS))
			o->value = lb_stmt_word(s, ++i);
		lb_job_push(s->job, &options, o);
	}
	return options;
}

/* The options that change what a rule does. */
static const char *bind_kind(const struct lb_stmt *s)
{
	struct lb_buffer kind = {.job = s->job};
	struct lb_array options = lb_haproxy_bind_read_options(s);

	for (size_t i = 0; i < options.count; i++) {
		const struct lb_haproxy_option *o = options.at[i];
		const char *name = o->name, *value = o->value;

		if (lb_word_among(name, HARMLESS))
			lb_remark_skip(s, name);
		else if (!strcmp(name, "tfo"))
			lb_shared_fast_open(s, name);
		else if (!lb_word_among(name, CARRIED))
			lb_remark(lb_word_among(name, "interface|namespace") ? LB_RANK_SECURITY
									     : LB_RANK_OTHER,
				  s, "the option `%.60s` has no counterpart and is left out", name);
		else if (!lb_word_among(name, OF_ADDRESS))
			lb_buffer_put(&kind, lb_job_print(s->job, "%s %s ", name, value));
	}
	return lb_buffer_take(&kind);
}

void lb_haproxy_bind_account_for(const struct lb_stmt *s)
{
	bind_kind(s);
}

static void bind_add(struct lb_array *binds, const struct lb_stmt *s)
{
	struct lb_array addresses =
		lb_word_split(s->job, lb_stmt_word(s, bind_first_option(s) - 1), ",");
	const char *kind = bind_kind(s);

	for (size_t i = 0; i < addresses.count; i++) {
		struct lb_haproxy_bind *bind = lb_job_new(s->job, struct lb_haproxy_bind);
		uint64_t first = 0, last = 0;
		const char *at;

		*bind = (struct lb_haproxy_bind){.s = s, .kind = kind};
		if (!lb_haproxy_address(s, addresses.at[i], &bind->address)) {
			lb_remark_outage(s,
					 "%.80s is left out: a rule listens only on IP addresses",
					 (char *)addresses.at[i]);
			continue;
		}
		at = bind->address.port;
		lb_word_digits(&at, &first);
		last = first;
		if (*at == '-') {
			at++;
			lb_word_digits(&at, &last);
		}
		if (!*at && first <= last && last <= UINT16_MAX) {
			bind->first_port = (uint16_t)first;
			bind->last_port = (uint16_t)last;
		}
		lb_job_push(s->job, binds, bind);
	}
}

struct lb_array lb_haproxy_binds(const struct lb_stmt *frontend)
{
	struct lb_array binds = {0};

	if (frontend->words.count > 2)
		bind_add(&binds, frontend);
	lb_stmt_each (s, frontend)
		if (lb_stmt_is(s, "bind") && !lb_haproxy_bind_is_inner(s))
			bind_add(&binds, s);
	return binds;
}

/* Whether a socket of <s> at [::] gets IPv4 clients too. */
static bool bind_takes_both_families(const struct lb_stmt *s)
{
	return !lb_stmt_search(s, 2, "v6only") &&
	       (lb_stmt_search(s, 2, "v4v6") || !lb_host_sysctl(s->job, "net/ipv6/bindv6only", 0));
}

/* At one address, the option lets the host lack it. At all addresses, it serves only TPROXY. */
static void bind_transparent(struct lb_node *rule, const struct lb_haproxy_bind *bind)
{
	const char *sysctl = strchr(bind->address.host, ':') ? "net/ipv6/ip_nonlocal_bind"
							     : "net/ipv4/ip_nonlocal_bind";

	if (lb_word_among(bind->address.host, "|*|0.0.0.0|::"))
		lb_remark_outage(bind->s, "`transparent` is left out: clients that the firewall's "
					  "TPROXY brings here are lost");
	else if (rule == bind->s->job->rule)
		lb_node_word(rule, "nonlocal_bind", "true");
	else if (!lb_host_sysctl(bind->s->job, sysctl, 0))
		lb_remark_outage(bind->s, "`transparent` is left out at a health port: a host that "
					  "lacks the address needs the sysctl ip_nonlocal_bind");
}

/* Only this host reaches the other address of localhost, which counts if a family is named. */
static bool bind_gains_addresses(const struct lb_haproxy_bind *bind)
{
	const struct lb_haproxy_address *a = &bind->address;

	if (!a->port[0] ||
	    !lb_config_is_listen_name(lb_shared_address(bind->s->job, a->host, a->port)))
		return false;
	return lb_word_among(lb_stmt_word(bind->s, 1), "ipv4@*|ipv6@*|tcp4@*|tcp6@*") ||
	       (strcasecmp(a->host, "localhost") && !lb_word_has_variable(a->host));
}

void lb_haproxy_bind_listen(struct lb_node *rule, const struct lb_haproxy_bind *bind)
{
	const struct lb_haproxy_address *a = &bind->address;

	if (!a->port[0])
		lb_shared_set_address(rule, "listen[]", bind->s, a->host);
	else
		lb_shared_listen(rule, bind->s, a->host, a->port,
				 bind_takes_both_families(bind->s));
	if (lb_stmt_search(bind->s, 2, "transparent"))
		bind_transparent(rule, bind);
	if (bind->is_implied)
		lb_node_get(rule, "listen")->last->is_implied = true;
	if (bind_gains_addresses(bind))
		lb_remark_security(bind->s, "a host name now stands for all its IPv4 and IPv6 "
					    "addresses, not only for the first one");
}

bool lb_haproxy_expects_header(const struct lb_stmt *s)
{
	return lb_stmt_is(s, "tcp-request connection expect-proxy") && s->words.count == 4;
}

void lb_haproxy_bind_options(struct lb_node *rule, const struct lb_haproxy_bind *bind)
{
	const struct lb_stmt *frontend = bind->s->is_block ? bind->s : bind->s->parent;

	if (lb_stmt_search(bind->s, 2, "accept-proxy") ||
	    lb_haproxy_expects_header(
		    lb_stmt_setting(frontend, "tcp-request connection expect-proxy"))) {
		lb_node_text(rule, "accept_proxy_protocol[]", "0.0.0.0/0");
		lb_node_text(rule, "accept_proxy_protocol[]", "::/0");
	}
	if (lb_stmt_search(bind->s, 2, "ssl"))
		lb_haproxy_bind_tls(rule, bind->s);
}
