/* SPDX-License-Identifier: MIT */
/* Makes the structs of config.h from files. No other file of this folder may use it. */
#ifndef LB_CONFIG_LOAD_H
#define LB_CONFIG_LOAD_H

#include "config/config.h"

/*
 * Checks the files that lb.yaml names, such as certificates and keys. <root> is the tree that
 * <config> was read from: it tells line numbers. The function adds its messages to <notices>, and
 * digests of the files to <config>.
 */
typedef void (*lb_config_extra_check)(struct lb_config *config, const struct lb_yaml_node *root,
				      struct lb_config_notices *notices);

/*
 * Reads and checks the file at <path>. <notices> starts from zeros, belongs to the caller and
 * receives all messages: warnings, and at least one error on failure, except when memory runs out.
 * When the file has no `workers`, the environment variable NUM_ACCEPTORS sets it.
 * <extra_check> (may be NULL) is called after all other checks have passed.
 *
 * Returns 0 with *ret to be freed by lb_config_free(); -EINVAL when the file is not acceptable;
 * -ENOMEM; or the error of reading the file (-ENOENT, -EISDIR, -EFBIG ..). *ret is untouched on
 * failure. Blocks; any thread.
 */
int lb_config_load(struct lb_config **ret, const char *path, lb_config_extra_check extra_check,
		   struct lb_config_notices *notices);

/* What a configuration is made of. */
struct lb_config_origin {
	const char *path;
	/*
	 * The inputs of a loaded configuration, whose texts replace the files; NULL: read <path>.
	 */
	const struct lb_config_inputs *texts;
	const struct lb_config_edits *edits; /* NULL: there are none */
	/* An earlier configuration, whose unchanged parts save work (config/reuse.h); or NULL. */
	const struct lb_config *before;
	/* With <texts> and <before>, the files that the texts name are read only if this is set. */
	bool reads_files;
	struct lb_config_trace *trace; /* all zero, and the load fills it; NULL: it is not wanted */
};
/*
 * Like lb_config_load(). A load that reads no file takes over what <before> has found in them, and
 * does not call <extra_check>. It reads them after all if a backend returns with files of its own.
 */
int lb_config_load_from(struct lb_config **ret, const struct lb_config_origin *origin,
			lb_config_extra_check extra_check, struct lb_config_notices *notices);

/*
 * Like lb_config_load() for bytes in memory. It refuses `include` and host names in `listen`, and
 * takes every environment variable as unset. Pure: any thread, any time.
 */
int lb_config_parse(struct lb_config **ret, const char *data, size_t size,
		    struct lb_config_notices *notices);

/*
 * Writes the canonical form: every key that is in effect, defaults filled in, numbers in base
 * units. Loading the output and printing it again gives the same text. Write errors are left in
 * <out> for the caller to check.
 */
void lb_config_print(const struct lb_config *config, FILE *out);

/* *config may be NULL, and becomes NULL. No thread may still read the configuration. */
void lb_config_free(struct lb_config **config);

#endif
