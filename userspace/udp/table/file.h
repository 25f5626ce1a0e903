/* SPDX-License-Identifier: MIT */
/* A table of UDP flows in a file or a memfd, which this process maps. Main thread. */
#ifndef LB_UDP_TABLE_FILE_H
#define LB_UDP_TABLE_FILE_H

#include "udp/table/table.h"

/* All zero: there is none. */
struct lb_udp_table_file {
	struct lb_udp_table table;
	void *memory;
	size_t bytes;
	int fd;
};

/* Whether the file system of <fd> rewrites a mapped file without needing further room. */
bool lb_udp_file_is_written_in_place(int fd);
/*
 * Makes an empty table in the empty file <fd>, or with -1 in a memfd. A file gets all its blocks
 * now, so that no write raises SIGBUS. Returns 0 or -errno, and takes <fd> in both cases.
 */
int lb_udp_table_file_make(struct lb_udp_table_file *ret, int fd, uint32_t entries);
/*
 * Maps the table that another daemon has made in <fd>, and takes <fd> in any case. Returns NULL, or
 * why the table cannot be used.
 */
const char *lb_udp_table_file_open(struct lb_udp_table_file *ret, int fd);
void lb_udp_table_file_close(struct lb_udp_table_file *f);

#endif
