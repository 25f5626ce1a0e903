/* SPDX-License-Identifier: MIT */
/* See cache.h. Workers take the lock too, so no object is made or freed under it. */
#include "tls/cache.h"

#include <errno.h>
#include <pthread.h>
#include <stdint.h>
#include <string.h>

#include "base/array.h"
#include "base/hash.h"
#include "base/hash_table.h"
#include "base/progress.h"

struct entry {
	struct lb_hash_item item;
	const struct lb_tls_cache_kind *kind;
	size_t id_size;
	/* Under the lock: */
	size_t holders;
	uint64_t kept_by; /* number of the last load that has taken a reference */
	bool is_listed;   /* it is in the table */
	/* The object, and behind it the id. */
	_Alignas(max_align_t) char object[];
};

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static struct lb_hash_table table; /* under the lock; all zero while it has no entry */
static uint64_t loads;             /* atomic */

/* The load of this thread. */
static __thread struct {
	unsigned int depth;
	uint64_t number;
	struct entry **kept; /* with a reference each */
	size_t kept_count;
} current;

static struct entry *cache_entry_of(const void *object)
{
	return lb_container_of(object, struct entry, object);
}

void lb_tls_cache_hold(const void *object)
{
	pthread_mutex_lock(&lock);
	cache_entry_of(object)->holders++;
	pthread_mutex_unlock(&lock);
}

void lb_tls_cache_drop(const void *object)
{
	struct entry *e;
	bool is_last;

	if (!object)
		return;
	e = cache_entry_of(object);
	pthread_mutex_lock(&lock);
	is_last = !--e->holders;
	if (is_last && e->is_listed)
		lb_hash_table_remove(&table, &e->item);
	if (!table.count)
		lb_hash_table_fini(&table, NULL);
	pthread_mutex_unlock(&lock);
	if (!is_last)
		return;
	e->kind->fini(e->object);
	free(e);
}

struct lb_tls_load lb_tls_load_begin(void)
{
	if (!current.depth++)
		current.number = __atomic_add_fetch(&loads, 1, __ATOMIC_RELAXED);
	return (struct lb_tls_load){.is_open = true};
}

void lb_tls_load_end(struct lb_tls_load *load)
{
	if (!load->is_open)
		return;
	load->is_open = false;
	if (--current.depth)
		return;
	while (current.kept_count)
		lb_tls_cache_drop(current.kept[--current.kept_count]->object);
	free(LB_TAKE_PTR(current.kept));
}

/* Makes the load hold <e>. Needs the lock, and space for one more in current.kept. */
static void cache_keep(struct entry *e)
{
	if (e->kept_by == current.number)
		return;
	e->kept_by = current.number;
	e->holders++;
	current.kept[current.kept_count++] = e;
}

static void cache_make_key(struct lb_hash_item *item, const struct lb_tls_cache_kind *kind,
			   const void *id, size_t size)
{
	const uint64_t key[2] = {lb_hash(id, size) ^ (uintptr_t)kind,
				 kind->is_of_load ? current.number : 0};

	memcpy(item->key, key, sizeof(key));
}

void *lb_tls_cache_peek(const struct lb_tls_cache_kind *kind, const void *id, size_t size)
{
	struct lb_hash_item wanted, *item;
	struct entry *e;

	if (!current.depth || LB_ARRAY_GROW(current.kept, current.kept_count))
		return NULL;
	cache_make_key(&wanted, kind, id, size);
	pthread_mutex_lock(&lock);
	item = table.count ? lb_hash_table_find(&table, wanted.key) : NULL;
	e = item ? lb_container_of(item, struct entry, item) : NULL;
	if (e && e->kind == kind && e->id_size == size && !memcmp(e->object + kind->size, id, size))
		cache_keep(e);
	else
		e = NULL;
	pthread_mutex_unlock(&lock);
	return e ? e->object : NULL;
}

/* Another thread may have been faster, or another id may have the key. Then <e> is not shared. */
static int cache_add(struct entry *e)
{
	int err = LB_ARRAY_GROW(current.kept, current.kept_count);

	pthread_mutex_lock(&lock);
	if (!err && !table.chains && lb_hash_table_init(&table))
		err = -ENOMEM;
	if (!err) {
		e->is_listed = !lb_hash_table_find(&table, e->item.key);
		if (e->is_listed)
			lb_hash_table_add(&table, &e->item);
		cache_keep(e);
	}
	pthread_mutex_unlock(&lock);
	return err;
}

void *lb_tls_cache_get(const struct lb_tls_cache_kind *kind, const void *id, size_t size,
		       const void *arg, int *err)
{
	void *found = lb_tls_cache_peek(kind, id, size);
	struct entry *e;

	lb_progress();
	*err = 0;
	if (found)
		return found;
	e = calloc(1, sizeof(*e) + kind->size + size);
	if (!e) {
		*err = -ENOMEM;
		return NULL;
	}
	cache_make_key(&e->item, kind, id, size);
	e->kind = kind;
	e->id_size = size;
	memcpy(e->object + kind->size, id, size);
	*err = kind->make(e->object, arg) ?: cache_add(e);
	if (!*err)
		return e->object;
	kind->fini(e->object);
	free(e);
	return NULL;
}

/* --- ids -------------------------------------------------------------------------------------- */

static void cache_id_add(struct lb_tls_cache_id *id, const void *bytes, size_t size)
{
	for (size_t i = 0; i < size; i++)
		if (LB_ARRAY_APPEND(id->bytes, id->size, ((const char *)bytes)[i]))
			id->has_failed = true;
}

void lb_tls_cache_id_add_number(struct lb_tls_cache_id *id, size_t number)
{
	cache_id_add(id, &number, sizeof(number));
}

void lb_tls_cache_id_add_text(struct lb_tls_cache_id *id, const char *text)
{
	size_t size = text ? strlen(text) + 1 : 0;

	lb_tls_cache_id_add_number(id, size);
	cache_id_add(id, text, size);
}

void lb_tls_cache_id_fini(struct lb_tls_cache_id *id)
{
	free(id->bytes);
	*id = (struct lb_tls_cache_id){0};
}
