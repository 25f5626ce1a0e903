/* SPDX-License-Identifier: MIT */
/*
 * See annotations.h. A value only ever becomes one string, and the daemon's own parser judges it.
 * No key in the table may name a file, an address, or anything that rules share.
 */
#include "tools/lb-kube/annotations.h"

#include <sys/param.h>

#include "config/load.h"
#include "config/units.h"

#define VALUE_MAX 255
#define CHECK_MS  5000u
/* That of kube-proxy's conntrack entries. The daemon's own default would surprise its users. */
#define IDLE "24h"

enum {
	TCP = 1 << 0,
	UDP = 1 << 1,
	DETAIL = 1 << 2, /* it needs a block that an earlier annotation has made */
	TIME = 1 << 3,
	BOUNDED = 1 << 4, /* a time from 1s to 1h, because all Services would pay for others */
	VITAL = 1 << 5,   /* to ignore it would endanger the backends */
};

static const struct annotation {
	const char *name, *block, *key;
	unsigned int flags;

} annotations[] = {
	{"proxy-protocol", NULL, "proxy_protocol", TCP | VITAL},
	{"udp-proxy-protocol", NULL, "proxy_protocol", UDP | VITAL},
	{"balance", NULL, "balance", TCP | UDP},
	{"retries", NULL, "retries", TCP | UDP},
	{"check", "health_check", "protocol", TCP},
	{"udp-check", "health_check", "protocol", UDP},
	{"check-path", "health_check", "path", TCP | DETAIL},
	{"check-host", "health_check", "host", TCP | DETAIL},
	{"check-port", "health_check", "port", TCP | DETAIL},
	{"check-interval", "health_check", "interval_ms", TCP | UDP | DETAIL | TIME | BOUNDED},
	{"check-timeout", "health_check", "timeout_ms", TCP | UDP | DETAIL | TIME},
	{"check-rise", "health_check", "rise", TCP | UDP | DETAIL},
	{"check-fall", "health_check", "fall", TCP | UDP | DETAIL},
	{"max-connections", NULL, "max_connections", TCP | UDP},
	{"backend-connection-limit", NULL, "backend_connection_limit", TCP | UDP},
	{"client-connection-limit", NULL, "client_connection_limit", TCP | UDP},
	{"rate-limit", "rate_limit", "connections_per_second", TCP | UDP},
	{"rate-burst", "rate_limit", "burst", TCP | UDP | DETAIL},
	{"queue", "queue", "max", TCP},
	{"queue-timeout", "queue", "timeout_ms", TCP | DETAIL | TIME},
	{"connect-timeout", "timeouts", "connect_ms", TCP | TIME},
	{"idle-timeout", "timeouts", "idle_ms", TCP | TIME},
	{"udp-answers", "udp", "answers", UDP},
	{"udp-idle-timeout", "timeouts", "idle_ms", UDP | TIME | BOUNDED},
};

static bool annotations_refuse(struct lb_kube_service *s, const struct annotation *a,
			       const char *why)
{
	lb_kube_complain(
		s, LB_KUBE_STEP_SPEC, "InvalidAnnotation", LB_KUBE_PREFIX "%s %s: %s", a->name,
		a->flags & VITAL ? "is wrong, so its ports are closed" : "is ignored", why);
	return false;
}

static bool annotations_check_text(struct lb_kube_service *s, const struct annotation *a,
				   const char *value)
{
	uint64_t ms;

	for (size_t i = 0; value[i]; i++)
		if (value[i] < ' ' || value[i] > '~' || i == VALUE_MAX)
			return annotations_refuse(
				s, a, "expected up to 255 printable characters of ASCII");
	if (!(a->flags & TIME))
		return true;
	if ((!lb_units_parse_number(value, &ms) && ms) || lb_units_parse_ms(value, &ms))
		return annotations_refuse(s, a, "expected a time with its unit, such as 30s");
	if (a->flags & BOUNDED && (ms < 1000 || ms > 3600 * 1000))
		return annotations_refuse(s, a, "expected at least 1s and at most 1h");
	return true;
}

/* A warning counts too, because the daemon would repeat it at every reload. */
static bool annotations_check_rule(struct lb_kube_service *s, const struct annotation *a,
				   json_t *settings)
{
	json_t *rule = json_pack("{s:s,s:s,s:[s]}", "name", "service", "listen", "192.0.2.1:80",
				 "backends", "192.0.2.2:80");
	json_auto_t *file = json_pack("{s:[o]}", "rules", rule);
	LB_AUTO(lb_config_notices_fini) struct lb_config_notices notices = {0};
	LB_AUTO(lb_config_free) struct lb_config *config = NULL;
	LB_AUTO_FREE char *text = NULL;
	bool hashes;

	json_object_update(rule, settings);
	text = lb_kube_must(json_dumps(file, 0));
	(void)lb_config_parse(&config, text, strlen(text), &notices);
	if (notices.count)
		return annotations_refuse(s, a, notices.items[0].text);
	config = lb_kube_must(config);
	hashes = config->rules[0].balance == LB_BALANCE_SOURCE_HASH;
	if (hashes && s->ports_count > LB_KUBE_HASHED_PORTS_MAX)
		return annotations_refuse(s, a, "source_hash works for up to 32 ports");
	s->hashes |= hashes;
	s->sends_header |= config->rules[0].proxy_protocol != 0;
	return true;
}

