/* SPDX-License-Identifier: MIT */
/* See object.h. No object that the API accepts may make a whole list unreadable. */
#include "tools/lb-kube/object.h"

#define MANAGED "\"managedFields\":["
#define NUL     "\\u0000"
#define BETWEEN ", \t\r\n"

static bool object_begins(const char *at, const char *end, const char *text)
{
	return (size_t)(end - at) >= strlen(text) && !memcmp(at, text, strlen(text));
}

/* Returns the closing quote of the string at <at>, or <end>. A NUL in it becomes U+FFFD. */
static char *object_pass_string(char *at, const char *end)
{
	for (at++; at < end && *at != '"'; at++) {
		if (*at != '\\' || at + 1 == end)
			continue;
		if (object_begins(at, end, NUL)) {
			memset(at + 2, 'f', 3);
			at[5] = 'd';
		}
		at++;
	}
	return at;
}

/* Returns the bracket that ends the array whose contents begin at <at>, or <end>. */
static char *object_pass_array(char *at, const char *end)
{
	for (size_t depth = 1; at < end; at += at < end) {
		if (*at == '"')
			at = object_pass_string(at, end);
		else if (*at == '[')
			depth++;
		else if (*at == ']' && !--depth)
			break;
	}
	return at;
}

/* An author can nest managedFields deeper than jansson allows, so that list is emptied. */
json_t *lb_kube_parse(char *text, size_t len)
{
	const char *end = text + len;

	for (char *at = text; at < end; at += at < end) {
		if (*at != '"')
			continue;
		if (object_begins(at, end, MANAGED)) {
			char *contents = at + strlen(MANAGED);

			at = object_pass_array(contents, end);
			memset(contents, ' ', at - contents);
		} else {
			at = object_pass_string(at, end);
		}
	}
	return json_loadb(text, len, 0, NULL);
}

json_t *lb_kube_at(const json_t *object, const char *path)
{
	for (const char *dot; (dot = strchr(path, '.')); path = dot + 1) {
		char key[64];

		snprintf(key, sizeof(key), "%.*s", (int)(dot - path), path);
		object = json_object_get(object, key);
	}
	return json_object_get(object, path);
}

const char *lb_kube_text(const json_t *object, const char *path)
{
	return json_string_value(lb_kube_at(object, path)) ?: "";
}

uint16_t lb_kube_port(const json_t *object, const char *path)
{
	json_int_t port = json_integer_value(lb_kube_at(object, path));

	return port > 0 && port <= UINT16_MAX ? port : 0;
}

json_t *lb_kube_child(json_t *object, const char *key)
{
	if (!json_object_get(object, key))
		json_object_set_new(object, key, json_object());
	return json_object_get(object, key);
}

json_t *lb_kube_words(const char *list)
{
	json_t *words = json_array();

	while (*(list += strspn(list, BETWEEN))) {
		size_t len = strcspn(list, BETWEEN);

		json_array_append_new(words, json_stringn_nocheck(list, len));
		list += len;
	}
	return words;
}

struct lb_addr lb_kube_ip(const char *text)
{
	struct lb_addr addr = {.in6 = {0}};

	if (text)
		(void)lb_addr_parse_host(strchr(text, ':') ? AF_INET6 : AF_INET, text, &addr);
	return addr;
}

bool lb_kube_ips(const char *list, struct lb_addr ret[LB_KUBE_FAMILIES])
{
	json_auto_t *words = lb_kube_words(list);
	const json_t *word;

	lb_kube_each (word, words) {
		const struct lb_addr addr = lb_kube_ip(json_string_value(word));

		if (!lb_kube_is_routable(&addr) || ret[lb_kube_family(&addr)].sa.sa_family)
			return false;
		ret[lb_kube_family(&addr)] = addr;
	}
	return true;
}

bool lb_kube_is_routable(const struct lb_addr *addr)
{
	const struct in6_addr *v6 = &addr->in6.sin6_addr;
	const uint32_t v4 = ntohl(addr->in4.sin_addr.s_addr);

	if (lb_addr_is_any(addr) || lb_addr_is_loopback(addr))
		return false;
	if (addr->sa.sa_family == AF_INET)
		return v4 >> 24 && v4 >> 16 != (169 << 8 | 254) && !IN_MULTICAST(v4) &&
		       v4 != INADDR_BROADCAST;
	return addr->sa.sa_family == AF_INET6 && !IN6_IS_ADDR_LINKLOCAL(v6) &&
	       !IN6_IS_ADDR_MULTICAST(v6) && !IN6_IS_ADDR_V4MAPPED(v6) && !IN6_IS_ADDR_V4COMPAT(v6);
}
