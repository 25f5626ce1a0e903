/* SPDX-License-Identifier: MIT */
/* See blocks.h. */
#include "tools/lb-kube/blocks.h"

#include "base/clock.h"
#include "base/log.h"
#include "host/listening.h"
#include "tools/lb-kube/output.h"

/* A program that only restarts gets its port back. */
#define BUSY_MS 10000u
/* The default range of the daemon's own UDP ports, which give way to a listener. */
#define OWN_UDP_MIN 10240
#define OWN_UDP_MAX 29999

struct search {
	uid_t daemon;
	bool udp;
	json_t *busy; /* a set of addresses with their ports */
};

static void blocks_add(struct lb_kube_service *s, const struct lb_kube_rule *r, const char *reason,
		       const char *why)
{
	json_object_set_new(s->blocked, r->name,
			    json_pack("{s:s,s:o,s:I}", "reason", reason, "why",
				      json_string_nocheck(why), "until",
				      (json_int_t)lb_clock_ms() + BUSY_MS));
}

static void blocks_add_busy(struct lb_kube_service *s, const struct lb_kube_rule *r)
{
	blocks_add(s, r, "PortBusy", "the port is in use");
}

/* --- sockets ---------------------------------------------------------------------------------- */

/* No Service listens on all addresses, and none may take the clients of a rule that does. */
static void blocks_on_socket(void *arg, const struct lb_addr *addr, uid_t uid)
{
	const uint16_t port = lb_addr_port(addr);
	const struct search *s = arg;

	if ((uid != s->daemon && uid != geteuid()) ||
	    (lb_addr_is_any(addr) && (!s->udp || port < OWN_UDP_MIN || port > OWN_UDP_MAX)))
		json_object_set(s->busy, LB_KUBE_ADDR(addr), json_true());
}

static bool blocks_is_busy(const json_t *busy, const struct lb_addr *addr)
{
	struct lb_addr any = {.in6.sin6_family = addr->sa.sa_family};

	lb_addr_set_port(&any, lb_addr_port(addr));
	return json_object_get(busy, LB_KUBE_ADDR(addr)) ||
	       json_object_get(busy, LB_KUBE_ADDR(&any));
}

void lb_kube_blocks_find_busy(const struct lb_kube_store *store, uid_t daemon)
{
	for (int udp = 0; udp < 2; udp++) {
		json_auto_t *busy = json_object();
		int err = lb_listening_each(udp ? IPPROTO_UDP : IPPROTO_TCP, blocks_on_socket,
					    &(struct search){daemon, udp, busy});

		if (err)
			lb_debug("cannot list the %s sockets: %s", lb_kube_protocol(udp),
				 strerror(-err));
		for (struct lb_kube_cursor at = {store}; lb_kube_next_rule(&at);)
			if (at.rule->udp == udp && blocks_is_busy(busy, &at.rule->listen))
				blocks_add_busy(at.service, at.rule);
	}
}

/* --- refusals --------------------------------------------------------------------------------- */

/* The number in "FILE:LINE:" if <error> is about the output, and otherwise 0. */
static size_t blocks_line_of(const struct lb_kube_options *o, const char *error)
{
	const char *file = basename(o->output), *at = strstr(error, file);

	if (!at || at[strlen(file)] != ':' || (at > error && at[-1] != '/' && at[-1] != ' '))
		return 0;
	return strtoul(at + strlen(file) + 1, NULL, 10);
}

static bool blocks_names(const char *error, const struct lb_kube_rule *r)
{
	const char *at = strstr(error, r->name);

	return at && at > error && strchr(" \"", at[-1]) && strchr(":;,)\" ", at[strlen(r->name)]);
}

/* The place in the file and the rule's index are left out of the Event, because they change. */
static bool blocks_blame_one(const struct lb_kube_store *store, const char *error,
			     const char *in_force)
{
	const size_t line = blocks_line_of(store->options, error);
	size_t number = LB_KUBE_OUTPUT_FIRST_LINE;
	const char *key = strstr(error, "].");

	for (struct lb_kube_cursor at = {store}; lb_kube_next_written(&at); number++) {
		if (line ? line != number : !blocks_names(error, at.rule))
			continue;
		if (strstr(in_force, at.rule->text))
			return false;
		if (strstr(error, strerror(EADDRINUSE)) || strstr(error, " is taken by "))
			blocks_add_busy(at.service, at.rule);
		else
			blocks_add(at.service, at.rule, "Refused", key ? key + 2 : error);
		return true;
	}
	return false;
}

/* After its first line, a refusal also lists warnings and what would have changed. */
static bool blocks_is_error(const char *line)
{
	int end = 0;

	(void)sscanf(line, "%*[^: ]:%*u:%*u: %n", &end);
	return end && strncmp(line + end, "warning: ", strlen("warning: "));
}

bool lb_kube_blocks_blame(const struct lb_kube_store *store, const char *refusal,
			  const char *in_force)
{
	LB_AUTO_FREE char *text = lb_kube_format("%s", refusal);
	bool found = false;

	for (char *rest = text, *line; (line = strsep(&rest, "\n"));)
		if (line == text || blocks_is_error(line))
			found |= blocks_blame_one(store, line, in_force);
	return found;
}

/* --- the result ------------------------------------------------------------------------------- */

static void blocks_expire(struct lb_kube_service *s, json_int_t now_ms)
{
	const json_t *block;
	const char *name;
	void *next;

	json_object_foreach_safe (s->blocked, next, name, block)
		if (json_integer_value(json_object_get(block, "until")) <= now_ms)
			json_object_del(s->blocked, name);
}

bool lb_kube_blocks_apply(const struct lb_kube_store *store)
{
	const uint64_t now_ms = lb_clock_ms();
	bool any = false;

	for (size_t i = 0; i < store->count; i++) {
		blocks_expire(store->services[i], now_ms);
		json_object_clear(store->services[i]->problems[LB_KUBE_STEP_HOST]);
	}
	for (struct lb_kube_cursor at = {store}; lb_kube_next_rule(&at);) {
		const json_t *block = json_object_get(at.service->blocked, at.rule->name);

		at.rule->left_out = block;
		any |= at.rule->left_out;
		if (block)
			lb_kube_complain(
				at.service, LB_KUBE_STEP_HOST, lb_kube_text(block, "reason"),
				"%s does not serve %s/%s: %s", lb_kube_host_name(store->options),
				LB_KUBE_ADDR(&at.rule->listen), lb_kube_protocol(at.rule->udp),
				lb_kube_text(block, "why"));
	}
	return any;
}
