/* SPDX-License-Identifier: MIT */
/* See context.h. */
#include "tls/context.h"

#include <errno.h>
#include <stdio.h>
#include <string.h>

#include <openssl/err.h>

/* Enough for several full records in one read(2). */
#define READ_AHEAD (32u * 1024u)

SSL_CTX *lb_tls_context_new(const SSL_METHOD *method)
{
	SSL_CTX *ctx = SSL_CTX_new(method);

	if (!ctx)
		return NULL;
	SSL_CTX_set_options(ctx, SSL_OP_NO_RENEGOTIATION | SSL_OP_NO_COMPRESSION);
	SSL_CTX_set_mode(ctx, SSL_MODE_ENABLE_PARTIAL_WRITE | SSL_MODE_ACCEPT_MOVING_WRITE_BUFFER |
				      SSL_MODE_RELEASE_BUFFERS);
	/*
	 * Make a call return after a control message, instead of reading on as long as more of them
	 * arrive.
	 */
	SSL_CTX_clear_mode(ctx, SSL_MODE_AUTO_RETRY);
	/*
	 * Send exactly the certificates of the file. Otherwise OpenSSL would search the trusted
	 * authorities for issuers, in each handshake.
	 */
	SSL_CTX_set_mode(ctx, SSL_MODE_NO_AUTO_CHAIN);
	SSL_CTX_set_read_ahead(ctx, 1);
	SSL_CTX_set_default_read_buffer_len(ctx, READ_AHEAD);
	return ctx;
}

int lb_tls_context_complain(struct lb_tls_problem *problem, const char *key, const char *fmt, ...)
{
	va_list args;

	problem->key = key;
	va_start(args, fmt);
	vsnprintf(problem->text, sizeof(problem->text), fmt, args);
	va_end(args);
	ERR_clear_error();
	return -EINVAL;
}

/* --- connections ------------------------------------------------------------------------------ */

/*
 * Counts control messages. In TLS 1.2 OpenSSL answers an attempt to renegotiate with a warning, and
 * goes on reading inside the same call as long as more attempts arrive. Only the header of the
 * record shows such an attempt, and only a received shutdown makes the call return.
 */
static void context_on_message(int writing, int version, int type, const void *data, size_t len,
			       SSL *ssl, void *arg)
{
	const unsigned char *header = data;
	struct lb_tls_heard *heard = arg;

	if (writing)
		return;
	if (type == SSL3_RT_HANDSHAKE ||
	    (type == SSL3_RT_HEADER && len && header[0] == SSL3_RT_HANDSHAKE))
		heard->control++;
	/* The request flag follows the message's type (1 byte) and length (3 bytes). */
	if (type == SSL3_RT_HANDSHAKE && len == 5 && header[0] == SSL3_MT_KEY_UPDATE &&
	    header[4] == SSL_KEY_UPDATE_REQUESTED)
		heard->wants_keys = true;
	/* An alert consists of a level and a description. */
	if (type == SSL3_RT_ALERT && len == 2 && header[1] == SSL_AD_CLOSE_NOTIFY)
		heard->goodbye = true;
	if (heard->control > LB_TLS_CONTROL_MAX)
		SSL_set_shutdown(ssl, SSL_get_shutdown(ssl) | SSL_RECEIVED_SHUTDOWN);
}

void lb_tls_context_watch(SSL *ssl, struct lb_tls_heard *heard)
{
	*heard = (struct lb_tls_heard){0};
	SSL_set_msg_callback(ssl, context_on_message);
	SSL_set_msg_callback_arg(ssl, heard);
	/* Without this option a FIN without close_notify would forbid writing, too. */
	SSL_set_options(ssl, SSL_OP_IGNORE_UNEXPECTED_EOF);
}

bool lb_tls_context_is_between_records(const SSL *ssl)
{
	return !SSL_has_pending(ssl) && !strcmp(SSL_rstate_string(ssl), "RH");
}

const char *lb_tls_context_error_text(unsigned long code)
{
	const char *text = code ? ERR_reason_error_string(code) : NULL;

	return text ? text : "closed";
}

const char *lb_tls_context_error(SSL *ssl)
{
	unsigned long e = ERR_peek_error();
	long verify = SSL_get_verify_result(ssl);

	ERR_clear_error();
	if (verify != X509_V_OK && ERR_GET_REASON(e) == SSL_R_CERTIFICATE_VERIFY_FAILED)
		return X509_verify_cert_error_string(verify);
	return lb_tls_context_error_text(e);
}

bool lb_tls_context_is_truncated(void)
{
	unsigned long e = ERR_peek_error();

	return ERR_GET_LIB(e) == ERR_LIB_SSL &&
	       ERR_GET_REASON(e) == SSL_R_UNEXPECTED_EOF_WHILE_READING;
}

void lb_tls_context_release_ssl(SSL *ssl)
{
	if (!ssl)
		return;
	/*
	 * Pretend that both sides have sent close_notify. Otherwise OpenSSL does not let the
	 * session be resumed.
	 */
	SSL_set_shutdown(ssl, SSL_SENT_SHUTDOWN | SSL_RECEIVED_SHUTDOWN);
	SSL_free(ssl);
	/* Errors of this connection must not be taken for those of another one. */
	ERR_clear_error();
}
