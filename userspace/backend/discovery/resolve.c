/* SPDX-License-Identifier: MIT */
/*
 * See resolve.h. Each lookup has a c-ares channel of its own. So the channel has just read its
 * files, and everything that the lookup holds is freed with it. The targets of SRV records get a
 * second channel without search domains, because they are complete names. A final dot would not do:
 * c-ares 1.18 searches in spite of it.
 *
 * A lookup must never return the unspecified address (0.0.0.0 or ::). DNS filters answer with
 * 0.0.0.0, and a connection to that address reaches our own listeners.
 */
#include "backend/discovery/resolve.h"

/* The c-ares of Debian 12 lacks the successors of ares_search() and ares_parse_srv_reply(). */
#define CARES_NO_DEPRECATED
#include <ares.h>
#include <arpa/nameser.h>
#include <errno.h>
#include <resolv.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <sys/param.h>

#include "backend/discovery/srv.h"
#include "base/cleanup.h"
#include "config/portless.h"

/*
 * A name server is asked twice. The first wait is timeout_ms / TRIES_LENGTH and the second one is
 * twice as long, so both fit into `timeout_ms`.
 */
#define TRIES        2
#define TRIES_LENGTH 4
/*
 * Size of the largest answer over UDP that a server may send (EDNS, RFC 6891), which is the most
 * that c-ares reads. Consul leaves out records that do not fit, without telling.
 */
#define UDP_BYTES 4096

#ifndef ARES_OPT_QUERY_CACHE
#define ARES_OPT_QUERY_CACHE (1 << 21)
#endif

/* Sizes in a DNS message (RFC 1035). */
#define HEADER_BYTES   12
#define QUESTION_BYTES 4  /* after the name */
#define RECORD_BYTES   10 /* after the name, before the data */

#define NAME_BYTES     512
#define CLUSTER_DOMAIN "cluster.local"
#define SVC            "svc."

/* A socket of a c-ares channel. */
struct wire {
	struct lb_list node;
	struct lb_resolve *resolve;
	struct lb_watch watch;
	struct lb_task release;
};

/* The lookup of a host: an SRV record's target, or the name itself. */
struct target {
	struct lb_resolve *resolve;
	struct lb_srv_record *record;
	int family;  /* that is being asked for */
	bool asking; /* ares_getaddrinfo() has not returned: an answer now is from /etc/hosts */
	bool found;  /* an answer had an address */
	int nothing; /* status code of c-ares, if an answer says that there is no address */
	int failure; /* status code of c-ares; 0: all questions were answered */
};

struct lb_resolve {
	struct lb_resolve_ask ask;
	/* ask.config.server points here: a reload may free the configuration meanwhile. */
	struct lb_addr servers[LB_RESOLVE_SERVERS_MAX];
	char service[NAME_BYTES]; /* the DNS name of a Kubernetes service; "": another name */
	ares_channel channel;     /* NULL: the second one could not be made */
	struct lb_list wires;
	struct lb_timer retry;    /* when c-ares must check its own timeouts */
	struct lb_timer deadline; /* of the whole lookup */
	struct lb_task step;      /* what follows when c-ares has returned */
	bool late;
	bool unusable;    /* the answer has an address that cannot be used */
	int status;       /* status code of c-ares; 0: success */
	uint32_t pending; /* parts of the lookup that have not ended */
	bool srv;         /* the name is that of SRV records */
	struct ares_srv_reply *reply;
	struct lb_srv_record *records; /* those of <reply> that name a server, or the name itself */
	struct target *targets;        /* by index of <records> */
	uint32_t records_count;
	bool has_none; /* the service has no server: that is an answer, not a failure */
	uint32_t ttl_s;
};

int lb_resolve_init(void)
{
	return ares_library_init(ARES_LIB_INIT_ALL) ? -ENOMEM : 0;
}

/* --- sockets ---------------------------------------------------------------------------------- */

static void resolve_wire_release(struct lb_task *t)
{
	free(lb_container_of(t, struct wire, release));
}

static void resolve_wire_close(struct wire *w)
{
	struct lb_loop *loop = w->resolve->ask.loop;

	lb_watch_remove(loop, &w->watch);
	lb_list_remove(&w->node);
	/* Events of this event-loop iteration may still refer to <w>. */
	lb_loop_defer(loop, &w->release, resolve_wire_release);
}

