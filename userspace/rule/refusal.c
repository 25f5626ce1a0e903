/* SPDX-License-Identifier: MIT */
/* See refusal.h. */
#include "rule/refusal.h"

#include <pthread.h>
#include <string.h>

#include <lb/hash.h>

#include "base/clock.h"
#include "base/log.h"
#include "rule/limits/acl.h"
#include "rule/limits/ban_list.h"

bool lb_is_banned(struct lb_ban_list *bans, const struct lb_rule *rule,
		  const struct lb_addr *client)
{
	struct lb_prefix one;

	if (!bans || !lb_ban_list_count(bans))
		return false;
	one = lb_ban_prefix_of(client);
	return lb_ban_list_find(bans, &one, rule ? lb_rule_whole(rule)->config->name : NULL,
				lb_clock_real_ms(), NULL, NULL);
}

bool lb_rule_refuses(const struct lb_rule *rule, const struct lb_addr *client, enum lb_reason *ret)
{
	const struct lb_acl *acl = __atomic_load_n(&rule->acl, __ATOMIC_ACQUIRE);

	if (lb_is_banned(rule->bans, rule, client))
		*ret = LB_REASON_BANNED;
	else if (acl && !lb_acl_allows(acl, client))
		*ret = LB_REASON_ACL_DENIED;
	else
		return false;
	return true;
}

/* Whether the refusal with <hash> gets a line: it is new in this second, and there is room. */
static bool refusal_takes_line(uint64_t hash)
{
	static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
	static uint64_t logged[LB_REFUSALS_PER_SECOND], until_ms;
	static uint32_t count;
	uint64_t now_ms = lb_clock_ms();
	bool takes;

	pthread_mutex_lock(&lock);
	if (now_ms >= until_ms) {
		until_ms = now_ms + 1000;
		count = 0;
	}
	takes = count < LB_REFUSALS_PER_SECOND;
	for (uint32_t i = 0; i < count && takes; i++)
		takes = logged[i] != hash;
	if (takes)
		logged[count++] = hash;
	pthread_mutex_unlock(&lock);
	return takes;
}

void lb_refusal_log(const struct lb_rule *rule, const struct lb_addr *client, const char *who,
		    const char *cause)
{
	char host[LB_ADDR_STR_MAX];
	uint8_t bytes[16];

	if (lb_log_get_level() < LB_LOG_DEBUG || !rule)
		return;
	lb_addr_to_bytes(client, bytes);
	if (refusal_takes_line(lb_hash(bytes, sizeof(bytes)) ^ lb_hash(cause, strlen(cause)) ^
			       lb_hash(who, strlen(who)) ^ rule->id))
		lb_debug("rule %s: %s refused %s: %s", rule->config->name, who,
			 lb_addr_format_host(client, host), cause);
}
