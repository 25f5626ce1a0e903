/* SPDX-License-Identifier: MIT */
/*
 * Asks a DNS question (RFC 1035), as a datagram or with a length before it. The answer must repeat
 * the id and the question, and have an accepted response code. Its records do not matter, so a
 * truncated answer passes too.
 *
 * A resolver needs its uplink for the default question, but not for its own zones. If it fails that
 * question, it is only impaired. Some then send no answer at all, so a second question tells them
 * from dead ones: `id.server` (RFC 4892), which a server answers or refuses by itself. By datagram
 * it goes with the repetition. Over TCP it needs a connection of its own, because servers may
 * answer in order.
 *
 * a->number is the id, and a->stage is 1 after a datagram that answers the second question. Over
 * TCP, a->message collects the length and the beginning of the answer.
 */
#include <ctype.h>
#include <sys/param.h>
#include <sys/random.h>

#include "backend/check/answer.h"
#include "base/bytes.h"
#include "base/cleanup.h"

#define LENGTH_BYTES 2u
#define HEADER_BYTES 12u
/* The labels with their lengths, the root, the type and the class. */
#define QUESTION_MAX (LB_DNS_NAME_MAX + 2u + 4u)

/* In the third byte of the header. */
#define IS_ANSWER       0x80u
#define OPCODE          0x78u
#define WANTS_RECURSION 0x01u
/* In the fourth. */
#define RCODE 0x0fu

#define CLASS_IN 1u

/* The second question, after its id: the header, the name, the type TXT and the class CH. */
#define SECOND_QUESTION "\0\0\0\1\0\0\0\0\0\0\2id\6server\0\0\x10\0\3"
#define ONLY_SECOND     "no answer about the root zone"

static bool dns_is_default(const struct lb_health_check_config *config)
{
	return !config->dns_name && !config->expect_rcode_count;
}

static uint32_t dns_second_id(const struct lb_answer *a)
{
	return a->number ^ 0xffff;
}

static void dns_prepare_second(struct lb_answer *a)
{
	lb_be_put((uint8_t *)a->aside, dns_second_id(a), 2);
	memcpy(a->aside + 2, SECOND_QUESTION, sizeof(SECOND_QUESTION) - 1);
	a->aside_len = 2 + sizeof(SECOND_QUESTION) - 1;
}

static void dns_say_length(struct lb_answer *a, size_t size)
{
	const uint8_t length[LENGTH_BYTES] = {(uint8_t)(size >> 8), (uint8_t)size};

	if (!a->config->by_datagram)
		lb_answer_say(a, length, sizeof(length));
}

/* Writes the question of the check, and returns its size. The configuration has a sound name. */
static size_t dns_write_question(const struct lb_health_check_config *config,
				 uint8_t out[QUESTION_MAX])
{
	const uint8_t end[] = {0, 0, (uint8_t)config->dns_type, 0, CLASS_IN};
	const char *label = config->dns_name ? config->dns_name : "";
	size_t size = 0, len;

	while ((len = strcspn(label, "."))) {
		out[size++] = (uint8_t)len;
		memcpy(out + size, label, len);
		size += len;
		label += len + (label[len] == '.');
	}
	memcpy(out + size, end, sizeof(end));
	return size + sizeof(end);
}

static void dns_begin(struct lb_answer *a)
{
	uint8_t header[HEADER_BYTES] = {[2] = WANTS_RECURSION, [5] = 1}, question[QUESTION_MAX];
	size_t size = dns_write_question(a->config, question);

	/* This fails only before the kernel has a seed. Each check has another port as well. */
	if (getrandom(header, 2, GRND_NONBLOCK) < 0)
		header[0] = 1;
	a->number = (uint32_t)lb_be_get(header, 2);
	if (dns_is_default(a->config))
		dns_prepare_second(a);
	if (a->manner.aside) {
		dns_say_length(a, a->aside_len);
		lb_answer_say(a, a->aside, a->aside_len);
		return;
	}
	dns_say_length(a, sizeof(header) + size);
	lb_answer_say(a, header, sizeof(header));
	lb_answer_say(a, question, size);
}

