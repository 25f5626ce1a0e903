/* SPDX-License-Identifier: MIT */
/*
 * The access log. Workers queue lines, and a separate thread writes them. A worker never waits for
 * the output: its lines go into a ring. When the output is slow or broken and the ring is full,
 * lines are dropped and counted.
 *
 * Invariants
 *  I1  A line is in the output whole and unmixed, or not at all. The one exception: a file system
 *      that is full in the middle of a line and stays so until the end. Or a connection to a
 *      syslog server that breaks there; the next one begins with that whole line.
 *  I2  Lines of one worker keep their order.
 *  I3  lb_access_log_close() returns within half a minute, whatever the output does, unless the
 *      kernel itself holds a write(2) to a file.
 */
#ifndef LB_ACCOUNT_ACCESS_LOG_H
#define LB_ACCOUNT_ACCESS_LOG_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct lb_access_log;
struct lb_access_log_target;

#define LB_ACCESS_LOG_SYSLOG "syslog"

struct lb_access_log_opts {
	/*
	 * "stdout", "stderr", LB_ACCESS_LOG_SYSLOG, a syslog server (config/syslog.h) or the
	 * path of a file. Lines are appended to the file. If it does not exist, it is created with
	 * mode 0640. NULL: lines are dropped.
	 */
	const char *path;
	int facility;       /* syslog facility: LOG_DAEMON and so on */
	const char *socket; /* socket of the syslog, borrowed; NULL: LB_SYSLOG_PATH */
	unsigned workers;
	unsigned bursts; /* so many workers, from 0 on, may write thousands of lines at once */
};

/* Whether such a <path> names a file. */
bool lb_access_log_is_file(const char *path);

/*
 * Opens the output. A named pipe must have a reader, else the result is -ENXIO. The syslog need not
 * run yet. Returns 0, or -errno with *ret untouched.
 */
int lb_access_log_open(struct lb_access_log **ret, const struct lb_access_log_opts *opts);

/*
 * Starts the writing thread, which inherits the caller's capabilities: open the log, drop
 * privileges, then start. Call it once, before the first line. Returns 0 or -errno.
 */
int lb_access_log_start(struct lb_access_log *log);

/*
 * Queues one line, given without its newline. Only the thread of <worker> (0..workers-1) may call
 * it. Never blocks. <log> may be NULL: the access log is switched off.
 */
void lb_access_log_write(struct lb_access_log *log, unsigned worker, const char *line, size_t len);

/* The daemon ends, so all flows may end at once: keeps far more lines. Call it once. */
void lb_access_log_expect_end(struct lb_access_log *log);

/*
 * Number of lines lost so far. A line is lost when the ring is full, or when the line is larger
 * than a ring or a datagram may be, or when ICMP refuses its datagram. Any thread.
 */
uint64_t lb_access_log_dropped(const struct lb_access_log *log);

/*
 * Opens the file again by its name, after it has been renamed. Lines that are already queued may
 * still go to the old file, which is closed within a second. Returns 0; -ENOTSUP when the output is
 * no file (stdout, stderr and the syslog stay open); or -errno, and the old file stays in use. Any
 * thread, one at a time.
 */
int lb_access_log_reopen(struct lb_access_log *log);

/* Opens the output of <opts> for lb_access_log_switch(). Returns as lb_access_log_open() does. */
int lb_access_log_target_new(struct lb_access_log_target **ret,
			     const struct lb_access_log_opts *opts);
void lb_access_log_target_free(struct lb_access_log_target **t);
/*
 * Takes over *t as the output, without waiting. Queued lines that the old output does not take at
 * once go to the new one. Same thread as lb_access_log_reopen().
 */
void lb_access_log_switch(struct lb_access_log *log, struct lb_access_log_target **t);

/*
 * Writes all queued lines, ends the thread and sets *log to NULL. No worker may write any more. A
 * slow output gets 30 s, but may stall for only three, a syslog server for one. A broken output
 * gets no more time. Lines that remain are lost, and their number is written to the daemon's log.
 */
void lb_access_log_close(struct lb_access_log **log);

#endif
