/* SPDX-License-Identifier: MIT */
/*
 * Decides when queued lines reach the output, and which are lost when the output is too slow. Every
 * worker has a ring (one producer, one consumer, no locks). The writer thread copies whole lines
 * from all rings into one batch and writes it. This file must never make a worker wait. A worker
 * pays for a system call only when it has to wake the writer.
 */
#include "account/access_log.h"

#include <errno.h>
#include <inttypes.h>
#include <poll.h>
#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdlib.h>
#include <string.h>
#include <sys/eventfd.h>

#include "account/access_log_output.h"
#include "base/cleanup.h"
#include "base/clock.h"
#include "base/log.h"
#include "base/plural.h"

#define RING_BYTES (256u * 1024u)
/* Worker 0's ring with lb_access_log_opts.bursts: the lines of a full lb_nat_ring (lb/nat.h). */
#define BURST_BYTES (4096u * 1024u)

#define LINGER_MS  50 /* while there is traffic, the writer also reads the rings at this interval */
#define RETRY_MS   1000
#define LOSSES_MS  60000 /* least time between two warnings about lost lines */
#define GIVE_UP_MS 3000  /* time after the stop for writing the remaining lines */

/*
 * Values of wake_at: how full a ring must be before its worker wakes the writer.
 *
 *  WAKE_NEVER   The writer is working, or can only wait for the output.
 *  WAKE_HALF    The writer sleeps for LINGER_MS. It is woken earlier only if much has been queued.
 *  WAKE_ANY     The writer sleeps until any line is queued.
 */
#define WAKE_ANY   ((size_t)1)
#define WAKE_HALF  ((size_t)RING_BYTES / 2)
#define WAKE_NEVER SIZE_MAX

/*
 * <head> and <tail> count all bytes since the start and never wrap; both are always between two
 * lines.
 */
struct ring {
	_Atomic size_t head __attribute__((aligned(64))); /* written by the worker */
	_Atomic uint64_t dropped;
	char *data;
	size_t size;      /* of <data> */
	size_t tail_seen; /* value of <tail> that the worker read last */
	_Atomic size_t tail __attribute__((aligned(64))); /* written by the writer */
};

struct lb_access_log {
	_Atomic size_t wake_at;
	atomic_bool stop;
	atomic_int new_fd; /* set by lb_access_log_reopen(), taken by the writer; -1: none */
	int wake_fd;
	char *path;
	bool is_file; /* the output has a path, so it can be reopened after a rename */
	pthread_t thread;
	bool started;

	_Atomic uint64_t unsendable; /* lines that are too long for the output */

	/* The members up to <batch> are used by the writer alone. */
	struct lb_access_log_output output;
	bool idle;   /* the last round found no lines */
	int failing; /* errno of the failure that was logged last; 0: the output works */
	/* The number of lost lines at the last warning about them, and when the next may follow. */
	uint64_t lost, lost_next_ms;
	/* Bytes written and bytes held in <batch>, which always holds whole lines. */
	size_t done, len;
	char *batch; /* as large as the first ring, so that any full ring fits */

	unsigned workers;
	struct ring rings[];
};

/* --- the worker's side ------------------------------------------------------------------------ */

static bool log_has_room(const struct ring *ring, size_t head, size_t bytes)
{
	return bytes <= ring->size - (head - ring->tail_seen);
}

static void log_copy_in(struct ring *ring, size_t head, const char *from, size_t len)
{
	size_t at = head % ring->size, first = ring->size - at;

	if (first > len)
		first = len;
	memcpy(ring->data + at, from, first);
	memcpy(ring->data, from + first, len - first);
}

/*
 * The worker stores <head> and then looks at <wake_at>; the writer stores <wake_at> and then looks
 * at every <head>. All four are sequentially consistent, so at least one of them sees the other.
 */
static void log_wake_writer(struct lb_access_log *log, struct ring *ring, size_t head)
{
	size_t wake_at = atomic_load(&log->wake_at);

	if (head - ring->tail_seen < wake_at)
		return;
	ring->tail_seen = atomic_load_explicit(&ring->tail, memory_order_acquire);
	if (head - ring->tail_seen < wake_at)
		return;
	/* Several workers may arrive here at once; one of them makes the system call. */
	if (atomic_exchange(&log->wake_at, WAKE_NEVER) != WAKE_NEVER)
		eventfd_write(log->wake_fd, 1);
}