static void resolve_arm_retry(struct lb_resolve *r)
{
	struct timeval max = {.tv_sec = 3600}, left;
	const struct timeval *tv = ares_timeout(r->channel, &max, &left);

	lb_timer_start(r->ask.loop, &r->retry,
		       (uint64_t)tv->tv_sec * 1000 + (uint64_t)tv->tv_usec / 1000 + 1);
}

static void resolve_on_wire(struct lb_watch *watch, uint32_t events)
{
	struct lb_resolve *r = lb_container_of(watch, struct wire, watch)->resolve;
	const uint32_t in = EPOLLIN | EPOLLHUP | EPOLLERR;
	int fd = watch->fd;

	ares_process_fd(r->channel, events & in ? fd : ARES_SOCKET_BAD,
			events & EPOLLOUT ? fd : ARES_SOCKET_BAD);
	resolve_arm_retry(r);
}

static void resolve_on_retry(struct lb_timer *t)
{
	struct lb_resolve *r = lb_container_of(t, struct lb_resolve, retry);

	ares_process_fd(r->channel, ARES_SOCKET_BAD, ARES_SOCKET_BAD);
	resolve_arm_retry(r);
}

static struct wire *resolve_find_wire(struct lb_resolve *r, int fd)
{
	lb_list_for_each (node, &r->wires) {
		struct wire *w = lb_container_of(node, struct wire, node);

		if (w->watch.fd == fd)
			return w;
	}
	return NULL;
}

/* If the socket cannot be watched, its answer is never read, and the deadline ends the lookup. */
static void resolve_wire_open(struct lb_resolve *r, int fd, uint32_t events)
{
	LB_AUTO_FREE struct wire *w = calloc(1, sizeof(*w));

	if (!w)
		return;
	w->resolve = r;
	w->watch.fd = -1;
	if (lb_watch_add(r->ask.loop, &w->watch, fd, events, resolve_on_wire))
		return;
	lb_list_append(&r->wires, &w->node);
	(void)LB_TAKE_PTR(w);
}

/*
 * c-ares calls this when it waits for other events on <fd>. No events: it is about to close <fd>.
 */
static void resolve_on_socket_state(void *arg, ares_socket_t fd, int readable, int writable)
{
	struct lb_resolve *r = arg;
	uint32_t events = (readable ? EPOLLIN : 0u) | (writable ? EPOLLOUT : 0u);
	struct wire *w = resolve_find_wire(r, fd);

	if (!w && events)
		resolve_wire_open(r, fd, events);
	else if (w && events)
		(void)lb_watch_modify(r->ask.loop, &w->watch, events);
	else if (w)
		resolve_wire_close(w);
}

/* --- the answer ------------------------------------------------------------------------------- */

static bool resolve_is_nothing(int status)
{
	return status == ARES_ENOTFOUND || status == ARES_ENODATA;
}

static bool resolve_is_usable(const struct lb_addr *a)
{
	return (a->sa.sa_family == AF_INET || a->sa.sa_family == AF_INET6) && !lb_addr_is_any(a);
}

/* The shortest TTL counts for the whole answer. */
static void resolve_note_ttl(struct lb_resolve *r, int ttl_s)
{
	if (ttl_s > 0 && (!r->ttl_s || (uint32_t)ttl_s < r->ttl_s))
		r->ttl_s = (uint32_t)ttl_s;
}

/* Appends the address of <node> to the *count of <addrs>, unless it is there or cannot be used. */
static void resolve_keep(struct lb_resolve *r, const struct ares_addrinfo_node *node,
			 struct lb_addr addrs[LB_RESOLVE_MAX], uint32_t *count)
{
	struct lb_addr addr = {0};

	if (node->ai_addrlen > sizeof(addr))
		return;
	memcpy(&addr, node->ai_addr, node->ai_addrlen);
	if (!resolve_is_usable(&addr)) {
		r->unusable = true;
		return;
	}
	resolve_note_ttl(r, node->ai_ttl);
	for (uint32_t i = 0; i < *count; i++)
		if (lb_addr_equal(&addrs[i], &addr))
			return;
	if (*count < LB_RESOLVE_MAX)
		addrs[(*count)++] = addr;
}

