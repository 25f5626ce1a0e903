/* SPDX-License-Identifier: MIT */
/* See fd_budget.h. */
#include "base/fd_budget.h"

#include <dirent.h>
#include <sys/resource.h>
#include <sys/stat.h>

/*
 * Descriptors that stay free: 16 clients of the admin socket and 16 of the metrics, and the files,
 * BPF objects and sockets of a reload or an upgrade.
 */
#define SPARE 96u
/*
 * The same for each worker: 8 listeners that a reload adds, a pair beyond the budget, and sockets
 * that it has for a moment, as when it closes a graft.
 */
#define SPARE_PER_WORKER 16u
/* A sixteenth of the budget is kept for rules with few sessions, up to this number of pairs. */
#define KEPT_MAX 256u

uint64_t lb_fds_open(void)
{
	uint64_t count = 0;
	struct stat all;
	DIR *dir;

	/* Since 6.2 the kernel tells it at once: a daemon may have a million descriptors. */
	if (!stat("/proc/self/fd", &all) && all.st_size > 0)
		return (uint64_t)all.st_size;
	dir = opendir("/proc/self/fd");
	if (!dir)
		return 0;
	while (readdir(dir))
		count++;
	closedir(dir);
	/* Without ".", ".." and the descriptor of the directory. */
	return count > 3 ? count - 3 : 0;
}

uint64_t lb_fds_raise_limit(void)
{
	struct rlimit limit;

	if (getrlimit(RLIMIT_NOFILE, &limit))
		return 1024;
	if (limit.rlim_cur < limit.rlim_max) {
		limit.rlim_cur = limit.rlim_max;
		if (setrlimit(RLIMIT_NOFILE, &limit))
			(void)getrlimit(RLIMIT_NOFILE, &limit);
	}
	return limit.rlim_cur;
}

static uint64_t budget_read(const uint64_t *member)
{
	return __atomic_load_n(member, __ATOMIC_RELAXED);
}

static uint64_t budget_minus(uint64_t a, uint64_t b)
{
	return a > b ? a - b : 0;
}

static uint64_t budget_min(uint64_t a, uint64_t b)
{
	return a < b ? a : b;
}

/* The pairs that are open in this process. */
static uint64_t budget_held(const struct lb_fd_budget *b)
{
	return budget_read(&b->sessions) + budget_read(&b->pipes) + budget_read(&b->ports) / 2;
}

static uint64_t budget_free(const struct lb_fd_budget *b)
{
	return budget_minus(budget_read(&b->max), budget_held(b) + budget_read(&b->coming));
}

void lb_fd_budget_set(struct lb_fd_budget *b, uint64_t limit, uint64_t open,
		      const struct lb_fd_needs *needs)
{
	uint64_t own = budget_minus(open, 2 * budget_held(b) + needs->listeners);
	uint64_t left, spare, max, kept;

	/* Sessions that have only one socket make <own> look smaller, so it never falls. */
	if (own > b->own)
		b->own = own;
	left = budget_minus(limit, b->own + needs->listeners + needs->checks);
	spare = budget_min(SPARE + (uint64_t)needs->workers * SPARE_PER_WORKER, left / 2);
	max = (left - spare) / 2;
	kept = needs->several_rules ? budget_min(max / 16, KEPT_MAX) : 0;
	__atomic_store_n(&b->max, max ? max : 1, __ATOMIC_RELAXED);
	__atomic_store_n(&b->kept, kept, __ATOMIC_RELAXED);
	/* One such rule can take about half of what is kept. */
	__atomic_store_n(&b->few, kept / 2 / needs->workers + 1, __ATOMIC_RELAXED);
	__atomic_store_n(&b->slack, spare / 4, __ATOMIC_RELAXED);
}

bool lb_fd_budget_allows_client(const struct lb_fd_budget *b, uint64_t sessions)
{
	return budget_free(b) > (sessions < budget_read(&b->few) ? 0 : budget_read(&b->kept));
}

bool lb_fd_budget_allows_pipe(const struct lb_fd_budget *b)
{
	return budget_free(b) > budget_read(&b->max) / 4;
}

bool lb_fd_budget_allows_port(const struct lb_fd_budget *b, bool needs)
{
	uint64_t quarter = budget_read(&b->max) / 4, ports = budget_read(&b->ports);

	if (needs && !lb_fd_budget_wants_ports(b))
		ports = budget_minus(ports, budget_read(&b->idle));
	return budget_free(b) && ports / 2 < (needs ? 3 * quarter : quarter);
}

bool lb_fd_budget_wants_ports(const struct lb_fd_budget *b)
{
	uint64_t max = budget_read(&b->max);

	return budget_free(b) < max / 8 && budget_read(&b->ports) / 2 > max / 4;
}

bool lb_fd_budget_arrive(struct lb_fd_budget *b)
{
	/* Only the main thread writes <coming>. */
	__atomic_store_n(&b->coming, budget_minus(budget_read(&b->coming), 1), __ATOMIC_RELAXED);
	return budget_held(b) < budget_read(&b->max) + budget_read(&b->slack);
}
