/* SPDX-License-Identifier: MIT */
#include "tools/lb-import/files.h"

#include <limits.h>
#include <openssl/err.h>
#include <openssl/pem.h>
#include <openssl/x509v3.h>
#include <stdlib.h>
#include <string.h>

#include "base/cleanup.h"
#include "base/regular_file.h"
#include "tools/lb-import/remarks.h"
#include "tools/lb-import/shared.h"

/* The service's unit has PrivateTmp= and ProtectHome=. */
#define HIDDEN "/tmp|/tmp/*|/var/tmp|/var/tmp/*|/home|/home/*|/root*|/run/user/*"
#define KEYS                                                                        \
	"cert|key|ocsp|dhparam|ca|crl|client_ca|client_crl|client_cert|client_key|" \
	"allow_list_file|deny_list_file"

#define PEM_BYTES_MAX    (4 << 20)
#define CERTIFICATES_MAX 2048 /* of one file */
#define STEPS_TO_PARSE   4096 /* one certificate */

/* --- the sandbox ------------------------------------------------------------------------------ */

bool lb_files_is_hidden(const char *path)
{
	return lb_word_among(path, HIDDEN);
}

static void files_note_hidden(struct lb_job *job, const struct lb_node *node)
{
	char target[PATH_MAX];
	const char *path = node->text;

	lb_node_each (child, node)
		files_note_hidden(job, child);
	if (node->kind != LB_NODE_TEXT || !node->key || !lb_word_among(node->key, KEYS))
		return;
	if (!lb_files_is_hidden(path) && !job->isolated && realpath(path, target))
		path = target;
	/* The daemon does not start without the file, so no client notices it. */
	if (lb_files_is_hidden(path))
		lb_remark_note(node->from, "the service does not see %.120s: move it to /etc",
			       path);
}

void lb_files_note_hidden(struct lb_job *job)
{
	const struct lb_node *rules = lb_node_get(job->root, "rules");

	lb_node_each (rule, rules) {
		job->rule = rule;
		files_note_hidden(job, rule);
	}
}

/* --- certificates ----------------------------------------------------------------------------- */

static int files_no_passphrase(char *buf, int size, int writing, void *context)
{
	return -1;
}

/* The first <most> certificates of <path>. NULL counts as an empty stack. */
static STACK_OF(X509) * files_read(const struct lb_job *job, const char *path, int most)
{
	LB_AUTO_CLOSE int fd = job->isolated ? -1 : lb_regular_file_open(path);
	LB_AUTO_FREE char *data = fd < 0 ? NULL : malloc(PEM_BYTES_MAX);
	STACK_OF(X509) * all;
	size_t size = 0;
	X509 *cert;
	BIO *bio;

	if (!data)
		return NULL;
	(void)lb_read_all(fd, data, PEM_BYTES_MAX, &size);
	all = sk_X509_new_null();
	bio = BIO_new_mem_buf(data, (int)size);
	while (bio && most-- &&
	       (cert = PEM_read_bio_X509_AUX(bio, NULL, files_no_passphrase, NULL)))
		if (!sk_X509_push(all, cert))
			X509_free(cert);
	BIO_free(bio);
	ERR_clear_error();
	explicit_bzero(data, size);
	return all;
}

static bool files_is_root(const X509 *cert)
{
	return !X509_NAME_cmp(X509_get_subject_name(cert), X509_get_issuer_name(cert));
}

/* Whether <other> continues the chain of <cert>, or is the same authority as a root. */
static bool files_continues(X509 *other, X509 *cert)
{
	return X509_check_issued(other, cert) == X509_V_OK ||
	       (files_is_root(other) &&
		!X509_NAME_cmp(X509_get_subject_name(other), X509_get_subject_name(cert)) &&
		EVP_PKEY_eq(X509_get0_pubkey(other), X509_get0_pubkey(cert)) == 1);
}

/* Whether a valid authority of <all> leads to no root in it. */
static bool files_lacks_root(STACK_OF(X509) * all)
{
	int count = sk_X509_num(all), found = 0, rooted[CERTIFICATES_MAX];
	bool has_root[CERTIFICATES_MAX] = {0};

	for (int i = 0; i < count; i++)
		if (files_is_root(sk_X509_value(all, i))) {
			has_root[i] = true;
			rooted[found++] = i;
		}
	for (int next = 0; next < found; next++)
		for (int i = 0; i < count; i++)
			if (!has_root[i] && files_continues(sk_X509_value(all, rooted[next]),
							    sk_X509_value(all, i))) {
				has_root[i] = true;
				rooted[found++] = i;
			}
	for (int i = 0; i < count; i++) {
		X509 *cert = sk_X509_value(all, i);

		if (!has_root[i] && X509_check_ca(cert) &&
		    X509_cmp_current_time(X509_get0_notAfter(cert)) >= 0)
			return true;
	}
	return false;
}

struct authorities {
	const char *path;
	bool lacks_root;
};

/* Each file is read once, because thousands of servers may name it. */
static const struct authorities *files_authorities(struct lb_job *job, const char *path)
{
	struct authorities *known;
	STACK_OF(X509) * all;
	int count;

	lb_job_spend(job, job->authorities.count);
	for (size_t i = 0; i < job->authorities.count; i++) {
		known = job->authorities.at[i];
		if (!strcmp(known->path, path))
			return known;
	}
	known = lb_job_new(job, struct authorities);
	all = files_read(job, path, CERTIFICATES_MAX);
	count = all ? sk_X509_num(all) : 0;
	*known = (struct authorities){path, files_lacks_root(all)};
	sk_X509_pop_free(all, X509_free);
	lb_job_spend(job, STEPS_TO_PARSE * (size_t)count);
	lb_job_push(job, &job->authorities, known);
	return known;
}

void lb_files_check_authorities(const struct lb_stmt *s, const char *path)
{
	if (files_authorities(s->job, path)->lacks_root)
		lb_remark_security(s,
				   "an intermediate authority in %.200s is now trusted, although "
				   "its root is not in that file",
				   path);
}

const char *lb_files_unused_name(struct lb_job *job, const char *path)
{
	STACK_OF(X509) *all = files_read(job, path, 1);
	X509 *cert = sk_X509_value(all, 0);
	char name[256] = "";
	bool is_unused = cert && X509_get_ext_by_NID(cert, NID_subject_alt_name, -1) >= 0 &&
			 X509_NAME_get_text_by_NID(X509_get_subject_name(cert), NID_commonName,
						   name, sizeof(name)) > 0 &&
			 !X509_check_host(cert, name, 0, X509_CHECK_FLAG_NEVER_CHECK_SUBJECT, NULL);

	sk_X509_pop_free(all, X509_free);
	lb_job_spend(job, STEPS_TO_PARSE);
	if (!is_unused || !strchr(name, '.') || strchr(name, ' ') || !lb_shared_is_name(name))
		return NULL;
	return lb_job_copy(job, name, strlen(name));
}
