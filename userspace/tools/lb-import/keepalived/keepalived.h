/* SPDX-License-Identifier: MIT */
/* keepalived's `virtual_server` blocks, with the defaults of keepalived 2.x and of IPVS. */
#ifndef LB_TOOLS_LB_IMPORT_KEEPALIVED_KEEPALIVED_H
#define LB_TOOLS_LB_IMPORT_KEEPALIVED_KEEPALIVED_H

#include "tools/lb-import/remarks.h"
#include "tools/lb-import/shared.h"

#define LB_KEEPALIVED_CHECKS                                                                   \
	"TCP_CHECK|HTTP_GET|SSL_GET|SMTP_CHECK|DNS_CHECK|UDP_CHECK|MISC_CHECK|PING_CHECK|BFD_" \
	"CHECK|FILE_CHECK"

void lb_keepalived_translate(const struct lb_stmt *root);

/* Milliseconds of the seconds in <s>, which may have a fraction; <fallback> if <s> is NULL. */
uint64_t lb_keepalived_time(const struct lb_stmt *s, uint64_t fallback);
/* Whether the switch <s>, which may be NULL, is on. */
bool lb_keepalived_is_on(const struct lb_stmt *s);
/* Writes the checks of the blocks that the backends of <rule> come from. */
void lb_keepalived_checks(struct lb_node *rule, bool udp);

#endif
