/* SPDX-License-Identifier: MIT */
/*
 * See graft_account.h. No function may ever count a byte twice: <folded> says how many are counted.
 */
#include "flowtable/record.h"

#include <errno.h>
#include <sys/param.h>

#include <lb/graft.h>

#include "account/account.h"
#include "account/line.h"
#include "limits/client_key.h"
#include "session/snapshot.h"

static uint64_t account_load64(const __u64 *v)
{
	return __atomic_load_n(v, __ATOMIC_RELAXED);
}

struct lb_counters *lb_graft_account_counters(struct lb_flow_env *env,
					      const struct lb_graft_owner *owner)
{
	return owner->rule ? &env->counters[lb_rule_whole(owner->rule)->index] : NULL;
}

enum lb_carrier_id lb_graft_carrier(const struct lb_graft *g)
{
	uint32_t flags = __atomic_load_n(&g->leg[LB_LEG_CLIENT].flags, __ATOMIC_RELAXED);

	return flags & LB_GRAFT_BEGAN_AS_NAT ? LB_CARRIER_NAT : LB_CARRIER_GRAFT;
}

_Static_assert(LB_WHY_MAX_ <= LB_GRAFT_WHY_MAX, "the flags of a graft hold every reason");

void lb_graft_set_why(struct lb_graft *g, enum lb_why why)
{
	__atomic_fetch_or(&g->leg[LB_LEG_CLIENT].flags, (uint32_t)why << LB_GRAFT_WHY_SHIFT,
			  __ATOMIC_RELAXED);
}

enum lb_why lb_graft_why(const struct lb_graft *g)
{
	uint32_t flags = __atomic_load_n(&g->leg[LB_LEG_CLIENT].flags, __ATOMIC_RELAXED);
	uint32_t why = flags >> LB_GRAFT_WHY_SHIFT & LB_GRAFT_WHY_MAX;

	/* A later version may have written a reason that this one does not know. */
	return why < LB_WHY_MAX_ ? (enum lb_why)why : LB_WHY_NONE;
}

void lb_graft_account_fold(struct lb_flow_env *env, const struct lb_graft_owner *owner,
			   struct lb_graft *g)
{
	struct lb_counters *c = lb_graft_account_counters(env, owner);
	struct lb_backend *backend = owner->backend;
	uint64_t us;

	if (!g->first_told && lb_graft_first_byte(g, &us)) {
		g->first_told = true;
		if (c)
			lb_account_count_first_byte(c, us);
		if (backend)
			lb_account_count_backend_first_byte(backend, us);
	}
	for (unsigned int d = 0; d < 2; d++) {
		uint64_t now = account_load64(&g->leg[d].bytes), moved = now - g->folded[d];

		g->folded[d] = now;
		if (backend && moved)
			__atomic_fetch_add(&backend->counts.bytes[d], moved, __ATOMIC_RELAXED);
		if (!c)
			continue;
		lb_count(&c->bytes[d], moved);
		lb_count(&c->carrier_bytes[lb_graft_carrier(g)], moved);
	}
}

bool lb_graft_has_closed(const struct lb_graft *g)
{
	return g->leg[0].flags & g->leg[1].flags & LB_GRAFT_FIN_ACKED;
}

/*
 * Whether a flow that was reset has ended well all the same: see forward/goodbye.h. The program of
 * lb/nat.h has the same conditions for its flows (nat_said_goodbye()).
 */
static bool account_said_goodbye(const struct lb_graft *g)
{
	const struct lb_graft_leg *client = &g->leg[LB_LEG_CLIENT],
				  *backend = &g->leg[LB_LEG_BACKEND];
	int32_t lost = (int32_t)(backend->seq_end + backend->seq_shift - client->ack_max);

	if (lost > LB_GOODBYE_MAX)
		return false;
	if (client->flags & LB_GRAFT_FIN)
		return client->flags & LB_GRAFT_RST || lost > 0;
	/* The backend has answered the client's last words, and closed. */
	return client->flags & LB_GRAFT_RST && backend->flags & LB_GRAFT_FIN && backend->bytes &&
	       client->data_ns <= backend->data_ns + LB_GOODBYE_NS;
}

