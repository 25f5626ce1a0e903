/* SPDX-License-Identifier: MIT */
/* The words of the key `ciphers`, which is one list for all versions of TLS. */
#ifndef LB_CONFIG_CIPHER_NAME_H
#define LB_CONFIG_CIPHER_NAME_H

#include <stdbool.h>
#include <string.h>

#define LB_CIPHER_NAME_SEPARATORS ":,; "

/*
 * All standard (IANA) names begin with "TLS_". Older ones have "_WITH_", or are mere signals.
 * GnuTLS spells them without "WITH", but only they name RSA or ECDSA.
 */
static inline bool lb_cipher_name_is_of_1_3(const char *name)
{
	return !strncmp(name, "TLS_", 4) && !strstr(name, "_WITH_") && !strstr(name, "_SCSV") &&
	       !strstr(name, "_RSA_") && !strstr(name, "_ECDSA_");
}

#endif
