/* SPDX-License-Identifier: MIT */
/* See config/kept_files.h. The two configurations differ in their backends alone. */
#include "config/kept_files.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include "base/cleanup.h"
#include "base/name_index.h"

static int kept_copy_dated(struct lb_dated_files *to, const struct lb_dated_files *from)
{
	if (!from->count)
		return 0;
	to->all = calloc(from->count, sizeof(*to->all));
	if (!to->all)
		return -ENOMEM;
	for (; to->count < from->count; to->count++) {
		to->all[to->count] = from->all[to->count];
		to->all[to->count].path = strdup(from->all[to->count].path);
		if (!to->all[to->count].path)
			return -ENOMEM;
	}
	return 0;
}

static int kept_copy_tls(struct lb_tls_config *to, const struct lb_tls_config *from)
{
	memcpy(to->files, from->files, sizeof(to->files));
	return kept_copy_dated(&to->dated, &from->dated);
}

static int kept_copy_backend_tls(struct lb_backend_tls_config *to,
				 const struct lb_backend_tls_config *from)
{
	memcpy(to->files, from->files, sizeof(to->files));
	return kept_copy_dated(&to->dated, &from->dated);
}

static int kept_copy_check(struct lb_health_check_config *to,
			   const struct lb_health_check_config *from)
{
	if (from->password_in_file) {
		to->password_in_file = strdup(from->password_in_file);
		if (!to->password_in_file)
			return -ENOMEM;
	}
	return kept_copy_backend_tls(&to->tls_settings, &from->tls_settings);
}

static int kept_copy_backends(struct lb_backend_config *to, size_t count,
			      const struct lb_backend_config *from, size_t from_count)
{
	LB_AUTO(lb_name_index_fini) struct lb_name_index index = {0};
	int err = lb_name_index_init(&index, from_count);

	for (size_t i = 0; i < from_count && !err; i++)
		if (from[i].check.tls_settings.enabled)
			(void)lb_name_index_add(&index, NULL, from[i].addr, &from[i]);
	for (size_t i = 0; i < count && !err; i++) {
		const struct lb_backend_config *was;

		if (!to[i].check.tls_settings.enabled)
			continue;
		was = lb_name_index_find(&index, NULL, to[i].addr);
		err = was ? kept_copy_backend_tls(&to[i].check.tls_settings,
						  &was->check.tls_settings)
			  : -ENOENT;
	}
	return err;
}

/* Copies the members that struct lb_rule_config and struct lb_sni_config both have. */
#define COPY_FILES(to, from) \
	(kept_copy_tls(&(to)->tls, &(from)->tls)                                                 \
		 ?: kept_copy_backend_tls(&(to)->backend_tls, &(from)->backend_tls)              \
		 ?: kept_copy_check(&(to)->health_check, &(from)->health_check)                  \
		 ?: kept_copy_backends((to)->backends, (to)->backends_count, (from)->backends,   \
				       (from)->backends_count))

static int kept_copy_rule(struct lb_rule_config *to, const struct lb_rule_config *from)
{
	int err = to->sni_count == from->sni_count ? COPY_FILES(to, from) : -ENOENT;

	for (size_t i = 0; i < to->sni_count && !err; i++)
		err = COPY_FILES(&to->sni[i], &from->sni[i]);
	return err;
}

int lb_config_keep_files(struct lb_config *config, const struct lb_config *before)
{
	int err = config->rules_count == before->rules_count ? 0 : -ENOENT;

	for (size_t i = 0; i < config->rules_count && !err; i++)
		if (!config->rules[i].is_reused && config->rules[i].reads_files)
			err = kept_copy_rule(&config->rules[i], &before->rules[i]);
	return err;
}
