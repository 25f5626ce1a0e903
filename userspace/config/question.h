/* SPDX-License-Identifier: MIT */
/* The parts of config.h that say what a health check sends and looks for. */
#ifndef LB_CONFIG_QUESTION_H
#define LB_CONFIG_QUESTION_H

#include <stdbool.h>
#include <stddef.h>
#include <string.h>
#include <strings.h>

/* Longest password of a health check, in bytes. */
#define LB_CHECK_PASSWORD_MAX 512u
/* Stands for the password in what a check sends. */
#define LB_CHECK_PASSWORD_MARK "{password}"
#define LB_CHECK_STEPS_MAX     32u
/* Most bytes that steps send without waiting for an answer in between. */
#define LB_CHECK_TURN_MAX 2048u

/* Any bytes, also NUL. */
struct lb_text {
	char *data; /* NULL: not given */
	size_t size;
};

/* What a server that replicates must be to pass. */
enum lb_check_role {
	LB_CHECK_ROLE_ANY = 0,
	LB_CHECK_ROLE_PRIMARY,
	LB_CHECK_ROLE_REPLICA,
};

/* Longest name in a DNS question as text, with a dot at its end (RFC 1035). */
#define LB_DNS_NAME_MAX 254u

/* The response codes of DNS that have a word in lb.yaml. */
enum lb_dns_rcode {
	LB_DNS_NOERROR = 0,
	LB_DNS_FORMERR,
	LB_DNS_SERVFAIL,
	LB_DNS_NXDOMAIN,
	LB_DNS_NOTIMP,
	LB_DNS_REFUSED,
};

/* What a check looks for anywhere in an answer. All that is given must hold. */
struct lb_check_search {
	struct lb_text contains;
	struct lb_text lacks;
	struct lb_text pattern;
	struct lb_pattern *compiled; /* of <pattern> */
};

/* One step of a dialogue: it sends first, and expects then. */
struct lb_check_step {
	struct lb_text send, send_hex;     /* at most one of both is given */
	struct lb_text expect, expect_hex; /* the same */
	struct lb_check_search search;
};

static inline bool lb_check_search_is_given(const struct lb_check_search *search)
{
	return search->contains.data || search->lacks.data || search->pattern.data;
}

/* Whether the step waits for certain bytes. */
static inline bool lb_check_step_awaits(const struct lb_check_step *step)
{
	return step->expect.data || step->expect_hex.data || step->search.contains.data ||
	       step->search.pattern.data;
}

/* Whether <header>, an item of `headers`, has the name <name>. */
static inline bool lb_check_header_is(const char *header, const char *name)
{
	return !strncasecmp(header, name, strlen(name)) && header[strlen(name)] == ':';
}

#endif