static bool annotations_apply(struct lb_kube_service *s, const struct annotation *a,
			      const char *value, json_t **settings)
{
	json_auto_t *with = json_deep_copy(*settings);
	uint64_t ms;

	json_object_set_new(a->block ? lb_kube_child(with, a->block) : with, a->key,
			    json_string(value));
	/* The daemon warns of a long interval with its default timeout. */
	if (!strcmp(a->key, "interval_ms") && !lb_units_parse_ms(value, &ms))
		json_object_set_new(json_object_get(with, a->block), "timeout_ms",
				    json_integer(MIN(ms, CHECK_MS)));
	if (!annotations_check_text(s, a, value) || !annotations_check_rule(s, a, with))
		return false;
	lb_kube_replace(settings, LB_TAKE_PTR(with));
	return true;
}

static bool annotations_applies(const struct annotation *a, bool udp, const json_t *settings)
{
	return a->flags & (udp ? UDP : TCP) &&
	       (!(a->flags & DETAIL) || json_object_get(settings, a->block));
}

json_t *lb_kube_annotations_read(struct lb_kube_service *s, bool udp)
{
	const json_t *given = json_object_get(s->object, "annotations");
	json_auto_t *settings =
		udp ? json_pack("{s:s}", "protocol", "udp")
		    : json_pack("{s:s,s:{s:s}}", "protocol", "tcp", "timeouts", "idle_ms", IDLE);

	for (size_t i = 0; i < LB_ARRAY_SIZE(annotations); i++) {
		const struct annotation *a = &annotations[i];
		const char *value = json_string_value(json_object_get(given, a->name));

		if (value && annotations_applies(a, udp, settings) &&
		    !annotations_apply(s, a, value, &settings) && a->flags & VITAL)
			return NULL;
	}
	/* By default, a high `rise` or `fall` would divide the interval by up to 100. */
	if (lb_kube_at(settings, "health_check.rise") || lb_kube_at(settings, "health_check.fall"))
		json_object_set_new(json_object_get(settings, "health_check"), "fast_interval_ms",
				    json_string("1s"));
	return LB_TAKE_PTR(settings);
}

static const char *annotations_why_unused(const struct lb_kube_service *s, const bool has[2],
					  const char *name)
{
	for (size_t i = 0; i < LB_ARRAY_SIZE(annotations); i++) {
		const struct annotation *a = &annotations[i];

		if (strcmp(a->name, name))
			continue;
		for (int udp = 0; udp < 2; udp++)
			if (has[udp] && annotations_applies(a, udp, s->settings[udp]))
				return NULL;
		return a->flags & DETAIL
			       ? "no port has the check, rate limit or queue that it belongs to"
			       : "no port has the protocol that it is for";
	}
	if (!strcmp(name, LB_KUBE_ADDRESSES) || !strcmp(name, LB_KUBE_SHARING_KEY))
		return NULL;
	return "it is unknown";
}

/* MetalLB itself writes ip-allocated-from-pool, so that is no wish of the author. */
static void annotations_check_metallb(struct lb_kube_service *s)
{
	const json_t *value;
	const char *name;

	json_object_foreach (json_object_get(s->object, "metallb"), name, value) {
		const char *end = strchr(name, '/') + 1;

		if (strcmp(end, LB_KUBE_METALLB_ADDRESSES) &&
		    strcmp(end, LB_KUBE_METALLB_SHARING_KEY) &&
		    strcmp(end, "ip-allocated-from-pool"))
			lb_kube_complain(
				s, LB_KUBE_STEP_SPEC, "InvalidAnnotation", "%s is ignored: %s",
				name,
				strcmp(end, "address-pool")
					? "layer4-lb has nothing like it"
					: "there is one pool; ask for an address of it instead");
	}
}

void lb_kube_annotations_check_names(struct lb_kube_service *s, const bool has[2])
{
	const json_t *value;
	const char *name;

	json_object_foreach (json_object_get(s->object, "annotations"), name, value) {
		const char *why = annotations_why_unused(s, has, name);

		if (why)
			annotations_refuse(s, &(struct annotation){name}, why);
	}
	annotations_check_metallb(s);
}
