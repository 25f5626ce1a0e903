/* SPDX-License-Identifier: MIT */
/* Translates nginx's ssl_* and proxy_ssl_* directives. */
#ifndef LB_TOOLS_LB_IMPORT_NGINX_TLS_H
#define LB_TOOLS_LB_IMPORT_NGINX_TLS_H

/* The directives that tls.c accounts for. Without `ssl` or `proxy_ssl` they have no effect. */
#define LB_NGINX_TLS_DIRECTIVES                                                                   \
	"ssl_certificate|ssl_certificate_key|ssl_protocols|ssl_ciphers|ssl_ecdh_curve|ssl_alpn|"  \
	"ssl_session_*|ssl_crl|ssl_client_certificate|ssl_trusted_certificate|ssl_verify_*|"      \
	"ssl_handshake_timeout|ssl_dhparam|ssl_prefer_server_ciphers|ssl_conf_command|proxy_ssl|" \
	"proxy_ssl_verify*|proxy_ssl_trusted_certificate|proxy_ssl_crl|proxy_ssl_name|"           \
	"proxy_ssl_server_name|proxy_ssl_certificate|proxy_ssl_certificate_key|"                  \
	"proxy_ssl_session_reuse|proxy_ssl_protocols|proxy_ssl_ciphers|proxy_ssl_conf_command"

#endif
