/* SPDX-License-Identifier: MIT */
#include "tools/lb-import/shared.h"

#include <stdlib.h>
#include <string.h>

#include "base/addr.h"
#include "base/gcd.h"
#include "base/hash.h"
#include "config/listen_names.h"
#include "tools/lb-import/host.h"
#include "tools/lb-import/remarks.h"

#define WEIGHT_MAX       256
#define FAST_OPEN_SERVER 2 /* the bit of net.ipv4.tcp_fastopen for listeners */

const char *lb_shared_address(struct lb_job *job, const char *host, const char *port)
{
	bool brackets = strchr(host, ':') && !lb_word_has_variable(host);

	if (!port[0])
		return brackets ? lb_job_print(job, "[%s]", host) : host;
	return lb_job_print(job, brackets ? "[%s]:%s" : "%s:%s", host, port);
}

bool lb_shared_is_name(const char *host)
{
	struct lb_addr addr;

	return lb_addr_parse_host(AF_INET, host, &addr) &&
	       lb_addr_parse_host(AF_INET6, host, &addr);
}

struct lb_node *lb_shared_set_address(struct lb_node *map, const char *path,
				      const struct lb_stmt *s, const char *address)
{
	struct lb_node *node = lb_node_text(map, path, address);
	size_t n = s->job->statements++;

	node->from = s;
	if (lb_word_has_variable(address))
		node->sample = lb_job_print(s->job, "[2001:db8::%zx:%zx]:%zu", n >> 16, n & 0xffff,
					    1 + n % UINT16_MAX);
	return node;
}

/* The daemon looks <name> up. While the tree is checked, an address that only it has stands in. */
static void shared_listen_by_name(struct lb_node *node, const char *name, const char *ports)
{
	uint64_t hash = lb_hash(name, strlen(name));

	if (node->sample || !lb_config_is_listen_name(node->text))
		return;
	node->sample = lb_job_print(node->from->job, "[2001:db8:1::%x:%x]:%s",
				    (uint16_t)(hash >> 16), (uint16_t)hash, ports);
	lb_remark_note(node->from,
		       "the daemon listens on all addresses that %.80s has at a start or reload",
		       name);
}

void lb_shared_listen(struct lb_node *rule, const struct lb_stmt *s, const char *host,
		      const char *ports, bool dual)
{
	bool any = lb_word_among(host, "|*");

	if (!strcasecmp(host, "localhost") &&
	    !lb_host_sysctl(s->job, "net/ipv6/conf/lo/disable_ipv6", 1)) {
		lb_shared_listen(rule, s, "127.0.0.1", ports, false);
		host = "::1";
	}
	if (lb_word_among(host, "::0|0::|0::0|0:0:0:0:0:0:0:0"))
		host = "::";
	if (any || (dual && !strcmp(host, "::")))
		lb_shared_set_address(rule, "listen[]", s,
				      lb_shared_address(s->job, "0.0.0.0", ports))
			->is_implied = !any;
	if (!any)
		shared_listen_by_name(lb_shared_set_address(rule, "listen[]", s,
							    lb_shared_address(s->job, host, ports)),
				      host, ports);
}

bool lb_shared_has_range(const struct lb_node *rule)
{
	lb_node_each (address, lb_node_get(rule, "listen"))
		if (strchr(strrchr(address->text, ':') ?: "", '-'))
			return true;
	return false;
}

void lb_shared_fast_open(const struct lb_stmt *s, const char *option)
{
	if (lb_host_sysctl(s->job, "net/ipv4/tcp_fastopen", 1) & FAST_OPEN_SERVER)
		lb_remark_timing(s,
				 "`%.40s` is left out: clients of Fast Open need a round trip more",
				 option);
	else
		lb_remark_skip(s, option);
}

struct lb_node *lb_shared_backend(struct lb_node *pool, const struct lb_stmt *s,
				  const char *address)
{
	struct lb_node *backend = lb_node_map(pool, "backends[]");

	backend->from = s;
	lb_shared_set_address(backend, "addr", s, address);
	return backend;
}

static uint64_t shared_weight_of(const struct lb_node *backend)
{
	const struct lb_node *weight = lb_node_get(backend, "weight");

	return weight ? strtoull(weight->text, NULL, 10) : 1;
}