void lb_access_log_write(struct lb_access_log *log, unsigned worker, const char *line, size_t len)
{
	struct ring *ring;
	size_t head;

	if (!log)
		return;
	ring = &log->rings[worker];
	head = atomic_load_explicit(&ring->head, memory_order_relaxed);
	if (len < RING_BYTES && !log_has_room(ring, head, len + 1))
		ring->tail_seen = atomic_load_explicit(&ring->tail, memory_order_acquire);
	if (len >= RING_BYTES || !log_has_room(ring, head, len + 1)) {
		atomic_fetch_add_explicit(&ring->dropped, 1, memory_order_relaxed);
		return;
	}
	log_copy_in(ring, head, line, len);
	ring->data[(head + len) % ring->size] = '\n';
	head += len + 1;
	atomic_store(&ring->head, head);
	log_wake_writer(log, ring, head);
}

uint64_t lb_access_log_dropped(const struct lb_access_log *log)
{
	uint64_t sum = 0;

	if (log)
		sum = atomic_load_explicit(&log->unsendable, memory_order_relaxed);
	for (unsigned i = 0; log && i < log->workers; i++)
		sum += atomic_load_explicit(&log->rings[i].dropped, memory_order_relaxed);
	return sum;
}

/* --- the writer: rings to batch --------------------------------------------------------------- */

static size_t log_ring_used(const struct ring *ring)
{
	return atomic_load(&ring->head) - atomic_load_explicit(&ring->tail, memory_order_relaxed);
}

/* Moves <len> bytes, whole lines, to the end of the batch and frees their space in the ring. */
static void log_take(struct lb_access_log *log, struct ring *ring, size_t len)
{
	size_t tail = atomic_load_explicit(&ring->tail, memory_order_relaxed);
	size_t at = tail % ring->size, first = ring->size - at;

	if (!len)
		return;
	if (first > len)
		first = len;
	memcpy(log->batch + log->len, ring->data + at, first);
	memcpy(log->batch + log->len + first, ring->data, len - first);
	log->len += len;
	log->idle = false;
	atomic_store_explicit(&ring->tail, tail + len, memory_order_release);
}

/* --- the writer: batch to output -------------------------------------------------------------- */

/* Drops the first line of the batch, which the output will never accept, and counts it. */
static void log_drop_first(struct lb_access_log *log)
{
	const char *text = log->batch + log->done, *end = memchr(text, '\n', log->len - log->done);

	log->done = end ? (size_t)(end + 1 - log->batch) : log->len;
	atomic_fetch_add_explicit(&log->unsendable, 1, memory_order_relaxed);
}

/*
 * Writes the batch. Returns 0, -EAGAIN when the output is full, or another -errno. Bytes that were
 * not written stay in the batch.
 */
static int log_flush(struct lb_access_log *log)
{
	while (log->done < log->len) {
		ssize_t written = lb_access_log_output_write(&log->output, log->batch + log->done,
							     log->len - log->done);

		if (written == -EMSGSIZE)
			log_drop_first(log);
		else if (written < 0)
			return (int)written;
		else
			log->done += (size_t)written;
	}
	log->done = log->len = 0;
	return 0;
}

/* Writes everything that is queued. Returns 0 or the error of log_flush(). */
static int log_write_out(struct lb_access_log *log)
{
	int err = log_flush(log);

	log->idle = true;
	for (unsigned i = 0; i < log->workers && !err; i++) {
		struct ring *ring = &log->rings[i];
		size_t used = log_ring_used(ring);

		if (used > log->rings[0].size - log->len)
			err = log_flush(log);
		if (!err)
			log_take(log, ring, used);
	}
	return err ? err : log_flush(log);
}

static void log_take_new_output(struct lb_access_log *log)
{
	int fd = atomic_exchange(&log->new_fd, -1);

	if (fd < 0)
		return;
	lb_access_log_output_close(&log->output);
	lb_access_log_output_set(&log->output, fd);
	/*
	 * Invariant I1: the old file may have become full in the middle of a line. The new file
	 * then begins with that whole line.
	 */
	while (log->done && log->batch[log->done - 1] != '\n')
		log->done--;
}

