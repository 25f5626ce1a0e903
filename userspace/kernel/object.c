/* SPDX-License-Identifier: MIT */
/* See object.h. This file must never know a particular object. */
#include "kernel/object.h"

#include <errno.h>
#include <pthread.h>
#include <stdio.h>
#include <string.h>

#include <bpf/bpf.h>
#include <bpf/libbpf.h>

#include "base/cleanup.h"
#include "kernel/libbpf_log.h"
#include "kernel/map_types.h"

/* The largest CONFIG_NR_CPUS that Linux allows. */
#define CPUS_MAX 8192
/*
 * The size of the buffer for the verifier's log. On kernels before 6.4 the load fails when the log
 * does not fit. Pages of the buffer that are never written cost nothing.
 */
#define VERIFIER_LOG_BYTES (1024u * 1024u)

/*
 * Whether the line is one of the statistics that close every log, good or bad: "processed 183 insns
 * (limit 1000000) ...".
 */
static bool object_is_statistics(const char *line, size_t len)
{
	static const char *const heads[] = {"processed ", "verification time ", "stack depth "};

	for (size_t i = 0; i < LB_ARRAY_SIZE(heads); i++)
		if (len >= strlen(heads[i]) && !strncmp(line, heads[i], strlen(heads[i])))
			return true;
	return false;
}

void lb_object_last_line(const char *log, char *ret, size_t size)
{
	const char *last = "";
	size_t last_len = 0;

	while (*log) {
		size_t len = strcspn(log, "\n");

		if (len && !object_is_statistics(log, len)) {
			last = log;
			last_len = len;
		}
		log += len;
		log += *log == '\n';
	}
	snprintf(ret, size, "%.*s", (int)last_len, last);
}

int lb_object_load(struct bpf_object_skeleton *skeleton, char *detail, size_t size)
{
	LB_AUTO_FREE char *log = calloc(1, VERIFIER_LOG_BYTES);
	struct bpf_program *prog;
	int r;

	detail[0] = '\0';
	if (!log)
		return -ENOMEM;
	bpf_object__for_each_program(prog, *skeleton->obj)
	{
		(void)bpf_program__set_log_buf(prog, log, VERIFIER_LOG_BYTES);
	}
	r = lb_map_types_load(skeleton);
	if (r)
		lb_object_last_line(log, detail, size);
	return r;
}

void lb_object_explain(const char *name, int err, char *detail, size_t size)
{
	if (!detail[0])
		snprintf(detail, size, "%s", lb_libbpf_log_cause());
	if (!detail[0])
		snprintf(detail, size, "cannot load %s: %s", name, strerror(-err));
}

int lb_object_sum(int fd, uint32_t key, uint64_t *ret, size_t count)
{
	/* Only the part for this host's CPUs is ever written, and takes memory. */
	static uint64_t values[CPUS_MAX * LB_OBJECT_COUNTERS_MAX];
	static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
	int cpus = libbpf_num_possible_cpus(), r;

	if (cpus < 0 || cpus > CPUS_MAX || count > LB_OBJECT_COUNTERS_MAX)
		return cpus < 0 ? cpus : -E2BIG;
	pthread_mutex_lock(&lock);
	r = bpf_map_lookup_elem(fd, &key, values);
	for (size_t i = 0; i < count && !r; i++) {
		ret[i] = 0;
		for (size_t cpu = 0; cpu < (size_t)cpus; cpu++)
			ret[i] += values[cpu * count + i];
	}
	pthread_mutex_unlock(&lock);
	return r;
}
