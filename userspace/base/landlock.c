/* SPDX-License-Identifier: MIT */
/* See landlock.h. glibc has no wrappers for the system calls of Landlock. */
#include "base/landlock.h"

#include <errno.h>
#include <stdint.h>
#include <sys/syscall.h>
#include <unistd.h>

#include <linux/landlock.h>

#include "base/cleanup.h"

/*
 * All access rights of Landlock's first version. Rights of later versions need one of these first,
 * except for truncate(2).
 */
#define ALL_FILES ((uint64_t)(LANDLOCK_ACCESS_FS_MAKE_SYM << 1) - 1)
/* Since Linux 6.2, version 3. The headers of Debian 12 do not have it. */
#define TRUNCATE_VERSION 3
#define TRUNCATE         (1ull << 14)

/* The access rights that this kernel can deny. */
static uint64_t landlock_rights(void)
{
	long version =
		syscall(SYS_landlock_create_ruleset, NULL, 0, LANDLOCK_CREATE_RULESET_VERSION);

	return version >= TRUNCATE_VERSION ? ALL_FILES | TRUNCATE : ALL_FILES;
}

int lb_landlock_no_files(void)
{
	const struct landlock_ruleset_attr attr = {.handled_access_fs = landlock_rights()};
	LB_AUTO_CLOSE int ruleset =
		(int)syscall(SYS_landlock_create_ruleset, &attr, sizeof(attr.handled_access_fs), 0);

	/* Landlock denies every access that no rule allows. */
	if (ruleset < 0 || syscall(SYS_landlock_restrict_self, ruleset, 0))
		return -errno;
	return 0;
}
