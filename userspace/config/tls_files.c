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

/* The entries of a folder, in the order of their names. Only links need further system calls. */
struct listing {
	const char *folder;
	struct dirent **entries;
	size_t count;
};

static void tls_files_listing_fini(struct listing *l)
{
	for (size_t i = 0; i < l->count; i++)
		free(l->entries[i]);
	free(l->entries);
}

static int tls_files_is_visible(const struct dirent *entry)
{
	return entry->d_name[0] != '.';
}

static int tls_files_compare(const struct dirent **a, const struct dirent **b)
{
	return strcmp((*a)->d_name, (*b)->d_name);
}

static int tls_files_compare_name(const void *name, const void *entry)
{
	return strcmp(name, (*(struct dirent *const *)entry)->d_name);
}

static bool tls_files_is_certificate(const struct dirent *entry)
{
	static const char *const companions[] = {".key", ".ocsp", ".issuer", ".sctl"};
	const char *ending = strrchr(entry->d_name, '.');

	for (size_t i = 0; ending && i < LB_ARRAY_SIZE(companions); i++)
		if (!strcmp(ending, companions[i]))
			return false;
	return true;
}

static bool tls_files_may_be_link(const struct dirent *entry)
{
	return entry->d_type == DT_LNK || entry->d_type == DT_UNKNOWN;
}

/* Writes the path of <name> with <ending> to <path>. Returns where the name begins in it. */
static const char *tls_files_join(char path[PATH_BYTES], const char *folder, const char *name,
				  const char *ending)
{
	char *end = stpcpy(path, folder);

	if (end[-1] != '/')
		*end++ = '/';
	stpcpy(stpcpy(end, name), ending);
	return end;
}

/* Writes the path of <name> with <ending> to <path>, and returns it. NULL: it does not exist. */
static char *tls_files_find(char path[PATH_BYTES], const struct listing *l, const char *name,
			    const char *ending)
{
	struct dirent **found = bsearch(tls_files_join(path, l->folder, name, ending), l->entries,
					l->count, sizeof(*l->entries), tls_files_compare_name);

	return !found || (tls_files_may_be_link(*found) && access(path, F_OK)) ? NULL : path;
}

/* Subfolders are skipped. A link that leads nowhere is not, so that reading it reports it. */
static bool tls_files_is_skipped(const struct dirent *entry, const char *path)
{
	struct stat st;

	if (!tls_files_may_be_link(entry))
		return entry->d_type != DT_REG;
	return !stat(path, &st) && !S_ISREG(st.st_mode);
}

static int tls_files_visit(const struct lb_certificate_config *of, const struct listing *l,
			   lb_certificate_fn fn, void *arg)
{
	char cert[PATH_BYTES], key[PATH_BYTES], ocsp[PATH_BYTES];
	struct lb_certificate_config files = *of;
	int err = 0;

	files.cert = NULL;
	for (size_t i = 0; i < l->count && !err; i++) {
		const struct dirent *entry = l->entries[i];

		(void)tls_files_join(cert, l->folder, entry->d_name, "");
		if (!tls_files_is_certificate(entry) || tls_files_is_skipped(entry, cert))
			continue;
		files.cert = cert;
		files.key = tls_files_find(key, l, entry->d_name, ".key");
		files.ocsp = tls_files_find(ocsp, l, entry->d_name, ".ocsp");
		err = fn(arg, &files);
	}
	return files.cert ? err : -ENODATA;
}

int lb_config_each_in_folder(const struct lb_certificate_config *of, lb_certificate_fn fn,
			     void *arg)
{
	LB_AUTO(tls_files_listing_fini) struct listing l = {.folder = of->cert};
	size_t certificates = 0;
	struct stat st;
	int count;

	/* stat(2) refuses a path of PATH_MAX bytes, so all paths in the folder fit PATH_BYTES. */
	if (!of->cert || stat(of->cert, &st) || !S_ISDIR(st.st_mode))
		return -ENOTDIR;
	count = scandir(of->cert, &l.entries, tls_files_is_visible, tls_files_compare);
	if (count < 0)
		return -errno;
	l.count = (size_t)count;
	for (size_t i = 0; i < l.count; i++)
		certificates += tls_files_is_certificate(l.entries[i]);
	return certificates > LB_TLS_FOLDER_FILES_MAX ? -E2BIG : tls_files_visit(of, &l, fn, arg);
}

const char *lb_config_dhparam_file(const struct lb_tls_config *tls)
{
	static const char *const words[] = {"auto", "ffdhe2048", "ffdhe3072", "ffdhe4096"};

	for (size_t i = 0; tls->dhparam && i < LB_ARRAY_SIZE(words); i++)
		if (!strcmp(tls->dhparam, words[i]))
			return NULL;
	return tls->dhparam;
}