/* Takes the addresses of <host>, and frees it. */
static void resolve_keep_host(struct lb_resolve *r, struct ares_addrinfo *host,
			      struct lb_addr addrs[LB_RESOLVE_MAX], uint32_t *count)
{
	if (!host)
		return;
	for (const struct ares_addrinfo_node *n = host->nodes; n; n = n->ai_next)
		resolve_keep(r, n, addrs, count);
	/* An alias may change before the addresses that it leads to. */
	for (const struct ares_addrinfo_cname *c = host->cnames; c; c = c->next)
		resolve_note_ttl(r, c->ttl);
	ares_freeaddrinfo(host);
}

/* Makes an array of all that was found, which the caller frees. Returns its length or -ENOMEM. */
static int resolve_collect(const struct lb_resolve *r, struct lb_resolved **ret)
{
	return lb_srv_rank(r->records, r->records_count,
			   r->srv ? r->ask.config.addresses : LB_RESOLVE_ADDRESSES_ALL, ret);
}

/*
 * Names the targets whose lookups have failed in <text>. Returns the status code of the first; 0:
 * there is none.
 */
static int resolve_name_failed(const struct lb_resolve *r, char *text, size_t size)
{
	const struct target *first = NULL;
	uint32_t others = 0;
	char more[32] = "";

	for (uint32_t i = 0; i < r->records_count; i++) {
		const struct target *t = &r->targets[i];

		if (t->failure && !first)
			first = t;
		else if (t->failure && strcasecmp(t->record->target, first->record->target) != 0)
			others++;
	}
	if (!first)
		return 0;
	if (others)
		snprintf(more, sizeof(more), " and %u more", others);
	if (!r->srv)
		snprintf(text, size, "one address family");
	else
		snprintf(text, size, "the target %s%s%s", first->record->target,
			 first->record->addrs ? "" : " (no address yet)", more);
	return first->failure;
}

/*
 * Reports the answer after c-ares has returned, because a channel must not be freed from within its
 * own callback.
 */
static void resolve_on_finish(struct lb_task *t)
{
	struct lb_resolve *r = lb_container_of(t, struct lb_resolve, step);
	const struct lb_resolve_ask ask = r->ask;
	LB_AUTO_FREE struct lb_resolved *found = NULL;
	int count = resolve_collect(r, &found), status = count < 0 ? ARES_ENOMEM : r->status;
	struct lb_resolve_answer answer = {.found = found, .ttl_s = r->ttl_s};
	char late[64], part[NAME_BYTES];
	int failure = resolve_name_failed(r, part, sizeof(part));

	snprintf(late, sizeof(late), "no answer in %llu ms",
		 (unsigned long long)ask.config.timeout_ms);
	if (r->late)
		answer.cause = late;
	else if (status || failure)
		answer.cause = ares_strerror(status ? status : failure);
	else if (!count && !r->srv && !r->service[0] && r->targets->nothing)
		answer.cause = ares_strerror(r->targets->nothing);
	else if (!count && (r->unusable || !(r->service[0] || r->has_none)))
		answer.cause = "the answer has no usable address";
	answer.unanswered = r->late || failure || (status && !resolve_is_nothing(status));
	if (failure && !status && (r->srv ? count > 0 : r->targets->found))
		answer.part = part;
	if (!answer.cause || answer.part) {
		answer.count = (uint32_t)count;
		/* Without memory, the addresses of an earlier lookup stay. */
		if (ask.memory)
			(void)lb_srv_remember(ask.memory, r->records, r->records_count);
	}
	ask.done(ask.arg, &answer);
	lb_resolve_cancel(&r);
}

/* Ends a part of the lookup. With the last part, the lookup ends. */
static void resolve_end_part(struct lb_resolve *r)
{
	if (--r->pending)
		return;
	lb_timer_stop(r->ask.loop, &r->deadline);
	lb_loop_again(r->ask.loop, &r->step, resolve_on_finish);
}

static void resolve_on_deadline(struct lb_timer *t)
{
	struct lb_resolve *r = lb_container_of(t, struct lb_resolve, deadline);

	r->late = true;
	ares_cancel(r->channel);
}

