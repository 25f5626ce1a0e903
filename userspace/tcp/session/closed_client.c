/* SPDX-License-Identifier: MIT */
/* See closed_client.h. This file must never consume payload: a client that stays needs it. */
#include "tcp/session/closed_client.h"

#include <poll.h>
#include <sys/socket.h>

#include <openssl/err.h>
#include <openssl/ssl.h>

#include "tcp/session/tls_stage.h"

/* An earlier stage may have had the event of the FIN, so this asks the socket. */
static bool closed_client_has_closed(const struct lb_leg *leg)
{
	struct pollfd p = {.fd = leg->watch.fd, .events = POLLRDHUP};

	return poll(&p, 1, 0) > 0;
}

/* With TLS, close_notify is no data. Bytes that OpenSSL has not looked at yet may be. */
static bool closed_client_has_data(struct lb_session *s)
{
	struct lb_leg *leg = &s->pair.leg[LB_LEG_CLIENT];
	char byte;
	int n;

	if (s->pair.dir[LB_LEG_CLIENT].held)
		return true;
	if (!leg->tls.ssl)
		return recv(leg->watch.fd, &byte, sizeof(byte), MSG_PEEK | MSG_DONTWAIT) > 0;
	n = SSL_peek(leg->tls.ssl, &byte, sizeof(byte));
	ERR_clear_error();
	return n > 0 || lb_tls_stage_has_unread(leg);
}

bool lb_closed_client_is_dropped(struct lb_session *s, const struct lb_queue_config *queue)
{
	if (queue->drop_closed == LB_DROP_CLOSED_NEVER ||
	    !closed_client_has_closed(&s->pair.leg[LB_LEG_CLIENT]))
		return false;
	if (queue->drop_closed == LB_DROP_CLOSED_WITHOUT_DATA && closed_client_has_data(s))
		return false;
	s->reason = LB_REASON_RESET_BY_CLIENT;
	s->pair.detail = "closed while it waited";
	return true;
}
