/* SPDX-License-Identifier: MIT */
/* See config/inputs.h. */
#include "config/inputs.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

#include "base/array.h"

struct lb_config_stamp lb_config_stamp_of(const char *path)
{
	struct stat st;

	if (stat(path, &st))
		return (struct lb_config_stamp){0};
	return (struct lb_config_stamp){
		.device = st.st_dev,
		.inode = st.st_ino,
		.size = (uint64_t)st.st_size,
		.ctime_ns =
			(uint64_t)st.st_ctim.tv_sec * 1000000000u + (uint64_t)st.st_ctim.tv_nsec,
		.mode = st.st_mode,
		.user = st.st_uid,
		.group = st.st_gid,
	};
}

bool lb_config_stamp_is_same(const struct lb_config_stamp *a, const struct lb_config_stamp *b)
{
	return !memcmp(a, b, sizeof(*a));
}

int lb_config_inputs_add(struct lb_config_inputs *inputs, const char *path, bool folder,
			 bool listed)
{
	char *copy;

	if (LB_ARRAY_GROW(inputs->all, inputs->count))
		return -ENOMEM;
	copy = strdup(path);
	if (!copy)
		return -ENOMEM;
	inputs->all[inputs->count++] = (struct lb_config_input){.path = copy,
								.folder = folder,
								.listed = listed,
								.stamp = lb_config_stamp_of(path)};
	return 0;
}

void lb_config_inputs_fini(struct lb_config_inputs *inputs)
{
	for (size_t i = 0; i < inputs->count; i++)
		free(inputs->all[i].path);
	free(inputs->all);
	*inputs = (struct lb_config_inputs){0};
}