/* Returns why the flow ended. A reset that comes after both peers have closed does not matter. */
static enum lb_reason account_reason_of(const struct lb_graft *g)
{
	if (g->end_reason)
		return (enum lb_reason)(g->end_reason - 1);
	if (lb_graft_has_closed(g) || account_said_goodbye(g))
		return LB_REASON_DONE;
	if (g->leg[LB_LEG_CLIENT].flags & LB_GRAFT_RST)
		return LB_REASON_RESET_BY_CLIENT;
	if (g->leg[LB_LEG_BACKEND].flags & LB_GRAFT_RST)
		return LB_REASON_RESET_BY_BACKEND;
	return LB_REASON_DONE;
}

/* A flow whose only packet since it was grafted is a reset has no time of a last packet. */
static uint64_t account_last_ns(const struct lb_graft *g)
{
	uint64_t a = account_load64(&g->leg[0].last_ns), b = account_load64(&g->leg[1].last_ns);

	return MAX(MAX(a, b), MAX(lb_graft_last_data_ns(g), g->accept_ns));
}

void lb_graft_account_write(struct lb_flow_env *env, const struct lb_graft_owner *owner,
			    enum lb_carrier_id carrier, struct lb_flow_record *r,
			    const struct lb_addr *peer)
{
	struct lb_counters *c = lb_graft_account_counters(env, owner);
	char line[LB_FLOW_LINE_MAX], addr[LB_ADDR_STR_MAX];

	if (c)
		lb_account_count_end(c, r->reason, r->duration_ms);
	if (c && carrier != LB_CARRIER_NONE) {
		lb_count(&c->flows[carrier], 1);
		lb_count(&c->whys[LB_WHY_NONE], 1);
	}
	lb_account_count_ends(&env->ends, carrier, r->reason);
	/* For passive health, as session_shows_failing_backend() decides. The watchdog has already
	 * reported a flow that ends with an error. */
	if (r->reason == LB_REASON_RESET_BY_BACKEND && !r->bytes[LB_LEG_BACKEND] && !r->error &&
	    owner->rule && owner->backend)
		lb_rule_failed(owner->rule, owner->backend, lb_client_hash(r->client));
	if (!env->log_line)
		return;
	r->rule = owner->rule ? owner->rule->config->name : "-";
	if (carrier != LB_CARRIER_NONE) {
		r->carrier = lb_carrier_word(carrier);
		r->backend =
			owner->backend ? owner->backend->config->addr : lb_addr_format(peer, addr);
	}
	env->log_line(env, line, lb_flow_line(r, env->log_format, line, sizeof(line)));
}

void lb_graft_account_end(struct lb_flow_env *env, const struct lb_graft_owner *owner,
			  const struct lb_graft *g, uint64_t now_ns)
{
	struct lb_addr client, peer;
	struct lb_flow_record r = {
		.client = &client,
		.why = lb_graft_why(g),
		.reason = account_reason_of(g),
		.bytes = {account_load64(&g->leg[0].bytes), account_load64(&g->leg[1].bytes)},
		.duration_ms = (now_ns - g->accept_ns) / 1000000,
		.connect_us = g->connect_us,
		.connected = true,
		.tries = g->tries,
		.failed_tries = owner->failed_tries,
	};

	/* The daemon ends a flow for one of these reasons only when that peer no longer answers. */
	if (g->end_reason &&
	    (r.reason == LB_REASON_RESET_BY_CLIENT || r.reason == LB_REASON_RESET_BY_BACKEND))
		r.error = ETIMEDOUT;

	r.answered = lb_graft_first_byte(g, &r.first_byte_us);
	/* The flow ended with its last packet, not when the linger was over. */
	if (!g->end_reason) {
		r.duration_ms = lb_graft_account_duration_ms(g->accept_ns, account_last_ns(g));
		r.ago_ms = lb_graft_account_duration_ms(account_last_ns(g), now_ns);
	}
	lb_graft_client(g, &client);
	r.id = lb_flow_id(&client, g->accept_ns);
	lb_graft_peer(g, LB_LEG_BACKEND, &peer);
	lb_graft_account_write(env, owner, lb_graft_carrier(g), &r, &peer);
}
