/* SPDX-License-Identifier: MIT */
/*
 * One translation: its memory, its limits and its way out. All memory of lb-import comes from here
 * and is freed at once. A job that cannot go on jumps back to lb_import(), so no function returns
 * an error. None may hold a descriptor or other memory while it calls a function of a job.
 */
#ifndef LB_IMPORT_JOB_H
#define LB_IMPORT_JOB_H

#include <glob.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#define LB_PRINTF(format_at, first_at) __attribute__((format(printf, format_at, first_at)))

/* A list of pointers that grows. Start from zeros. */
struct lb_array {
	void **at;
	size_t count, capacity;
};

struct lb_job {
	jmp_buf failed;
	char failure[1024];
	bool isolated; /* it reads no file and no environment variable */

	struct lb_job_chunk *chunks;
	size_t memory;
	uint64_t steps;
	size_t bytes_read, files_read;
	size_t statements;
	const char *main_file;       /* nginx's relative paths start beside it */
	glob_t found;                /* by the last glob(3) */
	struct lb_array authorities; /* what files.c knows about files of them */

	struct lb_remarks *remarks;
	struct lb_node *root; /* of the output */
	struct lb_node *rule; /* the rule that new remarks are about, or NULL */
};

_Noreturn void lb_job_fail(struct lb_job *job, const char *fmt, ...) LB_PRINTF(2, 3);
/* Counts work, so that no input takes more than seconds. Each nested loop calls it. */
void lb_job_spend(struct lb_job *job, size_t steps);

void *lb_job_alloc(struct lb_job *job, size_t size); /* zeros */
char *lb_job_copy(struct lb_job *job, const char *text, size_t size);
char *lb_job_print(struct lb_job *job, const char *fmt, ...) LB_PRINTF(2, 3);
char *lb_job_vprint(struct lb_job *job, const char *fmt, va_list args) LB_PRINTF(2, 0);
void lb_job_push(struct lb_job *job, struct lb_array *array, const void *item);
void lb_job_fini(struct lb_job *job);

#define lb_job_new(job, type) ((type *)lb_job_alloc(job, sizeof(type)))

/* A text that grows. Start from {.job = job}. */
struct lb_buffer {
	struct lb_job *job;
	char *text; /* with a NUL at its end; NULL before the first addition */
	size_t size, capacity;
};

void lb_buffer_add(struct lb_buffer *b, const char *text, size_t size);
void lb_buffer_put(struct lb_buffer *b, const char *text);
/* Returns a copy of the text and empties the buffer. */
char *lb_buffer_take(struct lb_buffer *b);

#endif
