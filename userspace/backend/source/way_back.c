/* SPDX-License-Identifier: MIT */
/* See way_back.h. No other lock is taken while one of this file is held. */
#include "backend/source/way_back.h"

#include <string.h>

/* A new witness replaces an older one after this time. */
#define WITNESS_MS 1000u

#define LOAD(member)         __atomic_load_n(&(member), __ATOMIC_RELAXED)
#define STORE(member, value) __atomic_store_n(&(member), value, __ATOMIC_RELAXED)

void lb_way_back_init(struct lb_way_back *w)
{
	*w = (struct lb_way_back){.lock = PTHREAD_MUTEX_INITIALIZER,
				  .witnesses.lock = PTHREAD_MUTEX_INITIALIZER};
}

void lb_way_back_forget(struct lb_way_back *w)
{
	pthread_mutex_lock(&w->lock);
	memset(w->suspects, 0, sizeof(w->suspects));
	for (uint32_t i = 0; i < LB_WAY_BACK_CLIENTS; i++)
		STORE(w->clients[i].hash, 0);
	STORE(w->missing, false);
	pthread_mutex_unlock(&w->lock);
}

enum lb_way_back_verdict lb_way_back_verdict(const struct lb_way_back *w,
					     const struct lb_origin *client)
{
	if (!LOAD(w->probed))
		return LB_WAY_BACK_OPEN;
	for (uint32_t i = 0; i < LB_WAY_BACK_CLIENTS; i++)
		if (LOAD(w->clients[i].hash) == client->hash)
			return LB_WAY_BACK_CLIENT;
	return LOAD(w->missing) ? LB_WAY_BACK_BACKEND : LB_WAY_BACK_OPEN;
}

/* Returns the suspect with <hash>, or a free slot for 0. NULL: there is none. Under the lock. */
static struct lb_suspect *way_back_find(struct lb_way_back *w, uint64_t hash)
{
	for (uint32_t i = 0; i < LB_WAY_BACK_SUSPECTS; i++)
		if (w->suspects[i].client.hash == hash)
			return &w->suspects[i];
	return NULL;
}

bool lb_way_back_suspect(struct lb_way_back *w, const struct lb_suspect *suspect)
{
	struct lb_suspect *slot;
	bool begins;

	pthread_mutex_lock(&w->lock);
	slot = way_back_find(w, suspect->client.hash) ? NULL : way_back_find(w, 0);
	if (slot)
		*slot = *suspect;
	begins = !w->probed;
	STORE(w->probed, true);
	pthread_mutex_unlock(&w->lock);
	return begins;
}

bool lb_way_back_worked(struct lb_way_back *w, const struct lb_origin *client, bool neighbour)
{
	bool ends;

	if (!LOAD(w->probed))
		return false;
	pthread_mutex_lock(&w->lock);
	/* Only the worker that runs the rounds frees a slot: its probes go by the slot's index. */
	for (uint32_t i = 0; i < LB_WAY_BACK_SUSPECTS; i++) {
		w->suspects[i].cleared |= w->suspects[i].client.hash == client->hash;
		w->suspects[i].alone |= !neighbour;
	}
	for (uint32_t i = 0; i < LB_WAY_BACK_CLIENTS; i++)
		if (w->clients[i].hash == client->hash)
			STORE(w->clients[i].hash, 0);
	ends = w->missing && !neighbour;
	if (ends)
		STORE(w->missing, false);
	pthread_mutex_unlock(&w->lock);
	return ends;
}

bool lb_way_back_missed(struct lb_way_back *w, struct lb_origin *ret)
{
	bool missing;

	pthread_mutex_lock(&w->lock);
	missing = w->missing;
	*ret = w->missed;
	pthread_mutex_unlock(&w->lock);
	return missing;
}

bool lb_way_back_inherit(struct lb_way_back *w, const struct lb_origin *missed)
{
	bool begins;

	pthread_mutex_lock(&w->lock);
	w->missed = *missed;
	STORE(w->missing, true);
	begins = !w->probed;
	STORE(w->probed, true);
	pthread_mutex_unlock(&w->lock);
	return begins;
}