/* A server may change the case of the name. Type and class have no letters in our questions. */
static bool dns_repeats_question(const struct lb_answer *a, const uint8_t *message, size_t n)
{
	uint8_t question[QUESTION_MAX];
	size_t size = dns_write_question(a->config, question);

	if (lb_be_get(message + 4, 2) != 1 || n < HEADER_BYTES + size)
		return false;
	for (size_t i = 0; i < size; i++)
		if (tolower(message[HEADER_BYTES + i]) != tolower(question[i]))
			return false;
	return true;
}

/* Without a name, any sign of life passes: a server for some zones refuses to tell of the root. */
static bool dns_accepts(const struct lb_health_check_config *config, enum lb_dns_rcode rcode)
{
	for (size_t i = 0; i < config->expect_rcode_count; i++)
		if (config->expect_rcode[i] == rcode)
			return true;
	if (config->expect_rcode_count)
		return false;
	return rcode == LB_DNS_NOERROR ||
	       (!config->dns_name && (rcode == LB_DNS_NXDOMAIN || rcode == LB_DNS_REFUSED));
}

static enum lb_verdict dns_judge(struct lb_answer *a, const uint8_t *message, size_t n)
{
	static const char *const words[] = {"noerror",  "formerr", "servfail",
					    "nxdomain", "notimp",  "refused"};
	enum lb_dns_rcode rcode;
	bool is_bare_error;

	if (n < HEADER_BYTES || (message[2] & (IS_ANSWER | OPCODE)) != IS_ANSWER)
		return lb_answer_strange(a, "the answer is not that of DNS");
	if (a->manner.aside && lb_be_get(message, 2) == dns_second_id(a))
		return lb_answer_impaired(a, ONLY_SECOND);
	rcode = (enum lb_dns_rcode)(message[3] & RCODE);
	/* A server that has not read the question sends only a header. */
	is_bare_error = !lb_be_get(message + 4, 2) && rcode && rcode != LB_DNS_NXDOMAIN;
	if (lb_be_get(message, 2) != a->number ||
	    (!is_bare_error && !dns_repeats_question(a, message, n)))
		return lb_answer_bad(a, "the answer is to another question");
	if (dns_accepts(a->config, rcode))
		return LB_VERDICT_GOOD;
	a->impaired = dns_is_default(a->config) && rcode == LB_DNS_SERVFAIL;
	if (rcode < LB_ARRAY_SIZE(words))
		return lb_answer_bad(a, "response code %s", words[rcode]);
	return lb_answer_bad(a, "response code %u", (unsigned int)rcode);
}

/* A datagram with another id may be a late answer to an earlier check that had this port. */
static enum lb_verdict dns_take(struct lb_answer *a, const char *datagram, size_t n)
{
	const uint8_t *message = (const uint8_t *)datagram;

	if (n < HEADER_BYTES || lb_be_get(message, 2) == a->number)
		return dns_judge(a, message, n);
	if (a->aside_len && lb_be_get(message, 2) == dns_second_id(a) && message[2] & IS_ANSWER)
		a->stage = 1;
	return LB_VERDICT_MORE;
}

static enum lb_verdict dns_feed(struct lb_answer *a, const char *bytes, size_t n)
{
	const uint8_t *kept = (const uint8_t *)a->message;
	size_t needed;

	n = MIN(n, sizeof(a->message) - a->at);
	if (n)
		memcpy(a->message + a->at, bytes, n);
	a->at += (uint32_t)n;
	if (a->at < LENGTH_BYTES)
		return LB_VERDICT_MORE;
	needed = MIN(lb_be_get(kept, 2), HEADER_BYTES + QUESTION_MAX);
	if (a->at < LENGTH_BYTES + needed)
		return LB_VERDICT_MORE;
	return dns_judge(a, kept + LENGTH_BYTES, needed);
}

static enum lb_verdict dns_end(struct lb_answer *a, bool closed)
{
	return a->stage ? lb_answer_impaired(a, ONLY_SECOND) : LB_VERDICT_MORE;
}

const struct lb_check_ops lb_check_dns = {
	.begin = dns_begin,
	.feed = dns_feed,
	.take = dns_take,
	.end = dns_end,
	.piles_up = true, /* dnsmasq has 20 processes for TCP */
};
