/* SPDX-License-Identifier: MIT */
/* See config/listen_names.h. */
#include "config/listen_names.h"

#include <ctype.h>
#include <errno.h>
#include <netdb.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <time.h>

#include "base/addr.h"
#include "config/schema/schema.h"

#define NAME_BYTES_MAX 253
#define DIGITS         "0123456789"
/* Time for all look-ups of a load. A reload must end well before the watchdog of systemd does. */
#define LOOK_UP_SECONDS 10
#define TOO_LATE        "no answer within 10 s"

#ifdef LB_FUZZING
#define LOOK_UP_FLAGS AI_NUMERICHOST /* a fuzzer's names must not reach a name server */
#else
#define LOOK_UP_FLAGS 0
#endif

struct name {
	char text[NAME_BYTES_MAX + 1];
	struct lb_addr addresses[LB_LISTEN_NAME_ADDRESSES_MAX];
	size_t count;
};

struct lb_listen_names {
	struct name all[LB_LISTEN_NAMES_MAX];
	size_t count;
};

/* A look-up in a thread of its own, because getaddrinfo(3) has no time limit. */
struct look_up {
	struct name name;
	const char *problem;
	unsigned int holders; /* atomic: that thread, and the one that waits for it */
};

struct replacer {
	struct lb_listen_names **names;
	const struct lb_listen_names *known;
	bool may_ask;
	struct lb_yaml *doc;
	struct lb_config_notices *notices;
	char key[48];             /* of the list that is being read */
	struct timespec deadline; /* of the look-ups, by CLOCK_REALTIME; zero before the first */
};

static const char *names_skip_scheme(const char *text)
{
	return lb_schema_scheme_of(text) ? text + strlen("tcp://") : text;
}

bool lb_config_is_listen_name(const char *text)
{
	const char *host = names_skip_scheme(text), *end = host, *label = host;

	for (; isalnum((unsigned char)*end) || (*end && strchr("._-", *end)); end++)
		if (*end == '.' && end[1] != ':')
			label = end + 1;
	/* A name that ends in a number is a mistyped IPv4 address (RFC 1123, 2.1). */
	return *end == ':' && end - host <= NAME_BYTES_MAX &&
	       !strchr(".:", label[strspn(label, DIGITS)]) &&
	       strncasecmp(host, "localhost:", strlen("localhost:")) != 0 &&
	       isdigit((unsigned char)end[1]) && !end[1 + strspn(end + 1, DIGITS "-")];
}

static const struct name *names_find(const struct lb_listen_names *names, const char *text)
{
	for (size_t i = 0; names && i < names->count; i++)
		if (!strcasecmp(names->all[i].text, text))
			return &names->all[i];
	return NULL;
}

/* False: <name> has too many addresses. /etc/hosts may list one twice. */
static bool names_add_address(struct name *name, const struct addrinfo *info)
{
	struct lb_addr addr = {0};

	memcpy(&addr, info->ai_addr,
	       info->ai_addrlen < sizeof(addr) ? info->ai_addrlen : sizeof(addr));
	/* Some hosts give their own name a link-local address, which needs an interface. */
	if (info->ai_family == AF_INET6 && IN6_IS_ADDR_LINKLOCAL(&addr.in6.sin6_addr))
		return true;
	for (size_t i = 0; i < name->count; i++)
		if (lb_addr_equal(&name->addresses[i], &addr))
			return true;
	if (name->count == LB_LISTEN_NAME_ADDRESSES_MAX)
		return false;
	name->addresses[name->count++] = addr;
	return true;
}

/* Fills in the addresses of <name>. Returns what is wrong, or NULL. */
static const char *names_look_up(struct name *name)
{
	const struct addrinfo hints = {.ai_flags = LOOK_UP_FLAGS, .ai_socktype = SOCK_STREAM};
	struct addrinfo *found = NULL;
	int err = getaddrinfo(name->text, NULL, &hints, &found);
	bool fit = true;

	if (err)
		return gai_strerror(err);
	for (const struct addrinfo *info = found; info && fit; info = info->ai_next)
		fit = names_add_address(name, info);
	freeaddrinfo(found);
	if (!fit)
		return "it has too many addresses";
	return name->count ? NULL : "it has only link-local addresses";
}

static void names_put_look_up(struct look_up *l)
{
	if (!__atomic_sub_fetch(&l->holders, 1, __ATOMIC_ACQ_REL))
		free(l);
}

static void *names_run_look_up(void *arg)
{
	struct look_up *l = arg;

	l->problem = names_look_up(&l->name);
	names_put_look_up(l);
	return NULL;
}

