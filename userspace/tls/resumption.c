/* SPDX-License-Identifier: MIT */
/*
 * See resumption.h. The end is the session's last second since 1970. It is kept as the application
 * data of tickets, in 8 bytes of network order, because other nodes read it too.
 */

/* OpenSSL 3.4 deprecates SSL_SESSION_get_time(), and 3.0 lacks its successor. */
#define OPENSSL_API_COMPAT 30000

#include "tls/resumption.h"

#include <endian.h>
#include <string.h>
#include <time.h>

#include "tls/expiry.h"

/* INT64_MAX: the session has no end yet. */
static int64_t resumption_end(SSL_SESSION *session)
{
	uint64_t end;
	size_t size;
	void *data;

	if (!SSL_SESSION_get0_ticket_appdata(session, &data, &size) || size != sizeof(end))
		return INT64_MAX;
	memcpy(&end, data, sizeof(end));
	return (int64_t)be64toh(end);
}

/*
 * Makes OpenSSL's own timeout of <session> expire by <end>, and notes the result as its end. The
 * session is backdated, because OpenSSL reads a timeout of 0 in a ticket as 3 seconds. No other
 * worker may have the session yet. False: there is no memory.
 */
static bool resumption_end_by(SSL_SESSION *session, int64_t end)
{
	int64_t lifetime = SSL_SESSION_get_timeout(session);
	uint64_t data;

	if (end < SSL_SESSION_get_time(session) + lifetime)
		(void)SSL_SESSION_set_time(session, (long)(end - lifetime));
	data = htobe64((uint64_t)(SSL_SESSION_get_time(session) + lifetime));
	return resumption_end(session) != INT64_MAX ||
	       SSL_SESSION_set1_ticket_appdata(session, &data, sizeof(data));
}

/* Lowers *end to before <expiry>. What had expired before <now> played no part in verifying. */
static void resumption_heed(int64_t *end, const ASN1_TIME *expiry, int64_t now)
{
	int64_t at = lb_expiry_seconds(expiry);

	if (at >= now && at <= *end)
		*end = at - 1;
}

/* Verifies the peer in a full handshake. Tickets lack the chain, so only this call sees it. */
static int resumption_on_verify(X509_STORE_CTX *check, void *arg)
{
	SSL *ssl = X509_STORE_CTX_get_ex_data(check, SSL_get_ex_data_X509_STORE_CTX_idx());
	int64_t now = time(NULL), end = INT64_MAX;

	if (X509_verify_cert(check) != 1)
		return 0;
	for (int i = 0; i < sk_X509_num(X509_STORE_CTX_get0_chain(check)); i++) {
		const X509 *cert = sk_X509_value(X509_STORE_CTX_get0_chain(check), i);
		STACK_OF(X509_CRL) *lists =
			X509_STORE_CTX_get1_crls(check, X509_get_issuer_name(cert));

		resumption_heed(&end, X509_get0_notAfter(cert), now);
		for (int j = 0; j < sk_X509_CRL_num(lists); j++)
			resumption_heed(&end, X509_CRL_get0_nextUpdate(sk_X509_CRL_value(lists, j)),
					now);
		sk_X509_CRL_pop_free(lists, X509_CRL_free);
	}
	if (resumption_end_by(SSL_get_session(ssl), end))
		return 1;
	X509_STORE_CTX_set_error(check, X509_V_ERR_OUT_OF_MEM);
	return 0;
}

/* Only TLS 1.3 restarts the session's time for a ticket, also for one that refers to the cache. */
static int resumption_on_new_ticket(SSL *ssl, void *arg)
{
	SSL_SESSION *session = SSL_get_session(ssl);

	return SSL_version(ssl) < TLS1_3_VERSION ||
	       resumption_end_by(session, resumption_end(session));
}

/* Nodes of older releases renew a ticket beyond its end, and give their own tickets none. */
static SSL_TICKET_RETURN resumption_on_ticket(SSL *ssl, SSL_SESSION *session,
					      const unsigned char *key, size_t key_size,
					      SSL_TICKET_STATUS status, void *arg)
{
	int64_t end;

	if (status != SSL_TICKET_SUCCESS && status != SSL_TICKET_SUCCESS_RENEW)
		return SSL_TICKET_RETURN_IGNORE_RENEW;
	end = resumption_end(session);
	if ((end == INT64_MAX && SSL_SESSION_get0_peer(session)) ||
	    !resumption_end_by(session, end))
		return SSL_TICKET_RETURN_IGNORE_RENEW;
	return status == SSL_TICKET_SUCCESS ? SSL_TICKET_RETURN_USE : SSL_TICKET_RETURN_USE_RENEW;
}

void lb_tls_resumption_limit(SSL_CTX *ctx)
{
	SSL_CTX_set_cert_verify_callback(ctx, resumption_on_verify, NULL);
	(void)SSL_CTX_set_session_ticket_cb(ctx, resumption_on_new_ticket, resumption_on_ticket,
					    NULL);
}

bool lb_tls_resumption_has_ended(SSL_SESSION *session)
{
	return time(NULL) > resumption_end(session);
}
