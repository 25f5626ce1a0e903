/* SPDX-License-Identifier: MIT */
/*
 * OpenSSL 3 refuses the signatures of TLS 1.0 and 1.1 unless the security level is 0. So clients
 * with these versions usually fail, while backends work if they use RSA key exchange, which has no
 * signature. The daemon's OpenSSL does the same, so the original's versions are simply kept.
 */
#include "tools/lb-import/tls_policy.h"

#include <string.h>

#include "config/cipher_name.h"
#include "tools/lb-import/remarks.h"
#include "tools/lb-import/shared.h"

static void policy_write_versions(struct lb_node *tls, const struct lb_stmt *s,
				  unsigned int versions)
{
	static const char *const words[] = {"1.0", "1.1", "1.2", "1.3"};
	int min = versions ? __builtin_ctz(versions) : 2;
	int max = versions ? 31 - __builtin_clz(versions) : 3;

	if (!versions)
		lb_remark_differs(s, "it allows no version of TLS; now 1.2 and 1.3 are allowed");
	else if (__builtin_popcount(versions) != max - min + 1)
		lb_remark_security(s, "all versions from TLS %s to %s are now allowed", words[min],
				   words[max]);
	if (min != 2)
		lb_node_word(tls, "min_version", words[min]);
	if (max != 3)
		lb_node_word(tls, "max_version", words[max]);
}

/*
 * Adds the names of <list> that count in it. OpenSSL skips those of the other list, but `ciphers`
 * would tell the two apart by their names and obey them.
 */
static void policy_add_ciphers(struct lb_buffer *b, const struct lb_stmt *s, const char *list,
			       bool of_1_3)
{
	struct lb_array names = lb_word_split(b->job, list, LB_CIPHER_NAME_SEPARATORS);

	for (size_t i = 0; i < names.count; i++) {
		if (strstr(names.at[i], "_WITH_"))
			lb_remark_security(s, "standard names of ciphers up to TLS 1.2 %s",
					   of_1_3 ? "are left out of the list for TLS 1.3"
						  : "now count; OpenSSL 3.0 skips them");
		if (lb_cipher_name_is_of_1_3(names.at[i]) != of_1_3)
			continue;
		lb_buffer_put(b, b->size ? ":" : "");
		lb_buffer_put(b, names.at[i]);
	}
}

void lb_tls_policy_write(struct lb_node *tls, const struct lb_stmt *s,
			 const struct lb_tls_policy *policy)
{
	struct lb_buffer ciphers = {.job = s->job};

	policy_write_versions(tls, s, policy->versions);
	policy_add_ciphers(&ciphers, s, policy->suites, true);
	policy_add_ciphers(&ciphers, s, policy->ciphers, false);
	if (ciphers.size || policy->for_clients)
		lb_node_text(tls, "ciphers", ciphers.size ? lb_buffer_take(&ciphers) : "system");
	if (policy->groups[0] || policy->for_clients)
		lb_node_text(tls, "groups", policy->groups[0] ? policy->groups : "system");
}

void lb_tls_policy_set_lifetime(struct lb_node *tls, const struct lb_stmt *s, uint64_t ms)
{
	if (lb_node_get(tls, "session_tickets") && !lb_node_get(tls, "session_cache"))
		return;
	if (ms < 2 * LB_HOUR)
		lb_node_time(tls, "session_lifetime_ms", ms < LB_SECOND ? LB_SECOND : ms);
	else if (ms > 2 * LB_HOUR)
		lb_remark_note(s, "a session can be resumed for two hours");
}

void lb_tls_policy_check_name(const struct lb_stmt *s, const char *name)
{
	if (!lb_shared_is_name(name))
		lb_remark_outage(s,
				 "the certificate must now have %.60s among its IP addresses, "
				 "not as a host name",
				 name);
}
