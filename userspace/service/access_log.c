/* SPDX-License-Identifier: MIT */
/* See access_log.h. A log that is turned off stays, without an output, and keeps its counts. */
#include "service/access_log.h"

#include <string.h>

#include "base/cleanup.h"
#include "base/log.h"
#include "service/internal.h"
#include "service/parts/part.h"
#include "tcp/table/shard.h"
#include "worker.h"

static struct lb_access_log_opts log_opts_of(const struct lb_service *s,
					     const struct lb_config *config)
{
	const bool bursts = s->grafts || (lb_service_may_graft(s) && lb_parts_want_graft(config));

	return (struct lb_access_log_opts){
		.path = config->access_log.path,
		.facility = config->access_log.facility,
		.bursts = bursts ? lb_shards_for(s->workers_count) : 0,
		.workers = s->workers_count,
	};
}

int lb_service_open_log(struct lb_service *s)
{
	const struct lb_access_log_opts opts = log_opts_of(s, s->config);
	int err = opts.path ? lb_access_log_open(&s->access_log, &opts) : 0;

	if (err)
		lb_err("access_log: %s: %s", opts.path, strerror(-err));
	return err;
}

void lb_service_write_log_line(void *arg, uint32_t worker, const char *line, size_t len)
{
	lb_access_log_write(arg, worker, line, len);
}

static bool log_is_same_output(const struct lb_access_log_config *a,
			       const struct lb_access_log_config *b)
{
	if (!a->path || !b->path)
		return a->path == b->path;
	return !strcmp(a->path, b->path) && a->facility == b->facility;
}

int lb_log_change_prepare(struct lb_log_change *c, const struct lb_service *s,
			  const struct lb_config *fresh)
{
	const struct lb_access_log_opts opts = log_opts_of(s, fresh);
	int err;

	if (log_is_same_output(&s->config->access_log, &fresh->access_log))
		return 0;
	if (s->access_log)
		err = lb_access_log_target_new(&c->target, &opts);
	else
		err = lb_access_log_open(&c->log, &opts) ?: lb_access_log_start(c->log);
	if (err)
		lb_err("reload: access_log: %s: %s", opts.path ? opts.path : "off", strerror(-err));
	return err;
}

static void log_tell_worker(struct lb_worker *w, uint32_t index, void *arg)
{
	const struct lb_service *s = arg;
	const struct lb_access_log_config *config = &s->config->access_log;

	lb_worker_set_log(w, config->format, config->path ? lb_service_write_log_line : NULL,
			  s->access_log);
}

void lb_log_change_commit(struct lb_log_change *c, struct lb_service *s)
{
	bool on = s->config->access_log.path;

	if (c->log)
		__atomic_store_n(&s->access_log, LB_TAKE_PTR(c->log), __ATOMIC_RELEASE);
	/* No worker may write while the log has no output. */
	if (c->target && on)
		lb_access_log_switch(s->access_log, &c->target);
	lb_workers_do(s->workers, s->workers_count, log_tell_worker, s);
	if (c->target)
		lb_access_log_switch(s->access_log, &c->target);
}

void lb_log_change_fini(struct lb_log_change *c)
{
	lb_access_log_close(&c->log);
	lb_access_log_target_free(&c->target);
}
