/* SPDX-License-Identifier: MIT */
/* See config/inputs.h. */
#include "config/inputs.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

struct lb_config_stamp lb_config_stamp_of(const char *path)
{
	struct stat st;

	if (stat(path, &st))
		return (struct lb_config_stamp){0};
	return (struct lb_config_stamp){st.st_dev, st.st_ino, (uint64_t)st.st_size,
					(uint64_t)st.st_mtim.tv_sec * 1000000000u +
						(uint64_t)st.st_mtim.tv_nsec};
}

bool lb_config_stamp_is_same(const struct lb_config_stamp *a, const struct lb_config_stamp *b)
{
	return !memcmp(a, b, sizeof(*a));
}

int lb_config_inputs_add(struct lb_config_inputs *inputs, const char *path, bool folder,
			 bool listed)
{
	struct lb_config_input *all = inputs->all;
	char *copy;

	/* The array is full whenever <count> is a power of two. */
	if ((inputs->count & (inputs->count - 1)) == 0) {
		all = realloc(all, (inputs->count ? inputs->count * 2 : 1) * sizeof(*all));
		if (!all)
			return -ENOMEM;
		inputs->all = all;
	}
	copy = strdup(path);
	if (!copy)
		return -ENOMEM;
	all[inputs->count++] = (struct lb_config_input){.path = copy,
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
