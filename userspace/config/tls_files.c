/* SPDX-License-Identifier: MIT */
/* See tls_files.h. A folder is read by the rules of HAProxy's `crt`, so both can share one. */
#include "config/tls_files.h"

#include <dirent.h>
#include <errno.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/cleanup.h"

#define PATH_BYTES (PATH_MAX + NAME_MAX + sizeof("/.ocsp"))

struct lb_certificate_config lb_config_own_certificate(const struct lb_tls_config *tls)
{
	return (struct lb_certificate_config){
		.cert = tls->cert, .key = tls->key, .ocsp = tls->ocsp};
}

static int tls_files_is_certificate(const struct dirent *entry)
{
	static const char *const companions[] = {".key", ".ocsp", ".issuer", ".sctl"};
	const char *ending = strrchr(entry->d_name, '.');

	for (size_t i = 0; ending && i < LB_ARRAY_SIZE(companions); i++)
		if (!strcmp(ending, companions[i]))
			return 0;
	return entry->d_name[0] != '.';
}

/* Writes the path of <name> with <ending> to <path>, and returns it. NULL: it does not exist. */
static char *tls_files_find(char path[PATH_BYTES], const char *folder, const char *name,
			    const char *ending)
{
	const char *slash = folder[strlen(folder) - 1] == '/' ? "" : "/";

	snprintf(path, PATH_BYTES, "%s%s%s%s", folder, slash, name, ending);
	return access(path, F_OK) ? NULL : path;
}

/* Subfolders are skipped. A link that leads nowhere is not, so that reading it reports it. */
static int tls_files_visit(const struct lb_certificate_config *of, const char *name,
			   lb_certificate_fn fn, void *arg, size_t *count)
{
	char cert[PATH_BYTES], key[PATH_BYTES], ocsp[PATH_BYTES];
	struct lb_certificate_config files = *of;
	struct stat st;

	if (tls_files_find(cert, of->cert, name, "") && !stat(cert, &st) && !S_ISREG(st.st_mode))
		return 0;
	files.cert = cert;
	files.key = tls_files_find(key, of->cert, name, ".key");
	files.ocsp = tls_files_find(ocsp, of->cert, name, ".ocsp");
	++*count;
	return fn(arg, &files);
}

int lb_config_each_in_folder(const struct lb_certificate_config *of, lb_certificate_fn fn,
			     void *arg)
{
	struct dirent **entries = NULL;
	size_t visited = 0;
	struct stat st;
	int count, err;

	if (!of->cert || stat(of->cert, &st) || !S_ISDIR(st.st_mode))
		return -ENOTDIR;
	count = scandir(of->cert, &entries, tls_files_is_certificate, alphasort);
	if (count < 0)
		return -errno;
	err = count > LB_TLS_FOLDER_FILES_MAX ? -E2BIG : 0;
	for (int i = 0; i < count; i++) {
		if (!err)
			err = tls_files_visit(of, entries[i]->d_name, fn, arg, &visited);
		free(entries[i]);
	}
	free(entries);
	return err || visited ? err : -ENODATA;
}

const char *lb_config_dhparam_file(const struct lb_tls_config *tls)
{
	static const char *const words[] = {"auto", "ffdhe2048", "ffdhe3072", "ffdhe4096"};

	for (size_t i = 0; tls->dhparam && i < LB_ARRAY_SIZE(words); i++)
		if (!strcmp(tls->dhparam, words[i]))
			return NULL;
	return tls->dhparam;
}
