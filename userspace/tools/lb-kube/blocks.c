/* SPDX-License-Identifier: MIT */
/* See blocks.h. */
#include "tools/lb-kube/blocks.h"

#include "base/clock.h"
#include "base/log.h"
#include "host/fence.h"
#include "host/listening.h"
#include "tools/lb-kube/output.h"

/* A program that only restarts gets its port back. */
#define BUSY_MS    10000u
#define REFUSED_MS 30000u
#define PUT_OFF_MS 2000u
/* A refusal names one rule. After this many of one Service, it counts for all its new rules. */
#define REFUSALS_MAX 3u
/* The default range of the daemon's own UDP ports, which give way to a listener. */
#define OWN_UDP_MIN 10240
#define OWN_UDP_MAX 29999

struct search {
	struct lb_kube_blocks *blocks;
	bool udp;
	json_t *busy; /* a set of addresses with their ports */
};

static void blocks_add(struct lb_kube_service *s, const struct lb_kube_rule *r, const char *reason,
		       const char *why, uint32_t ms)
{
	json_object_set_new(s->blocked, r->name,
			    json_pack("{s:s,s:o,s:I}", "reason", reason, "why",
				      json_string_nocheck(why), "until",
				      (json_int_t)lb_clock_ms() + ms));
}

static void blocks_add_busy(struct lb_kube_service *s, const struct lb_kube_rule *r)
{
	blocks_add(s, r, "PortBusy", "the port is in use", BUSY_MS);
}

static bool blocks_is_served(const struct lb_kube_blocks *b, const struct lb_kube_rule *r)
{
	return !b->served[r->udp] || json_object_get(b->served[r->udp], LB_KUBE_ADDR(&r->listen));
}

/* --- sockets ---------------------------------------------------------------------------------- */

/* No Service listens on all addresses, and none may take the clients of a rule that does. */
static void blocks_on_socket(void *arg, const struct lb_addr *addr, uid_t uid)
{
	const uint16_t port = lb_addr_port(addr);
	const struct search *s = arg;

	if ((uid != s->blocks->daemon && uid != geteuid()) ||
	    (lb_addr_is_any(addr) && (!s->udp || port < OWN_UDP_MIN || port > OWN_UDP_MAX)))
		json_object_set(s->busy, LB_KUBE_ADDR(addr), json_true());
	else if (!lb_addr_is_any(addr))
		json_object_set(s->blocks->served[s->udp], LB_KUBE_ADDR(addr), json_true());
}

static bool blocks_is_busy(const json_t *busy, const struct lb_addr *addr)
{
	struct lb_addr any = {.in6.sin6_family = addr->sa.sa_family};

	lb_addr_set_port(&any, lb_addr_port(addr));
	return json_object_get(busy, LB_KUBE_ADDR(addr)) ||
	       json_object_get(busy, LB_KUBE_ADDR(&any));
}

/* An outgoing connection can have a TCP port too. A socket that does not listen takes no client. */
static void blocks_try_port(struct lb_kube_service *s, const struct lb_kube_rule *r, bool binds)
{
	LB_AUTO_CLOSE int fd = socket(r->listen.sa.sa_family, SOCK_STREAM | SOCK_CLOEXEC, 0);
	const int on = 1;
	bool listens;

	if (fd < 0 && errno == EAFNOSUPPORT)
		blocks_add(s, r, "Refused", strerror(errno), REFUSED_MS);
	if (fd < 0 || r->udp || !binds)
		return;
	(void)setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &on, sizeof(on));
	(void)setsockopt(fd, SOL_SOCKET, SO_REUSEPORT, &on, sizeof(on));
	if (!bind(fd, &r->listen.sa, lb_addr_len(&r->listen)) || errno != EADDRINUSE)
		return;
	/* A listener that has come since the scan is that of a starting daemon. */
	if (!lb_listening_find(&r->listen, &listens) && !listens)
		blocks_add_busy(s, r);
}

static void blocks_on_fenced_port(void *blocks, const struct lb_fence_port *p)
{
	const struct lb_kube_blocks *b = blocks;

	json_object_set(b->served[p->protocol == IPPROTO_UDP], LB_KUBE_ADDR(&p->addr), json_true());
}

/* With `listen_via`, a rule needs only that port. Its sockets do not show whose they are. */
static void blocks_check_listen_port(struct lb_kube_service *s, const struct lb_kube_rule *r,
				     const json_t *busy, uint16_t port)
{
	struct lb_addr any = {.in6.sin6_family = r->listen.sa.sa_family};
	char why[80];

	lb_addr_set_port(&any, port);
	if (!blocks_is_busy(busy, &any))
		return;
	snprintf(why, sizeof(why), "a program has the port %u; choose another --listen-port", port);
	blocks_add(s, r, "PortBusy", why, BUSY_MS);
}

