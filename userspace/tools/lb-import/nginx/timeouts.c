/* SPDX-License-Identifier: MIT */
/* Translates the time limits of nginx's TCP connections. */
#include <string.h>

#include "tools/lb-import/keepalive.h"
#include "tools/lb-import/nginx/nginx.h"

/*
 * nginx ends a connection as soon as it has passed on the last data of a side that has closed. The
 * kernel paths look at a connection once a second, so a shorter time would differ between paths.
 */
#define HALF_CLOSED_MS LB_SECOND

/* so_keepalive=on|off|[idle]:[interval]:[probes] */
static struct lb_import_keepalive timeouts_keepalive_of(const struct lb_stmt *listen)
{
	const char *text = lb_nginx_parameter(listen, "so_keepalive=") ?: "off";
	struct lb_import_keepalive k = {.from = strcmp(text, "off") ? listen : NULL};
	uint64_t *values[] = {&k.idle_ms, &k.interval_ms, &k.probes};

	for (size_t i = 0; i < 3 && !lb_word_among(text, "|on|off"); i++) {
		const char *word = lb_job_copy(listen->job, text, strcspn(text, ":"));

		if (word[0])
			*values[i] =
				i < 2 ? lb_nginx_time(listen, word) : lb_stmt_number(listen, word);
		text += strlen(word);
		text += *text == ':';
	}
	return k;
}

void lb_nginx_tcp_timeouts(struct lb_node *rule, const struct lb_stmt *server,
			   const struct lb_stmt *listen)
{
	bool half_close = lb_nginx_is_on(server, "proxy_half_close");
	struct lb_import_keepalive of_server = {0};

	lb_nginx_set_time(rule, "timeouts.connect_ms", server, "proxy_connect_timeout", LB_MINUTE);
	lb_node_time(rule, "timeouts.half_closed_ms", half_close ? 0 : HALF_CLOSED_MS);
	if (!half_close)
		lb_node_time(rule, "timeouts.client_closed_ms", HALF_CLOSED_MS);
	if (lb_nginx_is_on(server, "proxy_socket_keepalive"))
		of_server.from = lb_stmt_setting(server, "proxy_socket_keepalive");
	lb_import_keepalive(rule, timeouts_keepalive_of(listen), of_server);
}
