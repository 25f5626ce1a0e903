/* SPDX-License-Identifier: MIT */
/*
 * The dashboard, an HTML file that is part of the program, and its HTTP security rules. All
 * functions are pure, except lb_page_policy(), which needs libcrypto.
 */
#ifndef LB_ADMIN_PAGE_H
#define LB_ADMIN_PAGE_H

#include <stdbool.h>
#include <stddef.h>

#define LB_PAGE_POLICY_MAX 512

/* Returns the text of userspace/admin/page.html, which is valid forever. */
const char *lb_page_html(size_t *len);

/*
 * Writes the Content-Security-Policy for <html>. It allows the page's one style and one script, by
 * their hashes, and requests to the page's own origin. Everything else is forbidden. Returns 0, or
 * -EINVAL when the page does not have exactly one style and one script.
 */
int lb_page_policy(const char *html, size_t len, char policy[LB_PAGE_POLICY_MAX]);

/*
 * True when <host>, the value of a Host header, is an address, localhost, or a name for which
 * <is_own> returns true. An attacker can let any other host name resolve to this address, so that
 * a foreign page could read ours (DNS rebinding). False for NULL.
 */
bool lb_page_host_is_fine(const char *host, bool (*is_own)(const char *name));

#endif