/* --- hosts ------------------------------------------------------------------------------------ */

static int resolve_family_of(const struct lb_resolve_config *config)
{
	if (config->family == LB_RESOLVE_FAMILY_ANY)
		return AF_UNSPEC;
	return config->family == LB_RESOLVE_FAMILY_IPV4 ? AF_INET : AF_INET6;
}

static void resolve_on_target(void *arg, int status, int timeouts, struct ares_addrinfo *result);

static void resolve_ask_target(struct target *t, int family)
{
	const struct ares_addrinfo_hints hints = {.ai_family = family, .ai_socktype = SOCK_STREAM};
	struct lb_resolve *r = t->resolve;

	r->pending++;
	t->family = family;
	t->asking = true;
	ares_getaddrinfo(r->channel, t->record->target, NULL, &hints, resolve_on_target, t);
	t->asking = false;
}

static const struct lb_srv_record *resolve_last_of(const struct target *t)
{
	struct lb_srv_memory *const *memory = t->resolve->ask.memory;

	return memory ? lb_srv_recall(*memory, t->record->target) : NULL;
}

static bool resolve_has_family(const struct lb_srv_record *record, int family)
{
	for (uint32_t i = 0; record && i < record->addrs_count; i++)
		if (record->addrs[i].sa.sa_family == family)
			return true;
	return false;
}

/* Whether the target lacks addresses of <family> that it had before, or seems to have none. */
static bool resolve_misses(const struct target *t, int family)
{
	return !resolve_has_family(t->record, family) &&
	       ((t->nothing && !t->record->addrs) ||
		resolve_has_family(resolve_last_of(t), family));
}

/*
 * Asks for each missing family alone, one after the other. In a lookup for both, c-ares does not
 * report that the question for one of them has failed.
 */
static void resolve_confirm_missing(struct target *t)
{
	if (t->resolve->ask.config.family != LB_RESOLVE_FAMILY_ANY)
		return;
	if (t->family == AF_UNSPEC && resolve_misses(t, AF_INET))
		resolve_ask_target(t, AF_INET);
	else if (t->family != AF_INET6 && resolve_misses(t, AF_INET6))
		resolve_ask_target(t, AF_INET6);
}

static void resolve_keep_target(struct target *t, struct ares_addrinfo *host)
{
	struct lb_addr addrs[LB_RESOLVE_MAX];
	uint32_t count = 0;

	resolve_keep_host(t->resolve, host, addrs, &count);
	t->found = t->found || count;
	if (lb_srv_add_addresses(t->record, addrs, count))
		t->resolve->status = ARES_ENOMEM;
}

/* Gives the target its last addresses of <family>, unless it has new ones. */
static void resolve_recall(struct target *t, int family)
{
	const struct lb_srv_record *last = resolve_last_of(t);

	if (!last || resolve_has_family(t->record, family))
		return;
	for (uint32_t i = 0; i < last->addrs_count; i++)
		if (last->addrs[i].sa.sa_family == family &&
		    lb_srv_add_addresses(t->record, &last->addrs[i], 1))
			t->resolve->status = ARES_ENOMEM;
}

/* Ends the lookup of the target. <host> is NULL or a part of an answer, and is freed. */
static void resolve_fail_target(struct target *t, int status, struct ares_addrinfo *host)
{
	if (host)
		ares_freeaddrinfo(host);
	t->failure = status;
	resolve_recall(t, AF_INET);
	resolve_recall(t, AF_INET6);
}

static void resolve_on_target(void *arg, int status, int timeouts, struct ares_addrinfo *result)
{
	struct target *t = arg;
	struct lb_resolve *r = t->resolve;

	if (status == ARES_EDESTRUCTION)
		return;
	if (r->late || (status && !resolve_is_nothing(status))) {
		resolve_fail_target(t, r->late ? ARES_ECANCELLED : status, result);
	} else {
		resolve_keep_target(t, result);
		t->nothing = t->nothing ?: status;
		if (!t->asking)
			resolve_confirm_missing(t);
	}
	resolve_end_part(r);
}

