/* SPDX-License-Identifier: MIT */
/* Sends one datagram, which may be empty. The first one that comes back is the whole answer. */
#include "backend/check/search.h"
#include "backend/check/secrets.h"

static void udp_request(const struct lb_health_check_config *config, const char *host, FILE *out)
{
	if (config->send_hex.data)
		lb_check_put_file(out, config->send_hex.data, config->send_hex.size);
	lb_check_fill_in(config, config->send, lb_check_put_file, out);
}

static enum lb_verdict udp_take(struct lb_answer *a, const char *datagram, size_t n)
{
	const struct lb_text *expect = lb_health_check_expect(a->config);
	const struct lb_check_search *search = &a->config->search;
	const char *missing;

	if (expect->data && (n < expect->size || memcmp(datagram, expect->data, expect->size) != 0))
		return lb_answer_strange(a, "the answer is another one than `expect`");
	if (lb_search_keep(a, datagram, n) == LB_VERDICT_BAD ||
	    lb_search_texts(a, search, 0, a->found) == LB_VERDICT_BAD ||
	    (n && lb_search_pattern(a, search, a->searched, a->found) == LB_VERDICT_BAD))
		return LB_VERDICT_BAD;
	missing = lb_search_missing(search, a->found[0]);
	if (!missing)
		return LB_VERDICT_GOOD;
	a->strange = true;
	return lb_answer_bad(a, "`%s` is not found in the answer", missing);
}

static enum lb_verdict udp_end(struct lb_answer *a, bool closed)
{
	return a->config->allow_silence ? LB_VERDICT_GOOD : LB_VERDICT_MORE;
}

const struct lb_check_ops lb_check_udp = {
	.request = udp_request,
	.take = udp_take,
	.end = udp_end,
};