void lb_shared_scale_weights(struct lb_node *pool)
{
	struct lb_node *backends = lb_node_get(pool, "backends");
	uint64_t divisor = 0, most = 0;

	lb_node_each (backend, backends) {
		uint64_t weight = shared_weight_of(backend);

		divisor = lb_gcd(divisor, weight);
		most = weight > most ? weight : most;
	}
	/* Weights stay as people wrote them, unless they are too large or all the same. */
	if (!divisor || (most <= WEIGHT_MAX && divisor != most))
		divisor = 1;
	most /= divisor;
	lb_node_each (backend, backends) {
		uint64_t weight = shared_weight_of(backend) / divisor;
		struct lb_node *node;

		if (most > WEIGHT_MAX) {
			weight = (weight * WEIGHT_MAX + most / 2) / most ?: 1;
			lb_remark_routing(backends->first->from,
					  "the weights are rounded, as they may be at most %d",
					  WEIGHT_MAX);
		}
		node = lb_node_number(backend, "weight", weight);
		if (weight == 1)
			lb_node_move(node, NULL);
	}
}

void lb_shared_limit(struct lb_node *map, const char *path, const struct lb_stmt *s, uint64_t ms,
		     uint64_t max_ms)
{
	struct lb_node *node = lb_node_time(map, path, ms < max_ms ? ms : max_ms);

	node->from = s ?: node->from;
	/* The kernel gives a connect up long before. Only a TLS handshake can take that long. */
	if (!strcmp(path, "timeouts.connect_ms") && !lb_node_get(map, "backend_tls"))
		return;
	if (ms > max_ms)
		lb_remark_timing(node->from, "`%s` can be at most %s", path, node->text);
}

void lb_shared_drain(const struct lb_stmt *s, uint64_t ms)
{
	const struct lb_node *rules = lb_node_get(s->job->root, "rules");

	lb_node_each (rule, rules)
		lb_shared_limit(rule, "timeouts.drain_ms", s, ms, 7 * LB_DAY);
}

static bool shared_has_tls(const struct lb_node *pool)
{
	const struct lb_node *routes = lb_node_get(pool, "routes");

	lb_node_each (route, routes)
		if (shared_has_tls(route))
			return true;
	return lb_node_get(pool, "tls") || lb_node_get(pool, "backend_tls");
}

void lb_shared_upgrade_drain(struct lb_job *job)
{
	const struct lb_node *rules = lb_node_get(job->root, "rules");

	lb_node_each (rule, rules)
		if (shared_has_tls(rule) && !lb_node_get(rule, "timeouts.drain_ms"))
			lb_node_time(rule, "timeouts.upgrade_drain_ms", 7 * LB_DAY);
}

void lb_shared_source_hash(struct lb_node *pool, const struct lb_stmt *s)
{
	lb_node_word(pool, "balance", "source_hash");
	lb_remark_note(s,
		       "the hash is another one, so clients change their server once, at the move");
}

void lb_shared_client_source(struct lb_node *pool, const struct lb_stmt *s)
{
	lb_node_word(pool, "source", "client")->from = s;
	lb_remark_note(
		s, "backends see the client's address, but over TCP another port. They must answer "
		   "through this host, which needs no rule that marks packets");
}

void lb_shared_access_log(const struct lb_stmt *s, const char *path, const char *facility)
{
	struct lb_node *log = lb_node_get(s->job->root, "access_log"), *node;
	struct lb_node *rule = s->job->rule;

	s->job->rule = NULL;
	if (log && log->from != s && strcmp(lb_node_get(log, "path")->text, path))
		lb_remark_note(s, "this log is left out: all rules share one access log");
	if (!log) {
		log = lb_node_map(s->job->root, "access_log");
		log->from = s;
		node = lb_node_text(log, "path", path);
		node->sample = lb_word_has_variable(path) ? "syslog" : NULL;
		if (facility && lb_word_among(facility, "user|local*"))
			lb_node_text(log, "facility", facility);
		lb_remark_note(s, "the access log has its own format, and covers all rules%s",
			       strcmp(path, LB_SHARED_LOG_FILE)
				       ? ""
				       : "; without systemd, create its folder");
	}
	s->job->rule = rule;
}