/* Looks up the addresses of the name itself. Returns 0 or -ENOMEM. */
static int resolve_start_host(struct lb_resolve *r, const char *host)
{
	r->records = calloc(1, sizeof(*r->records));
	r->targets = calloc(1, sizeof(*r->targets));
	if (!r->records || !r->targets)
		return -ENOMEM;
	r->records_count = 1;
	*r->records = (struct lb_srv_record){.target = host, .port = r->ask.port};
	*r->targets = (struct target){.resolve = r, .record = r->records};
	resolve_ask_target(r->targets, resolve_family_of(&r->ask.config));
	return 0;
}

/* --- SRV records ------------------------------------------------------------------------------ */

static int resolve_open(struct lb_resolve *r, bool complete);

/* Returns the length of the name at <at> in the message, or -1. */
static long resolve_skip_name(const unsigned char *at, const unsigned char *message, int size)
{
	char *name = NULL;
	long length = 0;

	if (at >= message + size || ares_expand_name(at, message, size, &name, &length))
		return -1;
	ares_free_string(name);
	return length;
}

/* Notes the TTLs of all records in the answer, which c-ares does not report with SRV records. */
static void resolve_note_ttls(struct lb_resolve *r, const unsigned char *message, int size)
{
	const unsigned char *at = message + HEADER_BYTES, *end = message + size;
	unsigned int questions, answers;

	if (size < HEADER_BYTES)
		return;
	questions = message[4] * 256u + message[5];
	answers = message[6] * 256u + message[7];
	for (unsigned int i = 0; i < questions + answers; i++) {
		bool is_record = i >= questions;
		long name = resolve_skip_name(at, message, size);
		long fixed = is_record ? RECORD_BYTES : QUESTION_BYTES;

		if (name < 0 || end - at < name + fixed)
			return;
		at += name + fixed;
		if (!is_record)
			continue;
		/* It ends with the TTL (4 bytes) and the length of the data (2 bytes). */
		resolve_note_ttl(r, (at[-6] & 0x7f) << 24 | at[-5] << 16 | at[-4] << 8 | at[-3]);
		if (end - at < at[-2] * 256 + at[-1])
			return;
		at += at[-2] * 256 + at[-1];
	}
}

/* The target "." says that the service is not available. */
static bool resolve_is_root(const char *target)
{
	return !target[0] || !strcmp(target, ".");
}

/* Fills r->records with the best records of r->reply. Returns a status code of c-ares. */
static int resolve_list_records(struct lb_resolve *r)
{
	uint32_t count = 0;

	r->has_none = true;
	for (const struct ares_srv_reply *s = r->reply; s; s = s->next) {
		r->has_none = r->has_none && resolve_is_root(s->host);
		count++;
	}
	r->records = calloc(count, sizeof(*r->records));
	r->targets = calloc(count, sizeof(*r->targets));
	if (!r->records || !r->targets)
		return ARES_ENOMEM;
	count = 0;
	for (const struct ares_srv_reply *s = r->reply; s; s = s->next)
		if (s->port && !resolve_is_root(s->host))
			r->records[count++] = (struct lb_srv_record){.target = s->host,
								     .priority = s->priority,
								     .weight = s->weight,
								     .port = s->port};
	lb_srv_sort(r->records, count);
	r->records_count = MIN(count, LB_RESOLVE_MAX);
	return ARES_SUCCESS;
}

/* Looks up the targets of r->records, by the second channel. */
static void resolve_ask_targets(struct lb_task *step)
{
	struct lb_resolve *r = lb_container_of(step, struct lb_resolve, step);

	lb_timer_stop(r->ask.loop, &r->retry);
	ares_destroy(LB_TAKE_PTR(r->channel));
	r->status = r->late ? ARES_ECANCELLED : resolve_open(r, true);
	for (uint32_t i = 0; i < r->records_count && !r->status; i++) {
		r->targets[i] = (struct target){.resolve = r, .record = &r->records[i]};
		resolve_ask_target(&r->targets[i], resolve_family_of(&r->ask.config));
	}
	if (r->channel)
		resolve_arm_retry(r);
	resolve_end_part(r);
}

