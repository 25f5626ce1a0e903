/* SPDX-License-Identifier: MIT */
/*
 * The files of TLS as a load (cache.h) sees them. It reads each of them once, so a digest is always
 * that of what gets parsed. The next load reads them again: no time stamp can hide a change. The
 * functions need an open load.
 */
#ifndef LB_TLS_FILE_H
#define LB_TLS_FILE_H

#include "tls/context.h"
#include "tls/pem.h"

struct lb_tls_file {
	const char *path;
	int err; /* why it cannot be read, as -errno; or 0 */
	char *data;
	size_t size;
	uint8_t digest[LB_FILES_DIGEST_BYTES]; /* equal digests mean equal files */
};

/*
 * Returns the file at <path>, also one that cannot be read. It is borrowed from the load. A <path>
 * of NULL gives a file that does not exist. NULL: there is no memory.
 */
const struct lb_tls_file *lb_tls_file_get(const char *path);
/* Whether the load has read <path> with success. False also if no load is open. */
bool lb_tls_file_was_read(const char *path);
/* Returns 0 if <file> could be read. Otherwise fills in *problem for <key>, and returns -EINVAL. */
int lb_tls_file_check(const struct lb_tls_file *file, const char *key,
		      struct lb_tls_problem *problem);

/* Replaces <digest> by a digest of itself and the files at <paths>. Returns 0 or -ENOMEM. */
int lb_tls_file_digest_more(const char *const *paths, size_t count,
			    uint8_t digest[LB_FILES_DIGEST_BYTES]);
/*
 * Makes a digest of the files at <paths> in the form that all releases use, for session tickets
 * that nodes share. Returns 0 or -ENOMEM.
 */
int lb_tls_file_digest_for_tickets(const char *const *paths, size_t count,
				   uint8_t digest[LB_FILES_DIGEST_BYTES]);

/* Reads the PEM blocks of a file. Start from zeros. */
struct lb_tls_pem {
	const struct lb_tls_file *file;
	const char *key; /* of the file in the configuration, for messages */
	struct lb_tls_problem *problem;
	char *tidy; /* see lb_pem_tidy() */
	size_t tidy_size;
	BIO *bio; /* reads <tidy> */
};

/* Returns 0, -EINVAL with *problem filled in, or -ENOMEM. Empties OpenSSL's error queue. */
int lb_tls_pem_open(struct lb_tls_pem *p, const struct lb_tls_file *file, const char *key,
		    struct lb_tls_problem *problem);
void lb_tls_pem_close(struct lb_tls_pem *p);
/* For OpenSSL's readers. Gives no passphrase, and sets the bool at <asked> unless that is NULL. */
int lb_tls_pem_no_passphrase(char *buf, int size, int writing, void *asked);
/*
 * Whether reading stopped because the file has no more PEM objects. Any other error means a broken
 * file. Empties OpenSSL's error queue.
 */
bool lb_tls_pem_has_ended(void);

/* These fill in the problem, and return -EINVAL. The text begins with the path. */
int lb_tls_pem_complain(const struct lb_tls_pem *p, const char *text);
/* Says that OpenSSL has refused <what>, and why. */
int lb_tls_pem_complain_refused(const struct lb_tls_pem *p, const char *what);
/* Says that the file has nothing of the kind that belongs there, and what it has instead. */
int lb_tls_pem_complain_kind(const struct lb_tls_pem *p, enum lb_pem_kind wanted);

#endif