void lb_kube_blocks_scan(struct lb_kube_blocks *b, bool absent)
{
	const struct lb_kube_options *o = b->store->options;

	for (int udp = 0; udp < 2; udp++) {
		json_auto_t *busy = json_object();
		int err;

		lb_kube_replace(&b->served[udp], json_object());
		err = lb_listening_each(udp ? IPPROTO_UDP : IPPROTO_TCP, blocks_on_socket,
					&(struct search){b, udp, busy});
		if (err) {
			lb_debug("cannot list the %s sockets: %s", lb_kube_protocol(udp),
				 strerror(-err));
			lb_kube_replace(&b->served[udp], NULL);
		}
		for (struct lb_kube_cursor at = {b->store}; !err && lb_kube_next_rule(&at);) {
			if (at.rule->udp != udp)
				continue;
			if (o->listen_port)
				blocks_check_listen_port(at.service, at.rule, busy, o->listen_port);
			else if (blocks_is_busy(busy, &at.rule->listen))
				blocks_add_busy(at.service, at.rule);
			if (absent && !blocks_is_served(b, at.rule))
				blocks_try_port(at.service, at.rule, !o->listen_port);
		}
	}
	if (o->listen_port && b->served[0] && b->served[1])
		(void)lb_fence_each_port(o->fence, blocks_on_fenced_port, b);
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

static bool blocks_is_contested(const char *error)
{
	return strstr(error, strerror(EADDRINUSE)) || strstr(error, " is taken by ");
}

static void blocks_add_new(const struct lb_kube_blocks *b, struct lb_kube_service *s,
			   const char *why, uint32_t ms)
{
	for (size_t i = 0; i < s->rules_count; i++)
		if (!blocks_is_served(b, &s->rules[i]) &&
		    !json_object_get(s->blocked, s->rules[i].name))
			blocks_add(s, &s->rules[i], "Refused", why, ms);
}

/* The place in the file and the rule's index are left out of the Event, because they change. */
static void blocks_add_refused(const struct lb_kube_blocks *b, const struct lb_kube_cursor *at,
			       const char *error)
{
	const char *key = strstr(error, "].");

	if (blocks_is_contested(error)) {
		blocks_add_busy(at->service, at->rule);
		return;
	}
	blocks_add(at->service, at->rule, "Refused", key ? key + 2 : error, REFUSED_MS);
	if (json_object_size(at->service->blocked) >= REFUSALS_MAX)
		blocks_add_new(b, at->service, key ? key + 2 : error, REFUSED_MS);
}

/* If an address is contested, its listener may be that of the other claimant. */
static bool blocks_works(const struct lb_kube_blocks *b, const struct lb_kube_rule *r,
			 const char *error, const char *in_force)
{
	/* The backends are the last key. A change of them explains only an error in them. */
	const char *end = strstr(error, "].backends") ? NULL : strstr(r->text, "\"backends\":");

	if (!in_force)
		return blocks_is_served(b, r) && !blocks_is_contested(error);
	return memmem(in_force, strlen(in_force), r->text,
		      end ? (size_t)(end - r->text) + strlen("\"backends") : strlen(r->text));
}

static bool blocks_blame_one(const struct lb_kube_blocks *b, const char *error,
			     const char *in_force)
{
	const size_t line = blocks_line_of(b->store->options, error);
	size_t number = LB_KUBE_OUTPUT_FIRST_LINE;

	for (struct lb_kube_cursor at = {b->store}; lb_kube_next_written(&at); number++) {
		if (line ? line != number : !blocks_names(error, at.rule))
			continue;
		if (blocks_works(b, at.rule, error, in_force))
			return false;
		blocks_add_refused(b, &at, error);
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

bool lb_kube_blocks_blame(struct lb_kube_blocks *b, const char *refusal, const char *in_force)
{
	LB_AUTO_FREE char *text = lb_kube_format("%s", refusal);
	bool found = false;

	lb_kube_blocks_scan(b, false);
	for (char *rest = text, *line; (line = strsep(&rest, "\n"));)
		if (line == text || blocks_is_error(line))
			found |= blocks_blame_one(b, line, in_force);
	return found;
}

void lb_kube_blocks_put_off_new(struct lb_kube_blocks *b)
{
	for (size_t i = 0; i < b->store->count; i++)
		blocks_add_new(b, b->store->services[i],
			       "new rules wait, because the daemon has refused many", PUT_OFF_MS);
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

void lb_kube_blocks_expire(struct lb_kube_blocks *b)
{
	for (size_t i = 0; i < b->store->count; i++)
		blocks_expire(b->store->services[i], lb_clock_ms());
}

bool lb_kube_blocks_apply(struct lb_kube_blocks *b)
{
	const struct lb_kube_store *store = b->store;
	bool any = false;

	for (size_t i = 0; i < store->count; i++)
		json_object_clear(store->services[i]->problems[LB_KUBE_STEP_HOST]);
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

void lb_kube_blocks_free(struct lb_kube_blocks *b)
{
	json_decref(b->served[0]);
	json_decref(b->served[1]);
}