static void resolve_on_records(void *arg, int status, int timeouts, unsigned char *message,
			       int size)
{
	struct lb_resolve *r = arg;

	if (status == ARES_EDESTRUCTION)
		return;
	r->status = status ? status : ares_parse_srv_reply(message, size, &r->reply);
	if (r->service[0] && resolve_is_nothing(r->status))
		r->status = ARES_SUCCESS;
	if (!r->status && r->reply) {
		resolve_note_ttls(r, message, size);
		r->status = resolve_list_records(r);
	}
	if (r->records_count)
		lb_loop_again(r->ask.loop, &r->step, resolve_ask_targets);
	else
		resolve_end_part(r);
}

/* --- Kubernetes services ---------------------------------------------------------------------- */

static bool resolve_is_svc(const char *domain)
{
	return domain && !strncmp(domain, SVC, strlen(SVC));
}

/*
 * Returns the cluster's domain in a pod's <search> list, or NULL. The list begins with
 * NAMESPACE.svc.DOMAIN and svc.DOMAIN, and the namespace may be called "svc" too.
 */
static const char *resolve_domain_in(char *const *search)
{
	if (resolve_is_svc(search[0]) && resolve_is_svc(search[1]) &&
	    !strcmp(search[0] + strlen(SVC), search[1]))
		search++;
	for (; *search; search++)
		if (resolve_is_svc(*search))
			return *search + strlen(SVC);
	return NULL;
}

/*
 * Writes the domain of the cluster. The C library reads the search list, because c-ares does not
 * tell it from version 1.22 on.
 */
static void resolve_find_domain(const struct lb_resolve_config *config, char *domain, size_t size)
{
	struct __res_state system = {0};
	const char *found;

	snprintf(domain, size, "%s",
		 config->cluster_domain ? config->cluster_domain : CLUSTER_DOMAIN);
	if (config->cluster_domain || config->server_count || res_ninit(&system))
		return;
	found = resolve_domain_in(system.dnsrch);
	if (found)
		snprintf(domain, size, "%s", found);
	res_nclose(&system);
}

/*
 * Writes the DNS name of the service: NAME.NAMESPACE.svc.DOMAIN, before it _PORT._tcp or
 * _PORT._udp if the port has a name.
 */
static void resolve_name_service(struct lb_resolve *r)
{
	const char *space = r->ask.host, *slash = strchr(space, '/'), *port = strchr(slash, ':');
	int name_len = port ? (int)(port - slash - 1) : (int)strlen(slash + 1);
	const char *protocol = r->ask.config.udp ? "._udp." : "._tcp.";
	char domain[NAME_BYTES / 2];

	resolve_find_domain(&r->ask.config, domain, sizeof(domain));
	snprintf(r->service, sizeof(r->service), "%s%s%s%.*s.%.*s.svc.%s", port ? "_" : "",
		 port ? port + 1 : "", port ? protocol : "", name_len, slash + 1,
		 (int)(slash - space), space, domain);
}

/* --- starting and cancelling ------------------------------------------------------------------ */

static int resolve_error_of(int status)
{
	return status == ARES_ENOMEM ? -ENOMEM : -EIO;
}

/* Makes the channel ask the servers of <config>. Returns a status code of c-ares. */
static int resolve_set_servers(struct lb_resolve *r, const struct lb_resolve_config *config)
{
	char list[LB_RESOLVE_SERVERS_MAX * (LB_ADDR_STR_MAX + 1)] = "";
	size_t used = 0;

	for (size_t i = 0; i < config->server_count && i < LB_RESOLVE_SERVERS_MAX; i++) {
		char text[LB_ADDR_STR_MAX];

		used += (size_t)snprintf(list + used, sizeof(list) - used, "%s%s", i ? "," : "",
					 lb_addr_format(&config->server[i], text));
	}
	return ares_set_servers_ports_csv(r->channel, list);
}

/*
 * Calls ares_init_options(), and turns off the cache that c-ares has by default from version 1.31
 * on. A cached answer comes at once, and would pass for one from /etc/hosts.
 *
 * The library may be newer than its header was. It then reads qcache_max_ttl from the zeros after
 * the options. An old library ignores the bit.
 */
