/* SPDX-License-Identifier: MIT */
/* See later_names.h. Without the file, rules are known by their names alone. */
#include "service/later_names.h"

#include <fcntl.h>
#include <string.h>

#include "base/cleanup.h"
#include "service/acl_file.h"
#include "service/instance.h"
#include "service/internal.h"

void lb_later_names_fini(struct lb_later_names *n)
{
	json_decref(LB_TAKE_PTR(n->outlines));
	lb_renames_fini(&n->renames);
}

/* After a failure, the next request tries again. */
static void later_names_read(struct lb_later_names *n, struct lb_service *s)
{
	FILE *in = lb_acl_file_open(lb_instance_dir(s->instance), LB_ACL_FILE, O_RDONLY);
	int err;

	if (!in) {
		n->file = (struct stat){0};
		return;
	}
	lb_later_names_fini(n);
	err = lb_acl_file_read_outlines(in, &n->outlines);
	(void)fclose(in);
	lb_service_hold(s);
	err = err ?: lb_renames_since(&n->renames, n->outlines, s->config);
	lb_service_let_go(s);
	if (err)
		n->file = (struct stat){0};
}

static bool later_names_has(const struct lb_later_names *n, const char *name)
{
	for (size_t i = 0; i < json_array_size(n->outlines); i++) {
		const json_t *its = json_object_get(json_array_get(n->outlines, i), "name");

		if (!strcmp(json_string_value(its) ?: "", name))
			return true;
	}
	return false;
}

const char *lb_later_names_find(struct lb_later_names *n, struct lb_service *s, const char *name)
{
	if (!lb_service_successor(s) || !s->instance)
		return name;
	if (lb_acl_file_notice(lb_instance_dir(s->instance), &n->file))
		later_names_read(n, s);
	/* The replies of this daemon show its own names, so these work while they are not taken. */
	return lb_renames_now(&n->renames, name) ?: later_names_has(n, name) ? NULL : name;
}
