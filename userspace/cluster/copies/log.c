/* SPDX-License-Identifier: MIT */
/* See log.h. */
#include "cluster/copies/log.h"

#include <string.h>

#include "base/log.h"
#include "base/plural.h"
#include "cluster/copies/replicator.h"

/* The heir may be upgraded or restarted within this time, without a line. */
#define HEIR_MS    3000u
#define TROUBLE_MS 10000u

/* --- the heir --------------------------------------------------------------------------------- */

static const char *log_why_no_heir(const struct lb_copies_report *r)
{
	if (r->is_own_heir)
		return "is this node";
	for (const struct lb_copies_peer_report *p = r->peers; p < r->peers + r->peers_count; p++) {
		if (strcmp(p->name, r->heir) != 0 || !p->is_member)
			continue;
		if (!p->takes_part)
			return "has an older version, or no `cluster.addresses`";
		return p->reachable ? "is leaving" : "does not answer";
	}
	return "is not in the cluster";
}

static void log_heir(struct lb_copies_log *log, const struct lb_copies_report *r, uint64_t now_ms)
{
	bool is_right = !strcmp(r->heir, r->effective_heir);
	char line[sizeof(log->heir_line)];

	if (!*r->heir || !r->may_hold)
		return;
	if (is_right)
		(void)snprintf(line, sizeof(line),
			       "the heir %s gets the copies of this node's flows", r->heir);
	else if (*r->effective_heir)
		(void)snprintf(line, sizeof(line), "the heir %s %s, so %s gets the copies", r->heir,
			       log_why_no_heir(r), r->effective_heir);
	else
		(void)snprintf(line, sizeof(line),
			       "the heir %s %s, and no other node takes copies: no flow would "
			       "survive this node",
			       r->heir, log_why_no_heir(r));
	log->heir_ms = strcmp(line, log->heir_line) != 0 ? log->heir_ms ?: now_ms : 0;
	if (!log->heir_ms || (!is_right && now_ms - log->heir_ms < HEIR_MS))
		return;
	lb_log(*r->effective_heir ? LB_LOG_INFO : LB_LOG_WARN, "copies: %s", line);
	memcpy(log->heir_line, line, sizeof(line));
	log->heir_ms = 0;
}

/* --- sources ---------------------------------------------------------------------------------- */

/* Sources keep their order, so the search begins at the same position. */
static const struct lb_copies_source_report *
log_find_source(const struct lb_copies_report *r, const lb_mapped_ip addr, uint32_t position)
{
	for (uint32_t i = 0; i < r->sources_count; i++) {
		const struct lb_copies_source_report *s =
			&r->sources[(position + i) % r->sources_count];

		if (!memcmp(s->addr, addr, sizeof(s->addr)))
			return s;
	}
	return NULL;
}

static void log_source(const struct lb_copies_report *r, const struct lb_copies_source_report *was,
		       const struct lb_copies_source_report *is)
{
	const char *holder = is->holder < 0 ? "another node" : r->peers[is->holder].name;
	bool is_away = is->state == LB_COPIES_SOURCE_AWAY;
	char text[LB_ADDR_STR_MAX];
	struct lb_addr addr;

	if (is->state == was->state && is->is_contested == was->is_contested &&
	    (is->flows || !was->flows))
		return;
	lb_addr_from_bytes(&addr, (const uint8_t *)is->addr, 0);
	lb_addr_format_host(&addr, text);
	if (is->state == LB_COPIES_SOURCE_HERE && was->state != is->state)
		lb_info("copies: source %s is here%s%s", text, is->inherited ? "; inherited " : "",
			is->inherited ? LB_COUNTED(is->inherited, "flow") : "");
	if (is_away && was->state != is->state)
		lb_info("copies: source %s has gone", text);
	if (is_away && !is->flows && was->flows && is->handed_over)
		lb_info("copies: source %s: handed %s over to %s", text,
			LB_COUNTED(is->handed_over, "flow"), holder);
	if (is->is_contested && !was->is_contested)
		lb_warn("copies: source %s is also on %s, so both nodes may have its flows: check "
			"that VRRP passes between them",
			text, holder);
}

/* --- trouble ---------------------------------------------------------------------------------- */

static void log_trouble(struct lb_copies_log *log, const struct lb_copies_totals *is,
			uint64_t now_ms)
{
	const struct lb_copies_totals *was = &log->totals;
	uint64_t lost = is->lost - was->lost, expired = is->expired - was->expired;
	uint64_t refused = is->refused - was->refused, unplaced = is->unplaced - was->unplaced;

	if (now_ms < log->totals_ms || !(lost | expired | refused | unplaced))
		return;
	if (lost)
		lb_warn("copies: %s of another node could not go on here: compare the rules, "
			"backends and limits of the nodes",
			LB_COUNTED(lost, "flow"));
	if (expired)
		lb_warn("copies: dropped the copies of %s: their node has not had them for %u s, "
			"and no other node has taken their source",
			LB_COUNTED(expired, "flow"), LB_REPLICATOR_STRANDED_MS / 1000);
	if (refused)
		lb_warn("copies: no room for the copies of %s: this node needs rules of the same "
			"kind as its peers, and as much graft.max_flows and udp.max_flows",
			LB_COUNTED(refused, "flow"));
	if (unplaced)
		lb_warn("copies: another node has refused the copies of %s, which would not "
			"survive this node: see its log",
			LB_COUNTED(unplaced, "flow"));
	log->totals = *is;
	log->totals_ms = now_ms + TROUBLE_MS;
}

void lb_copies_log(struct lb_copies_log *log, const struct lb_copies_report *was,
		   const struct lb_copies_report *is, uint64_t now_ms)
{
	static const struct lb_copies_source_report unknown;

	log_heir(log, is, now_ms);
	for (uint32_t i = 0; i < is->sources_count; i++)
		log_source(is, log_find_source(was, is->sources[i].addr, i) ?: &unknown,
			   &is->sources[i]);
	log_trouble(log, &is->totals, now_ms);
	if (is->is_crowded && !was->is_crowded)
		lb_warn("copies: the cluster has more than %u nodes; this one exchanges copies "
			"only "
			"with the first %u that it has met",
			LB_COPIES_PEERS_MAX + 1, LB_COPIES_PEERS_MAX);
}
