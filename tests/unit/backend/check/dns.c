/* SPDX-License-Identifier: MIT */
#include "talk.h"

#define ROOT  "protocol: dns"
#define NAMED ROOT ", dns_name: a.test., dns_type: aaaa"
#define OTHER "the answer is to another question"

/* How the server's answer differs from the question, beside the flag of answers. */
struct change {
	uint8_t rcode;
	uint8_t at, flip; /* a byte of the message, and the bits that change in it */
	uint8_t cut;      /* the size of the answer; 0: that of the question */
};

static const char *result_of(const char *keys, bool by_datagram, struct change c)
{
	LB_AUTO(lb_config_free) struct lb_config *config = talk_load(keys);
	enum lb_verdict verdict = LB_VERDICT_MORE;
	static struct lb_answer a;
	uint8_t bytes[512] = {0}, *message = bytes + 2;
	size_t size;

	config->rules[0].health_check.by_datagram = by_datagram;
	lb_answer_init(&a, &config->rules[0].health_check);
	memcpy(by_datagram ? message : bytes, a.reply, a.reply_len);
	size = c.cut ? c.cut : a.reply_len - (by_datagram ? 0 : 2);
	bytes[1] = (uint8_t)size;
	message[2] |= 0x80;
	message[3] = c.rcode;
	message[c.at] ^= c.flip;
	if (by_datagram)
		verdict = lb_answer_take(&a, (char *)message, size);
	for (size_t i = 0; !by_datagram && i < size + 2; i++) {
		assert_int_equal(verdict, LB_VERDICT_MORE);
		verdict = lb_answer_feed(&a, (char *)bytes + i, 1);
	}
	return verdict == LB_VERDICT_GOOD ? "good" : verdict == LB_VERDICT_MORE ? "more" : a.cause;
}

static void assert_result(const char *keys, struct change c, const char *result)
{
	assert_string_equal(result_of(keys, true, c), result);
	assert_string_equal(result_of(keys, false, c), result);
}

static void the_question_has_the_name_the_type_and_a_random_id(void **state)
{
	static const char rest[] = "\1\0\0\1\0\0\0\0\0\0\1a\4test\0\0\x1c\0\1";
	LB_AUTO(lb_config_free) struct lb_config *config = talk_load(NAMED);
	struct lb_answer first, next;
	bool differs = false;

	lb_answer_init(&first, &config->rules[0].health_check);
	assert_int_equal(first.reply_len, 4 + sizeof(rest) - 1);
	assert_memory_equal(first.reply, "\0\x18", 2);
	assert_memory_equal(first.reply + 4, rest, sizeof(rest) - 1);
	for (int i = 0; i < 4; i++) {
		lb_answer_init(&next, &config->rules[0].health_check);
		differs = differs || memcmp(first.reply, next.reply, 4) != 0;
	}
	assert_true(differs);
}

static void the_response_code_decides(void **state)
{
	assert_result(NAMED, (struct change){0}, "good");
	assert_result(NAMED, (struct change){LB_DNS_NXDOMAIN}, "response code nxdomain");
	assert_result(NAMED, (struct change){LB_DNS_REFUSED}, "response code refused");
	assert_result(NAMED, (struct change){9}, "response code 9");
	assert_result(ROOT, (struct change){LB_DNS_REFUSED}, "good");
	assert_result(ROOT, (struct change){LB_DNS_SERVFAIL}, "response code servfail");
	assert_result(ROOT ", dns_name: .", (struct change){0}, "good");
	assert_result(ROOT ", expect_rcode: nxdomain", (struct change){LB_DNS_NXDOMAIN}, "good");
	assert_result(ROOT ", expect_rcode: nxdomain", (struct change){0}, "response code noerror");
}

static void the_answer_must_be_to_the_question(void **state)
{
	const struct change id = {.at = 1, .flip = 1};

	assert_string_equal(result_of(NAMED, true, id), "more");
	assert_string_equal(result_of(NAMED, false, id), OTHER);
	assert_result(NAMED, (struct change){.at = 13, .flip = 'a' ^ 'A'}, "good");
	assert_result(NAMED, (struct change){.at = 13, .flip = 'a' ^ 'b'}, OTHER);
	assert_result(NAMED, (struct change){.at = 21, .flip = 1}, OTHER);
	assert_result(NAMED, (struct change){.cut = 20}, OTHER);
	assert_result(NAMED, (struct change){.at = 2, .flip = 0x80},
		      "the answer is not that of DNS");
	assert_result(NAMED, (struct change){.cut = 11}, "the answer is not that of DNS");
}

static void only_an_error_may_lack_the_question(void **state)
{
	assert_result(ROOT, (struct change){LB_DNS_REFUSED, .at = 5, .flip = 1, .cut = 12}, "good");
	assert_result(ROOT, (struct change){.at = 5, .flip = 1, .cut = 12}, OTHER);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(the_question_has_the_name_the_type_and_a_random_id),
		cmocka_unit_test(the_response_code_decides),
		cmocka_unit_test(the_answer_must_be_to_the_question),
		cmocka_unit_test(only_an_error_may_lack_the_question),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
