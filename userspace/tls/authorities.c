/* SPDX-License-Identifier: MIT */
/* See authorities.h. */
#include "tls/authorities.h"

#include <ctype.h>
#include <dirent.h>
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <openssl/x509.h>

#include "base/array.h"
#include "base/cleanup.h"

#define HASH_DIGITS 8

/* Files with the system's authorities. The OpenSSL of `make dist` knows only Debian's paths. */
static const char *const bundles[] = {
	"/etc/ssl/certs/ca-certificates.crt", /* Debian, Alpine, Arch */
	"/etc/pki/tls/certs/ca-bundle.crt",   /* Red Hat */
	"/etc/ssl/ca-bundle.pem",             /* SUSE */
};

/*
 * Adds <path>, which the list owns from then on, also after a failure. NULL: there was no memory
 * for it.
 */
static int authorities_append(char ***all, size_t *count, char *path)
{
	if (!path || LB_ARRAY_APPEND(*all, *count, path)) {
		free(path);
		return -ENOMEM;
	}
	return 0;
}

static int authorities_add(struct lb_tls_authorities *a, char *path)
{
	return authorities_append(&a->paths, &a->count, path);
}

/*
 * Whether OpenSSL would find a certificate under this name: the hash of its subject, and a number
 * for each certificate with this hash. `openssl rehash` makes such links.
 */
static int authorities_is_link(const struct dirent *entry)
{
	const char *name = entry->d_name;

	for (int i = 0; i < HASH_DIGITS; i++)
		if (!isxdigit((unsigned char)name[i]))
			return 0;
	name += HASH_DIGITS;
	return name[0] == '.' && name[1] && !name[1 + strspn(name + 1, "0123456789")];
}

static int authorities_add_directory(struct lb_tls_authorities *a, const char *path)
{
	struct dirent **entries = NULL;
	int count = scandir(path, &entries, authorities_is_link, alphasort), err = 0;

	/* OpenSSL ignores a directory that it cannot read, too. */
	if (count < 0)
		return errno == ENOMEM ? -ENOMEM : 0;
	for (int i = 0; i < count; i++) {
		char *file = NULL;

		if (!err && asprintf(&file, "%s/%s", path, entries[i]->d_name) < 0)
			file = NULL;
		if (!err)
			err = authorities_add(a, file);
		free(entries[i]);
	}
	free(entries);
	return err;
}

/* Adds the directories of <list>, which are separated by colons. */
static int authorities_add_directories(struct lb_tls_authorities *a, const char *list)
{
	LB_AUTO_FREE char *copy = strdup(list);
	char *rest = copy, *path;
	int err = copy ? 0 : -ENOMEM;

	while (!err && (path = strsep(&rest, ":")))
		if (*path)
			err = authorities_append(&a->directories, &a->directories_count,
						 strdup(path))
				      ?: authorities_add_directory(a, path);
	return err;
}

int lb_tls_authorities_find(struct lb_tls_authorities *a)
{
	const char *file = getenv(X509_get_default_cert_file_env());
	const char *directories = getenv(X509_get_default_cert_dir_env());
	int err;

	*a = (struct lb_tls_authorities){0};
	for (size_t i = 0; !file && !directories && i < LB_ARRAY_SIZE(bundles); i++)
		if (!access(bundles[i], R_OK))
			return authorities_add(a, strdup(bundles[i]));
	err = authorities_add(a, strdup(file ? file : X509_get_default_cert_file()));
	if (err)
		return err;
	return authorities_add_directories(a,
					   directories ? directories : X509_get_default_cert_dir());
}

void lb_tls_authorities_fini(struct lb_tls_authorities *a)
{
	for (size_t i = 0; i < a->count; i++)
		free(a->paths[i]);
	free(a->paths);
	for (size_t i = 0; i < a->directories_count; i++)
		free(a->directories[i]);
	free(a->directories);
	*a = (struct lb_tls_authorities){0};
}
