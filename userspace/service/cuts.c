/* SPDX-License-Identifier: MIT */
/* See cuts.h. Most reloads threaten no flow, and then none is visited. */
#include "service/cuts.h"
#include "service/acl_share.h"

#include <errno.h>
#include <string.h>

#include "base/cleanup.h"
#include "base/clock.h"
#include "base/plural.h"
#include "config/listen.h"
#include "flow/visit.h"
#include "rule/limits/acl.h"
#include "service/difference.h"
#include "service/internal.h"
#include "service/rule.h"

/* A flow with several causes counts for the first, which is also the earliest. */
enum cause { DENIED, TIMEOUT, NO_BACKEND, REMOVED, NO_ADDRESS, DRAINED, CAUSES };

static const struct {
	const char *word, *text;
} causes[CAUSES] = {
	[DENIED] = {"denied", "the client is denied now"},
	[TIMEOUT] = {"timeout", "a new timeout is over already"},
	[NO_BACKEND] = {"backend_removed", "the backend is removed"},
	[REMOVED] = {"rule_removed", "the rule is removed"},
	[NO_ADDRESS] = {"address_removed", "the address is closed"},
	[DRAINED] = {"backend_drained", "the backend drains"},
};

/* What the reload does to the flows of one rule or route. */
struct fate {
	const struct lb_outline *was;
	const struct lb_rule_config *is; /* NULL: it is removed or merged */
	struct lb_acl *acl;              /* new lists that cut; NULL: there are none */
	bool has_changed;                /* some of its flows may be cut */
	uint64_t flows[CAUSES];          /* atomic */
};

struct forecast {
	const struct lb_kinship *k;
	struct fate *fates; /* by lb_rule.index */
	size_t count;
	uint64_t now_ns;
};

/* --- in the workers --------------------------------------------------------------------------- */

static const struct lb_backend_config *cuts_find_backend(const struct lb_rule_config *rule,
							 const struct lb_backend *b)
{
	for (size_t i = 0; b && i < rule->backends_count; i++)
		if (!strcmp(rule->backends[i].addr, b->config->addr))
			return &rule->backends[i];
	return NULL;
}

/* Returns the UDP rule that gets the datagrams to <addr> after the reload; or NULL. */
static const struct lb_rule_config *
cuts_find_udp(const struct forecast *all, const struct fate *fate, const struct lb_addr *addr)
{
	if (fate->is && lb_config_serves_address(fate->is, addr))
		return fate->is;
	for (size_t i = 0; i < all->k->is.count; i++)
		if (all->k->is.all[i].udp &&
		    lb_config_serves_address(all->k->is.all[i].config, addr))
			return all->k->is.all[i].config;
	return NULL;
}

static bool cuts_is_over(const struct forecast *all, uint64_t since_ns, uint64_t limit_ms)
{
	return limit_ms && (int64_t)(all->now_ns - since_ns) / 1000000 >= (int64_t)limit_ms;
}

/* Returns why the reload cuts <f>; CAUSES: it does not. */
static enum cause cuts_judge(const struct forecast *all, const struct lb_flow_ref *f)
{
	const struct fate *whole = &all->fates[lb_rule_whole(f->rule)->index];
	const struct fate *fate = &all->fates[f->rule->index];
	const struct lb_rule_config *is = fate->is;
	const struct lb_backend_config *backend;
	struct lb_flow_snapshot s;

	lb_flow_snapshot(f, &s);
	if (whole->acl && !lb_acl_allows(whole->acl, &s.client) &&
	    (whole->is || lb_config_serves_address(whole->was->merged_into->config, &s.listener)))
		return DENIED;
	if (s.udp)
		is = cuts_find_udp(all, fate, &s.listener);
	if (!is && lb_outline_ends(fate->was))
		return REMOVED;
	if (!is)
		return s.udp ? NO_ADDRESS : CAUSES;
	if (!f->opening && (cuts_is_over(all, s.accept_ns, is->timeouts.max_lifetime_ms) ||
			    cuts_is_over(all, s.last_ns, is->timeouts.idle_ms)))
		return TIMEOUT;
	backend = cuts_find_backend(is, f->backend);
	if (!backend)
		return s.udp ? NO_BACKEND : CAUSES;
	return backend->drain && is->timeouts.has_drain_ms &&
			       !(__atomic_load_n(&f->backend->out, __ATOMIC_RELAXED) &
				 LB_BACKEND_DRAINS)
		       ? DRAINED
		       : CAUSES;
}

static void cuts_visit(void *arg, const struct lb_flow_ref *f)
{
	const struct forecast *all = arg;
	struct fate *fate = f->rule ? &all->fates[f->rule->index] : NULL;
	enum cause cause = fate && fate->has_changed ? cuts_judge(all, f) : CAUSES;

	if (cause != CAUSES)
		__atomic_fetch_add(&fate->flows[cause], 1, __ATOMIC_RELAXED);
}

/* --- before and after the visit --------------------------------------------------------------- */

static bool cuts_has_deadline(const struct lb_rule_config *rule)
{
	for (size_t i = 0; i < rule->backends_count && rule->timeouts.has_drain_ms; i++)
		if (rule->backends[i].drain)
			return true;
	return false;
}

