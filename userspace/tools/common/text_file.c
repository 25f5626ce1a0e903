/* SPDX-License-Identifier: MIT */
/* See text_file.h. */
#include "tools/common/text_file.h"

#include <errno.h>
#include <limits.h>
#include <sys/stat.h>

#include "base/cleanup.h"
#include "base/regular_file.h"

/* Another user may be able to write to the folder, so no existing file is ever opened. */
int lb_text_file_replace(const char *path, const char *text, mode_t mode)
{
	LB_AUTO_FCLOSE FILE *f = NULL;
	char fresh[PATH_MAX];
	int err;

	if (snprintf(fresh, sizeof(fresh), "%s~", path) >= (int)sizeof(fresh))
		return -ENAMETOOLONG;
	unlink(fresh);
	f = fopen(fresh, "wxe");
	if (f && !fchmod(fileno(f), mode) && fputs(text, f) >= 0 && !fflush(f) &&
	    !rename(fresh, path))
		return 0;
	err = -errno;
	unlink(fresh);
	return err;
}

int lb_text_file_read(const char *path, char *ret, size_t size)
{
	LB_AUTO_CLOSE int fd = lb_regular_file_open(path);
	size_t len = 0;
	int err = fd < 0 ? fd : lb_read_all(fd, ret, size - 1, &len);

	ret[len] = '\0';
	return err;
}