/* --- the writer: its thread ------------------------------------------------------------------- */

/* Logs when the output fails and when it works again, but not every failure in between. */
static void log_report(struct lb_access_log *log, int err)
{
	if (err && err != -EAGAIN && err != -log->failing) {
		log->failing = errno = -err;
		lb_warn("access log %s: %m; lines are kept until the buffer is full", log->path);
	} else if (!err && log->failing) {
		log->failing = 0;
		lb_info("access log %s: written again, %s lost so far", log->path,
			LB_COUNTED(lb_access_log_dropped(log), "line"));
	}
}

/* Warns if lines were lost since the last warning: once in LOSSES_MS, and in the <last> round. */
static void log_report_losses(struct lb_access_log *log, bool last)
{
	uint64_t lost = lb_access_log_dropped(log);

	if (lost == log->lost || (!last && lb_clock_ms() < log->lost_next_ms))
		return;
	lb_warn("access log %s: %s lost: the output was too slow or broken", log->path,
		LB_COUNTED(lost - log->lost, "line"));
	log->lost = lost;
	log->lost_next_ms = lb_clock_ms() + LOSSES_MS;
}

static bool log_any_queued(const struct lb_access_log *log)
{
	for (unsigned i = 0; i < log->workers; i++) {
		if (log_ring_used(&log->rings[i]))
			return true;
	}
	return false;
}

/* Sleeps until another round makes sense. <err> is the result of the last round. */
static void log_wait_for_reason(struct lb_access_log *log, int err)
{
	struct pollfd fds[2] = {{.fd = log->wake_fd, .events = POLLIN},
				{.fd = -1, .events = POLLOUT}};
	size_t wake_at = WAKE_NEVER;
	int timeout = RETRY_MS;
	eventfd_t ignored;

	if (err == -EAGAIN) {
		fds[1].fd = log->output.stream.fd;
	} else if (!err) {
		wake_at = log->idle ? WAKE_ANY : WAKE_HALF;
		timeout = log->idle ? LOSSES_MS : LINGER_MS;
	}
	atomic_store(&log->wake_at, wake_at);
	if (wake_at == WAKE_ANY && log_any_queued(log))
		timeout = 0;
	poll(fds, 2, timeout);
	atomic_store(&log->wake_at, WAKE_NEVER);
	if (fds[0].revents)
		eventfd_read(log->wake_fd, &ignored);
}

/* Counts the lines that will never be written. */
static size_t log_count_left(const struct lb_access_log *log)
{
	size_t lines = 0;

	for (size_t i = log->done; i < log->len; i++)
		lines += log->batch[i] == '\n';
	for (unsigned i = 0; i < log->workers; i++) {
		const struct ring *ring = &log->rings[i];

		for (size_t at = atomic_load(&ring->tail); at != atomic_load(&ring->head); at++)
			lines += ring->data[at % ring->size] == '\n';
	}
	return lines;
}

static void *log_writer_main(void *arg)
{
	struct lb_access_log *log = arg;
	uint64_t give_up_ms = 0;
	int err;

	for (;;) {
		/*
		 * <stop> is read before the round, so the round includes all lines that were queued
		 * before the stop.
		 */
		bool stop = atomic_load(&log->stop);

		log_take_new_output(log);
		err = log_write_out(log);
		log_report(log, err);
		log_report_losses(log, false);
		if (stop) {
			if (!give_up_ms)
				give_up_ms = lb_clock_ms() + GIVE_UP_MS;
			/* A slow reader gets more time. Other errors will not disappear now. */
			if (err != -EAGAIN || lb_clock_ms() >= give_up_ms)
				break;
		}
		log_wait_for_reason(log, err);
	}
	log_report_losses(log, true);
	if (err)
		lb_warn("access log %s: ended with %s not written", log->path,
			LB_COUNTED(log_count_left(log), "line"));
	return NULL;
}

/*
 * Starts the writer with all signals blocked: they are for the main thread. Writing to a pipe
 * without reader then returns EPIPE and sends no SIGPIPE.
 */
