/* SPDX-License-Identifier: MIT */
/*
 * Looks in the <size> bytes at <data> for the causes of syntax errors that editors do not show, and
 * that libyaml does not name. Lines and columns count from 0, as libyaml's do.
 */
#ifndef LB_CONFIG_YAML_CAUSES_H
#define LB_CONFIG_YAML_CAUSES_H

#include <stdbool.h>
#include <stddef.h>

struct lb_yaml_place {
	size_t line, column;
};

/* Computes line and column of the byte at <offset>. */
struct lb_yaml_place lb_yaml_place_of(const char *data, size_t size, size_t offset);
/* YAML forbids tabs in the indentation. */
bool lb_yaml_is_indented_by_tab(const char *data, size_t size, size_t line);
/*
 * Writes the end of a message to <buf> if a character near <line> looks like a space, but is none
 * for YAML. Otherwise <buf> becomes "".
 */
void lb_yaml_suspect_odd_blank(const char *data, size_t size, size_t line, char *buf, size_t room);

#endif