static int resolve_init_uncached(ares_channel *ret, const struct ares_options *options, int mask)
{
	struct {
		struct ares_options options;
		char newer_options[64];
	} all = {.options = *options};

	return ares_init_options(ret, &all.options, mask | ARES_OPT_QUERY_CACHE);
}

/*
 * Makes the channel. With `server`, a lookup does not depend on the files of this host: it skips
 * /etc/hosts and adds no search domain. Names that are <complete> get none either. Returns a status
 * code of c-ares.
 */
static int resolve_open(struct lb_resolve *r, bool complete)
{
	const struct lb_resolve_config *config = &r->ask.config;
	char only_dns[] = "b";
	struct ares_options options = {
		.timeout = (int)(config->timeout_ms / TRIES_LENGTH),
		.tries = TRIES,
		.sock_state_cb = resolve_on_socket_state,
		.sock_state_cb_data = r,
		.ednspsz = UDP_BYTES,
		.lookups = only_dns,
	};
	int mask = ARES_OPT_TIMEOUTMS | ARES_OPT_TRIES | ARES_OPT_SOCK_STATE_CB;
	int status;

	/* Some old servers do not answer questions with EDNS. So other lookups do without. */
	if (config->server_count || r->srv) {
		options.flags |= ARES_FLAG_EDNS;
		mask |= ARES_OPT_FLAGS | ARES_OPT_EDNSPSZ;
	}
	if (config->server_count)
		mask |= ARES_OPT_LOOKUPS;
	/* Old versions of c-ares heed the empty list, and new ones the flag. */
	if (config->server_count || complete) {
		options.flags |= ARES_FLAG_NOSEARCH;
		mask |= ARES_OPT_FLAGS | ARES_OPT_DOMAINS | ARES_OPT_NDOTS;
	}
	status = resolve_init_uncached(&r->channel, &options, mask);
	if (status || !config->server_count)
		return status;
	status = resolve_set_servers(r, config);
	if (status)
		ares_destroy(LB_TAKE_PTR(r->channel));
	return status;
}

int lb_resolve_start(struct lb_resolve **ret, const struct lb_resolve_ask *ask)
{
	struct lb_resolve *r = calloc(1, sizeof(*r));
	const char *host;
	int status;

	if (!r)
		return -ENOMEM;
	r->ask = *ask;
	r->srv = lb_config_is_srv(ask->host, ask->port);
	r->ask.config.server = r->servers;
	for (size_t i = 0; i < ask->config.server_count && i < LB_RESOLVE_SERVERS_MAX; i++)
		r->servers[i] = ask->config.server[i];
	lb_list_init(&r->wires);
	lb_timer_init(&r->retry, resolve_on_retry);
	lb_timer_init(&r->deadline, resolve_on_deadline);
	if (lb_config_is_service(ask->host))
		resolve_name_service(r);
	status = resolve_open(r, r->service[0]);
	if (status) {
		free(r);
		return resolve_error_of(status);
	}
	lb_timer_start(ask->loop, &r->deadline, ask->config.timeout_ms);
	host = r->service[0] ? r->service : ask->host;
	if (r->srv) {
		r->pending++;
		ares_search(r->channel, host, ns_c_in, ns_t_srv, resolve_on_records, r);
	} else if (resolve_start_host(r, host)) {
		lb_resolve_cancel(&r);
		return -ENOMEM;
	}
	resolve_arm_retry(r);
	*ret = r;
	return 0;
}

void lb_resolve_cancel(struct lb_resolve **pr)
{
	struct lb_resolve *r = *pr;
	struct lb_loop *loop;

	if (!r)
		return;
	*pr = NULL;
	loop = r->ask.loop;
	lb_timer_stop(loop, &r->retry);
	lb_timer_stop(loop, &r->deadline);
	/* Closes the channel's sockets, and calls resolve_on_socket_state() for them. */
	if (r->channel)
		ares_destroy(r->channel);
	lb_loop_again_cancel(loop, &r->step);
	while (!lb_list_empty(&r->wires))
		resolve_wire_close(lb_container_of(r->wires.next, struct wire, node));
	for (uint32_t i = 0; i < r->records_count; i++)
		free(r->records[i].addrs);
	free(r->records);
	free(r->targets);
	if (r->reply)
		ares_free_data(r->reply);
	free(r);
}