/* Whether the keys of <is> may cut flows that began under <was>. */
static bool cuts_threatens(const struct lb_rule_config *was, const struct lb_rule_config *is)
{
	return was->timeouts.idle_ms != is->timeouts.idle_ms ||
	       was->timeouts.max_lifetime_ms != is->timeouts.max_lifetime_ms ||
	       ((lb_config_is_udp(is) || cuts_has_deadline(is)) &&
		!lb_difference_is_same_rule(was, is));
}

/* Fills in the fate of <was>, after that of its rule if it is a route. Returns 0 or -ENOMEM. */
static int cuts_prepare(struct forecast *all, const struct lb_service *s,
			const struct lb_outline *was)
{
	struct fate *fate = &all->fates[was->index];
	const struct lb_acl *in_force = was->same ? s->rules[was->index].acl : NULL;
	const struct lb_outline *next = was->same ?: was->merged_into;
	int err = 0;

	fate->was = was;
	fate->is = was->same ? was->same->config : NULL;
	if (next && !was->of && next->config->acl_cut_existing &&
	    !(was->same && lb_acl_share_is_same(was->config, next->config)))
		err = lb_acl_share_get(&fate->acl, next->config);
	if (fate->acl && in_force && lb_acl_equal(fate->acl, in_force))
		lb_acl_share_put(&fate->acl);
	fate->has_changed = all->fates[(was->of ?: was)->index].acl ||
			    (fate->is ? cuts_threatens(was->config, fate->is)
				      : was->udp || lb_outline_ends(was));
	return err;
}

static uint64_t cuts_in_ms(const struct lb_service *s, const struct fate *fate, enum cause cause)
{
	if (cause == REMOVED)
		return lb_rule_drain_left_ms(s, &s->rules[fate->was->index]);
	return cause < REMOVED ? 0 : (fate->is ?: fate->was->config)->timeouts.drain_ms;
}

/* Tells of one kind of cut, and returns it for the reply. NULL: out of memory. */
static json_t *cuts_tell(const struct fate *fate, enum cause cause, uint64_t in_ms,
			 struct lb_audience to)
{
	const char *rule = fate->is ? fate->is->name : fate->was->name;
	char when[48] = "now", text[LB_LOG_LAST_MAX];

	if (in_ms)
		(void)snprintf(when, sizeof(when), "in %.1f s", (double)in_ms / 1000);
	(void)snprintf(text, sizeof(text), "rule %s: cuts %s %s, because %s", rule,
		       LB_COUNTED(fate->flows[cause], "connection"), when, causes[cause].text);
	if (to.out)
		fprintf(to.out, "%s\n", text);
	if (to.log)
		lb_info("reload: %s", text);
	return json_pack("{s:s,s:s,s:I,s:I}", "rule", rule, "cause", causes[cause].word, "flows",
			 (json_int_t)fate->flows[cause], "in_ms", (json_int_t)in_ms);
}

/* Whether the reload does something to the rule of <fate> that makes a reader fear cuts. */
static bool cuts_is_feared(const struct fate *fate)
{
	const struct lb_outline *was = fate->was;

	return was->same ? was->retired || lb_outline_is_renamed(was) : !was->retired;
}

static int cuts_tell_all(const struct forecast *all, const struct lb_service *s,
			 struct lb_audience to, json_t *facts)
{
	json_auto_t *list = json_array();
	bool feared = false;
	uint64_t sum = 0;
	int err = 0;

	for (const struct fate *fate = all->fates; fate < all->fates + all->count; fate++) {
		feared = feared || (fate->was && cuts_is_feared(fate));
		for (enum cause c = 0; c < CAUSES; c++) {
			sum += fate->flows[c];
			if (fate->flows[c])
				err |= json_array_append_new(
					list, cuts_tell(fate, c, cuts_in_ms(s, fate, c), to));
		}
	}
	if (feared && !sum && to.out)
		fputs("cuts no connection\n", to.out);
	err |= json_object_set(facts, "cuts", list);
	err |= json_object_set_new(facts, "cut_flows", json_integer((json_int_t)sum));
	return err ? -ENOMEM : 0;
}

static void cuts_fini(struct forecast *all)
{
	for (size_t i = 0; all->fates && i < all->count; i++)
		lb_acl_share_put(&all->fates[i].acl);
	free(all->fates);
}

int lb_cuts_foretell(struct lb_service *s, const struct lb_kinship *k, struct lb_audience to,
		     json_t *facts)
{
	LB_AUTO(cuts_fini)
	struct forecast all = {k, calloc(s->rules_count + 1, sizeof(struct fate)), s->rules_count,
			       lb_clock_ns()};
	int err = all.fates ? 0 : -ENOMEM;
	bool any = false;

	for (size_t i = 0; i < k->was.count && !err; i++) {
		err = cuts_prepare(&all, s, &k->was.all[i]);
		any = any || all.fates[k->was.all[i].index].has_changed;
	}
	if (!err && any)
		lb_flows_visit(&s->limits.stores,
			       (struct lb_flow_visitor){.visit = cuts_visit, .arg = &all});
	return err ?: cuts_tell_all(&all, s, to, facts);
}
