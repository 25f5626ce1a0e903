/* SPDX-License-Identifier: MIT */
/*
 * Denies a thread access to the file system: landlock(7), Linux 5.13. This helps against an
 * attacker who can make our code open a file, a key for example. It does not help against an
 * attacker who can run code of his own in a thread, because that code reaches the memory of all
 * threads.
 */
#ifndef LB_BASE_LANDLOCK_H
#define LB_BASE_LANDLOCK_H

/*
 * From now on the calling thread, and threads that it starts, can open no file for reading, writing
 * or executing, list no directory, and create or remove no file or directory (EACCES). Descriptors
 * that are open already keep working. Needs no_new_privs. 0 or -errno: -ENOSYS or -EOPNOTSUPP
 * without Landlock, -EPERM where a container forbids it.
 */
int lb_landlock_no_files(void);

#endif