/* --- rounds ----------------------------------------------------------------------------------- */

bool lb_way_back_next(struct lb_way_back *w, uint64_t now_ms, struct lb_way_back_work *ret)
{
	bool goes_on;

	pthread_mutex_lock(&w->lock);
	*ret = (struct lb_way_back_work){0};
	for (uint32_t i = 0; i < LB_WAY_BACK_SUSPECTS; i++) {
		if (w->suspects[i].cleared)
			w->suspects[i] = (struct lb_suspect){0};
		ret->suspects[i] = w->suspects[i];
		ret->count += w->suspects[i].client.hash != 0;
	}
	if (w->missing)
		ret->missed = w->missed;
	goes_on = ret->count || w->missing;
	for (uint32_t i = 0; i < LB_WAY_BACK_CLIENTS; i++) {
		if (w->clients[i].until_ms <= now_ms)
			STORE(w->clients[i].hash, 0);
		goes_on |= w->clients[i].hash != 0;
	}
	STORE(w->probed, goes_on);
	pthread_mutex_unlock(&w->lock);
	return goes_on;
}

/* Under the lock. Returns the verdict if it is new. */
static enum lb_way_back_verdict way_back_convict(struct lb_way_back *w, const struct lb_suspect *s,
						 uint64_t now_ms)
{
	uint32_t oldest = 0;

	if (!s->neighbour && !s->alone) {
		if (w->missing)
			return LB_WAY_BACK_OPEN;
		w->missed = s->client;
		STORE(w->missing, true);
		return LB_WAY_BACK_BACKEND;
	}
	for (uint32_t i = 1; i < LB_WAY_BACK_CLIENTS; i++)
		if (w->clients[i].until_ms < w->clients[oldest].until_ms)
			oldest = i;
	w->clients[oldest].until_ms = now_ms + LB_WAY_BACK_AVOID_MS;
	STORE(w->clients[oldest].hash, s->client.hash);
	return LB_WAY_BACK_CLIENT;
}

enum lb_way_back_verdict lb_way_back_judge(struct lb_way_back *w, uint32_t slot,
					   enum lb_way_back_answer answer, uint64_t now_ms)
{
	enum lb_way_back_verdict verdict = LB_WAY_BACK_OPEN;
	struct lb_suspect *s = &w->suspects[slot];
	bool silent;

	pthread_mutex_lock(&w->lock);
	silent = s->client.hash && !s->cleared && answer == LB_WAY_BACK_SILENCE;
	if (silent && ++s->rounds == LB_WAY_BACK_ROUNDS)
		verdict = way_back_convict(w, s, now_ms);
	if (!silent || s->rounds == LB_WAY_BACK_ROUNDS)
		*s = (struct lb_suspect){0};
	pthread_mutex_unlock(&w->lock);
	return verdict;
}

/* --- witnesses -------------------------------------------------------------------------------- */

void lb_witnesses_note(struct lb_witnesses *w, const struct lb_origin *client, uint64_t now_ms)
{
	if (LOAD(w->all[0].hash) == client->hash ||
	    (LOAD(w->all[1].hash) && now_ms < LOAD(w->noted_ms) + WITNESS_MS))
		return;
	pthread_mutex_lock(&w->lock);
	for (int i = 1; i >= 0 && w->all[0].hash != client->hash; i--) {
		const struct lb_origin *from = i ? &w->all[0] : client;

		w->all[i].addr = from->addr;
		w->all[i].kind = from->kind;
		STORE(w->all[i].hash, from->hash);
	}
	STORE(w->noted_ms, now_ms);
	pthread_mutex_unlock(&w->lock);
}

void lb_witnesses_read(struct lb_witnesses *w, struct lb_origin ret[2])
{
	pthread_mutex_lock(&w->lock);
	memcpy(ret, w->all, sizeof(w->all));
	pthread_mutex_unlock(&w->lock);
}
