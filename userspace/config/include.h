/* SPDX-License-Identifier: MIT */
/*
 * Reads a configuration file and all that it includes into one tree, with `!env` expanded.
 *
 * An included file is a mapping of top-level keys, or empty. The rules of a file come before those
 * of the files that it includes. Every other key may stand in one file only. Anchors belong to
 * their file. The limits of yaml.h hold for all files together.
 *
 * The lines of all files have one numbering in the tree and in messages, until
 * lb_config_locations_settle() gives each message its file.
 */
#ifndef LB_CONFIG_INCLUDE_H
#define LB_CONFIG_INCLUDE_H

#include "config/inputs.h"
#include "config/notices.h"
#include "config/yaml.h"

struct lb_reuse;

/* Longest chain of files that include each other, without the main file. */
#define LB_CONFIG_INCLUDE_DEPTH_MAX 8u

/*
 * The main file <path> may be a pipe. Returns 0; -EINVAL with errors in <notices>; -ENOMEM; or the
 * error of reading <path>. The caller frees *doc and <inputs>, also after a failure. The rules that
 * <reuse> skips are placeholders in the tree.
 */
int lb_config_include_read(struct lb_yaml **doc, struct lb_config_inputs *inputs, const char *path,
			   struct lb_reuse *reuse, struct lb_config_notices *notices);

/* The same for the texts that an earlier call has kept in <texts>. No file is opened. */
int lb_config_include_again(struct lb_yaml **doc, struct lb_config_inputs *inputs,
			    const struct lb_config_inputs *texts, struct lb_reuse *reuse,
			    struct lb_config_notices *notices);

/* The same for bytes in memory. They cannot include files, and see no environment variable. */
int lb_config_include_parse(struct lb_yaml **doc, const char *data, size_t size,
			    struct lb_config_notices *notices);

/*
 * Finds the inputs of the configuration at <path>, even if the files have mistakes, with the paths
 * at which nothing is. Parses only the files that may include others, reports nothing, and never
 * waits for a pipe.
 */
int lb_config_include_find(struct lb_config_inputs *inputs, const char *path);

#endif
