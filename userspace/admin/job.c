/* SPDX-License-Identifier: MIT */
/* See job.h. This file must know neither the socket nor a command. */
#include "admin/job.h"

#include <stdlib.h>

#include "base/cleanup.h"

static void job_free(struct lb_admin_job *job)
{
	if (job->drop)
		job->drop(job);
	free(job->work);
	free(job->own_rule);
	lb_timer_stop(job->loop, &job->timer);
	lb_list_remove(&job->node);
	lb_admin_text_fini(&job->reply);
	json_decref(job->head);
	free(job);
}

/* Continues a job that is back. Several callers may notice that, but only one calls next(). */
static void job_next(struct lb_admin_job *job)
{
	if (__atomic_exchange_n(&job->woken, false, __ATOMIC_ACQ_REL))
		job->next(job);
}

void lb_admin_jobs_continue(void *jobs)
{
	struct lb_list *all = &((struct lb_admin_jobs *)jobs)->all;

	for (struct lb_list *node = all->next, *next; node != all; node = next) {
		next = node->next;
		job_next(lb_container_of(node, struct lb_admin_job, node));
	}
}

void *lb_admin_job_work(struct lb_admin_job *job, size_t size,
			void (*drop)(struct lb_admin_job *job))
{
	job->work = calloc(1, size);
	if (!job->work) {
		lb_admin_job_refuse(job, "out of memory");
		return NULL;
	}
	job->drop = drop;
	return job->work;
}

static void job_on_waited(struct lb_timer *t)
{
	struct lb_admin_job *job = lb_container_of(t, struct lb_admin_job, timer);

	job->next(job);
}

void lb_admin_jobs_add(struct lb_admin_jobs *jobs, struct lb_admin_job *job)
{
	job->jobs = jobs;
	lb_timer_init(&job->timer, job_on_waited);
	lb_list_append(&jobs->all, &job->node);
}

void lb_admin_job_wait(struct lb_admin_job *job, uint64_t ms,
		       void (*next)(struct lb_admin_job *job))
{
	job->next = next;
	lb_timer_start(job->loop, &job->timer, ms);
}

void lb_admin_job_defer(struct lb_admin_job *job, void (*next)(struct lb_admin_job *job))
{
	job->next = next;
	job->jobs->left++;
}

void lb_admin_job_undefer(struct lb_admin_job *job)
{
	job->jobs->left--;
}

void lb_admin_job_back(struct lb_admin_job *job)
{
	struct lb_admin_jobs *jobs = job->jobs;
	struct lb_loop *loop = job->loop;

	__atomic_store_n(&job->woken, true, __ATOMIC_RELEASE);
	/*
	 * The admin thread may free the job as soon as it is woken. If lb_loop_post() has no
	 * memory, the timer of a client finds the job.
	 */
	(void)lb_loop_post(loop, lb_admin_jobs_continue, jobs);
	lb_complete(&jobs->back);
}

void lb_admin_job_end(struct lb_admin_job *job)
{
	if (job->reply.failed)
		lb_admin_text_refuse(&job->reply, "the reply is too large: ask for less of it");
	if (job->client)
		job->jobs->reply(job->client, &job->reply);
	job_free(job);
}

void lb_admin_job_refuse(struct lb_admin_job *job, const char *why)
{
	lb_admin_text_refuse(&job->reply, why);
	lb_admin_job_end(job);
}

void lb_admin_job_answer(struct lb_admin_job *job, json_t *head)
{
	if (!head) {
		lb_admin_job_refuse(job, "out of memory");
		return;
	}
	lb_admin_text_begin(&job->reply, head);
	lb_admin_text_end(&job->reply);
	lb_admin_job_end(job);
}

void lb_admin_jobs_fini(struct lb_admin_jobs *jobs)
{
	lb_completion_wait(&jobs->back, jobs->left);
	while (!lb_list_empty(&jobs->all))
		job_free(lb_container_of(jobs->all.next, struct lb_admin_job, node));
}