static int log_start_writer(struct lb_access_log *log)
{
	sigset_t all, old;
	int err;

	sigfillset(&all);
	pthread_sigmask(SIG_SETMASK, &all, &old);
	err = pthread_create(&log->thread, NULL, log_writer_main, log);
	pthread_sigmask(SIG_SETMASK, &old, NULL);
	if (err)
		return -err;
	pthread_setname_np(log->thread, "lb-access-log");
	return 0;
}

/* --- open, reopen, close ---------------------------------------------------------------------- */

static void log_free_log(struct lb_access_log **log)
{
	int new_fd;

	if (!*log)
		return;
	new_fd = atomic_load(&(*log)->new_fd);
	if (new_fd >= 0)
		close(new_fd);
	if ((*log)->wake_fd >= 0)
		close((*log)->wake_fd);
	lb_access_log_output_close(&(*log)->output);
	for (unsigned i = 0; i < (*log)->workers; i++)
		free((*log)->rings[i].data);
	free((*log)->batch);
	free((*log)->path);
	free(*log);
	*log = NULL;
}

/*
 * Allocates everything except the thread. NULL: out of memory. The rings are not written to here,
 * so they take no memory before they are used.
 */
static struct lb_access_log *log_alloc_log(const struct lb_access_log_opts *opts)
{
	size_t size = sizeof(struct lb_access_log) + opts->workers * sizeof(struct ring);
	struct lb_access_log *log = aligned_alloc(_Alignof(struct lb_access_log), size);
	size_t first = opts->bursts ? BURST_BYTES : RING_BYTES;
	bool whole = true;

	if (!log)
		return NULL;
	memset(log, 0, size);
	log->output.stream.fd = log->wake_fd = -1;
	atomic_init(&log->new_fd, -1);
	atomic_init(&log->wake_at, WAKE_NEVER);
	log->workers = opts->workers;
	for (unsigned i = 0; i < log->workers; i++) {
		log->rings[i].size = i ? RING_BYTES : first;
		log->rings[i].data = malloc(log->rings[i].size);
		whole = whole && log->rings[i].data;
	}
	log->batch = malloc(first);
	log->path = strdup(opts->path);
	if (!whole || !log->batch || !log->path)
		log_free_log(&log);
	return log;
}

static int log_open_output(struct lb_access_log *log, const struct lb_access_log_opts *opts)
{
	int fd;

	if (!strcmp(opts->path, LB_ACCESS_LOG_SYSLOG)) {
		lb_access_log_output_set_syslog(
			&log->output, opts->socket ? opts->socket : LB_SYSLOG_PATH, opts->facility);
		return 0;
	}
	fd = lb_access_log_output_open(opts->path);
	if (fd < 0)
		return fd;
	lb_access_log_output_set(&log->output, fd);
	log->is_file = lb_access_log_output_is_file(opts->path);
	return 0;
}

int lb_access_log_open(struct lb_access_log **ret, const struct lb_access_log_opts *opts)
{
	LB_AUTO(log_free_log) struct lb_access_log *log = log_alloc_log(opts);
	int err;

	if (!log)
		return -ENOMEM;
	err = log_open_output(log, opts);
	if (err)
		return err;
	log->wake_fd = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
	if (log->wake_fd < 0)
		return -errno;
	*ret = LB_TAKE_PTR(log);
	return 0;
}

int lb_access_log_start(struct lb_access_log *log)
{
	int err;

	if (!log)
		return 0;
	err = log_start_writer(log);
	log->started = !err;
	return err;
}

int lb_access_log_reopen(struct lb_access_log *log)
{
	int fd, untaken;

	if (!log || !log->is_file)
		return -ENOTSUP;
	fd = lb_access_log_output_open(log->path);
	if (fd < 0)
		return fd;
	untaken = atomic_exchange(&log->new_fd, fd);
	if (untaken >= 0)
		close(untaken);
	eventfd_write(log->wake_fd, 1);
	return 0;
}

void lb_access_log_close(struct lb_access_log **log)
{
	if (!*log)
		return;
	if ((*log)->started) {
		atomic_store(&(*log)->stop, true);
		eventfd_write((*log)->wake_fd, 1);
		pthread_join((*log)->thread, NULL);
	}
	log_free_log(log);
}
