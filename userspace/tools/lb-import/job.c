/* SPDX-License-Identifier: MIT */
#include "tools/lb-import/job.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define MEMORY_MAX  ((size_t)512 << 20)
#define STEPS_MAX   1000000000ull
#define CHUNK_BYTES ((size_t)64 << 10)

struct lb_job_chunk {
	struct lb_job_chunk *next;
	size_t size, used;
	_Alignas(max_align_t) char data[];
};

void lb_job_fail(struct lb_job *job, const char *fmt, ...)
{
	va_list args;

	va_start(args, fmt);
	vsnprintf(job->failure, sizeof(job->failure), fmt, args);
	va_end(args);
	longjmp(job->failed, 1);
}

void lb_job_spend(struct lb_job *job, size_t steps)
{
	job->steps += steps;
	if (job->steps > STEPS_MAX)
		lb_job_fail(job, "the configuration is too complex: import it in parts");
}

static void job_add_chunk(struct lb_job *job, size_t size)
{
	struct lb_job_chunk *chunk;

	if (size > MEMORY_MAX - job->memory)
		lb_job_fail(job, "the configuration is too large: import it in parts");
	chunk = calloc(1, sizeof(*chunk) + size);
	if (!chunk)
		lb_job_fail(job, "out of memory");
	chunk->next = job->chunks;
	chunk->size = size;
	job->chunks = chunk;
	job->memory += size;
}

void *lb_job_alloc(struct lb_job *job, size_t size)
{
	size_t aligned = (size | (_Alignof(max_align_t) - 1)) + 1;

#ifdef LB_FUZZING
	/* The fuzzer's sanitizer sees only the ends of what malloc(3) has returned. */
	aligned = size;
	job_add_chunk(job, size);
#endif
	if (!job->chunks || aligned > job->chunks->size - job->chunks->used)
		job_add_chunk(job, aligned > CHUNK_BYTES ? aligned : CHUNK_BYTES);
	job->chunks->used += aligned;
	return job->chunks->data + job->chunks->used - aligned;
}

char *lb_job_copy(struct lb_job *job, const char *text, size_t size)
{
	return memcpy(lb_job_alloc(job, size + 1), text, size);
}

char *lb_job_vprint(struct lb_job *job, const char *fmt, va_list args)
{
	va_list again;
	char *text;
	int size;

	va_copy(again, args);
	size = vsnprintf(NULL, 0, fmt, again);
	va_end(again);
	if (size < 0)
		lb_job_fail(job, "out of memory");
	text = lb_job_alloc(job, (size_t)size + 1);
	vsnprintf(text, (size_t)size + 1, fmt, args);
	return text;
}

char *lb_job_print(struct lb_job *job, const char *fmt, ...)
{
	va_list args;
	char *text;

	va_start(args, fmt);
	text = lb_job_vprint(job, fmt, args);
	va_end(args);
	return text;
}

void lb_job_push(struct lb_job *job, struct lb_array *array, const void *item)
{
	if (array->count == array->capacity) {
		void **before = array->at;

		array->capacity = array->capacity ? 2 * array->capacity : 4;
		array->at = lb_job_alloc(job, array->capacity * sizeof(*array->at));
		if (before)
			memcpy(array->at, before, array->count * sizeof(*array->at));
	}
	array->at[array->count++] = (void *)item;
}

void lb_job_fini(struct lb_job *job)
{
	globfree(&job->found);
	while (job->chunks) {
		struct lb_job_chunk *next = job->chunks->next;

		free(job->chunks);
		job->chunks = next;
	}
}

void lb_buffer_add(struct lb_buffer *b, const char *text, size_t size)
{
	if (b->size + size >= b->capacity) {
		const char *before = b->text;

		b->capacity = 2 * (b->size + size) + 32;
		b->text = lb_job_alloc(b->job, b->capacity);
		if (before)
			memcpy(b->text, before, b->size);
	}
	memcpy(b->text + b->size, text, size);
	b->size += size;
	b->text[b->size] = '\0';
}

void lb_buffer_put(struct lb_buffer *b, const char *text)
{
	lb_buffer_add(b, text, strlen(text));
}

char *lb_buffer_take(struct lb_buffer *b)
{
	char *text = lb_job_copy(b->job, b->size ? b->text : "", b->size);

	b->size = 0;
	return text;
}