/* Like names_look_up(), but gives up at the deadline of the load. */
static const char *names_look_up_in_time(struct replacer *r, struct name *name)
{
	struct look_up *l = malloc(sizeof(*l));
	const char *problem = TOO_LATE;
	pthread_t thread;

	if (l)
		*l = (struct look_up){.name = *name, .holders = 2};
	if (!l || pthread_create(&thread, NULL, names_run_look_up, l)) {
		free(l);
		return "out of memory or threads";
	}
	if (!r->deadline.tv_sec) {
		clock_gettime(CLOCK_REALTIME, &r->deadline);
		r->deadline.tv_sec += LOOK_UP_SECONDS;
	}
	if (pthread_timedjoin_np(thread, NULL, &r->deadline)) {
		pthread_detach(thread);
	} else {
		*name = l->name;
		problem = l->problem;
	}
	names_put_look_up(l);
	return problem;
}

/* Finds the addresses of the name in <entry>. The first failure ends a load: it may take long. */
static int names_get(struct replacer *r, const struct lb_yaml_node *entry, struct name *ret)
{
	const char *host = names_skip_scheme(entry->text), *problem = NULL;
	const struct name *known;

	if (!*r->names)
		*r->names = calloc(1, sizeof(**r->names));
	if (!*r->names)
		return -ENOMEM;
	*ret = (struct name){0};
	memcpy(ret->text, host, strcspn(host, ":"));
	known = names_find(*r->names, ret->text);
	if (known) {
		*ret = *known;
		return 0;
	}
	known = names_find(r->known, ret->text);
	if ((*r->names)->count == LB_LISTEN_NAMES_MAX)
		problem = "the configuration has too many names";
	else if (known)
		*ret = *known;
	else
		problem = r->may_ask ? names_look_up_in_time(r, ret) : "names work only in a file";
	if (problem) {
		lb_config_notices_add(r->notices, LB_CONFIG_ERROR, entry->line, entry->column,
				      r->key, "cannot look up the host name %s: %s", ret->text,
				      problem);
		return -EINVAL;
	}
	(*r->names)->all[(*r->names)->count++] = *ret;
	return 0;
}

/* Adds <entry> to <list>, once for each address of its name. */
static int names_expand(struct replacer *r, struct lb_yaml_node *list,
			const struct lb_yaml_node *entry)
{
	const char *host = names_skip_scheme(entry->text);
	struct name name;
	int err = names_get(r, entry, &name);

	for (size_t i = 0; !err && i < name.count; i++) {
		struct lb_yaml_node *node = lb_yaml_new(r->doc, LB_YAML_SCALAR, entry);
		bool ipv6 = name.addresses[i].sa.sa_family == AF_INET6;
		char address[LB_ADDR_STR_MAX], *text;

		if (!node ||
		    asprintf(&text, ipv6 ? "%.*s[%s]%s" : "%.*s%s%s", (int)(host - entry->text),
			     entry->text, lb_addr_format_host(&name.addresses[i], address),
			     strchr(host, ':')) < 0)
			return -ENOMEM;
		node->text = text;
		err = lb_yaml_add(list, NULL, node);
	}
	return err;
}

static bool names_is_in(const struct lb_yaml_node *entry)
{
	return entry->kind == LB_YAML_SCALAR && lb_config_is_listen_name(entry->text);
}

/* Gives the *value of `listen` a new list if it has a name. Aliases may share the old one. */
static int names_replace_list(struct replacer *r, struct lb_yaml_node **value)
{
	const bool one = (*value)->kind != LB_YAML_SEQUENCE;
	struct lb_yaml_node **entries = one ? value : (*value)->items, *list;
	const size_t count = one ? 1 : (*value)->count;
	bool any = false;
	int err = 0;

	for (size_t i = 0; i < count; i++)
		any |= names_is_in(entries[i]);
	if (!any)
		return 0;
	list = lb_yaml_new(r->doc, LB_YAML_SEQUENCE, *value);
	if (!list)
		return -ENOMEM;
	for (size_t i = 0; i < count && !err; i++)
		err = names_is_in(entries[i]) ? names_expand(r, list, entries[i])
					      : lb_yaml_add(list, NULL, entries[i]);
	*value = list;
	return err;
}

static int names_replace_in(struct replacer *r, const char *top_key)
{
	const struct lb_yaml_node *owners = lb_yaml_get(r->doc->root, top_key), *owner;
	int err = 0;

	for (size_t i = 0; !err && (owner = lb_yaml_at(owners, i)); i++)
		for (size_t k = 0; owner->kind == LB_YAML_MAPPING && k < owner->count && !err;
		     k++) {
			if (strcmp(owner->keys[k]->text, "listen") != 0)
				continue;
			(void)snprintf(r->key, sizeof(r->key), "%s[%zu].listen", top_key, i);
			err = names_replace_list(r, &owner->items[k]);
		}
	return err;
}

int lb_config_listen_names_replace(struct lb_listen_names **ret, struct lb_yaml *doc,
				   const struct lb_listen_names *known, bool may_ask,
				   struct lb_config_notices *notices)
{
	struct replacer r = {ret, known, may_ask, doc, notices};

	return names_replace_in(&r, "rules") ?: names_replace_in(&r, "health_ports");
}
