/* SPDX-License-Identifier: MIT */
/*
 * Reads the JSON objects of the API, in which any field may be missing. A <path> is a list of keys
 * with dots, such as "metadata.name". Objects of jansson also serve lb-kube as maps and sets.
 */
#ifndef LB_TOOLS_KUBE_OBJECT_H
#define LB_TOOLS_KUBE_OBJECT_H

#include <jansson.h>
#include <string.h>

#include "base/addr.h"
#include "tools/lb-kube/memory.h"

/* The beginning of our annotations and labels. */
#define LB_KUBE_PREFIX "layer4-lb/"

/* Parses what the API has sent, and changes <text> for that. NULL: it is no JSON. */
json_t *lb_kube_parse(char *text, size_t len);

json_t *lb_kube_at(const json_t *object, const char *path);
/* "" if there is no string. */
const char *lb_kube_text(const json_t *object, const char *path);
/* 0 if there is no port. */
uint16_t lb_kube_port(const json_t *object, const char *path);

static inline bool lb_kube_is(const json_t *object, const char *path, const char *text)
{
	return !strcmp(lb_kube_text(object, path), text);
}

/* Releases *slot, and gives it the reference to <value>. */
static inline void lb_kube_replace(json_t **slot, json_t *value)
{
	json_decref(*slot);
	*slot = value;
}

/* Returns the object at <key>, which is added if it is missing. */
json_t *lb_kube_child(json_t *object, const char *key);
/* Returns a new array with the words of <list>, which has commas or blanks between them. */
json_t *lb_kube_words(const char *list);

/* A loop over the items of an array, which may be NULL. */
#define lb_kube_each(item, array) \
	for (size_t item##_at = 0; ((item) = json_array_get(array, item##_at)); item##_at++)

/* Arrays by address family have IPv4 first. */
#define LB_KUBE_FAMILIES 2

static inline int lb_kube_family(const struct lb_addr *addr)
{
	return addr->sa.sa_family == AF_INET6;
}

/* Parses an IP address of either family. The result has no family if <text> is none. */
struct lb_addr lb_kube_ip(const char *text);
/* Parses up to one address of each family into <ret>, which is all zero. False: <list> is wrong. */
bool lb_kube_ips(const char *list, struct lb_addr ret[LB_KUBE_FAMILIES]);
/* False for what is unspecified, loopback, link-local, multicast, broadcast or IPv4 in IPv6. */
bool lb_kube_is_routable(const struct lb_addr *addr);

/* An address as text, without and with its port. The text lasts until the end of the block. */
#define LB_KUBE_HOST(addr) lb_addr_format_host(addr, (char[LB_ADDR_STR_MAX]){0})
#define LB_KUBE_ADDR(addr) lb_addr_format(addr, (char[LB_ADDR_STR_MAX]){0})

#endif
