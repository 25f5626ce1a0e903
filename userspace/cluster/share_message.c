/* SPDX-License-Identifier: MIT */
/*
 * Messages about shared limits: one section of a datagram. All numbers are big-endian.
 *
 *	session 4 | stamp 8 | heard session 4 | heard stamp 8 | loan 4 (ms) | nodes 4
 *	(key 8 | flags 1 | limit 4 | demand 6 | lent 6 | kept 6 | excess 6)*
 *
 * Limits are tokens per second, or connections; the others are in thousandths of those.
 *
 * A message that is older than the last one never prolongs a loan.
 */

#include "base/bytes.h"
#include "cluster/share_state.h"

#define HEAD_BYTES  32u
#define ENTRY_BYTES 37u
#define ENTRIES_MAX 64u
/* 48 bits: larger values are cut to 2^48 / 1000 per second. */
#define RATE_MAX    ((1ull << 48) - 1)
#define LOAN_MS_MAX 600000u

#define FLAG_HELD   1u /* the key is for connections, not for a rate */
#define FLAG_ANSWER 2u /* the next message of the receiver must report <kept> */

struct entry {
	uint32_t key; /* index in lb_share.keys */
	uint64_t weight;
	uint64_t lent;
};

/* --- out -------------------------------------------------------------------------------------- */

/*
 * Inserts <e> by weight, the heaviest first. The lightest entry is dropped if there are too many.
 */
static uint32_t share_keep(struct entry *entries, uint32_t count, uint32_t max, struct entry e)
{
	uint32_t i = count < max ? count : max - 1;

	if (count == max && entries[i].weight >= e.weight)
		return count;
	for (; i && entries[i - 1].weight < e.weight; i--)
		entries[i] = entries[i - 1];
	entries[i] = e;
	return count < max ? count + 1 : max;
}

/* Whether <node> has to hear of <k>: one of the two nodes lacks quota, or has leased some. */
static bool share_matters(const struct lb_share *s, const struct key *k, uint32_t node,
			  uint64_t offer, uint64_t now_us)
{
	const struct pair *p = &k->pairs[node];

	/* The borrower must also hear of a loan that was taken back. */
	if (offer || share_barred(k, node) || now_us < p->borrowed_us)
		return true;
	if (k->held)
		return p->answer || p->kept || k->excess ||
		       share_held_wish(k->demand) > share_safe(s, k);
	return share_need(s, k) > share_safe(s, k);
}

static uint32_t share_choose(struct lb_share *s, uint32_t node, uint32_t max, struct entry *entries,
			     uint64_t now_us)
{
	uint32_t count = 0;

	for (uint32_t i = 0; i < s->keys_count; i++) {
		const struct key *k = &s->keys[i];
		struct entry e = {.key = i};

		e.lent = share_offer(s, k, node, now_us);
		e.weight = share_larger(k->demand, share_larger(e.lent, share_away(k, node)));
		if (share_matters(s, k, node, e.lent, now_us))
			count = share_keep(entries, count, max, e);
	}
	return count;
}

static void share_put_entry(struct key *k, uint32_t node, uint64_t lent, uint64_t now_us,
			    struct lb_writer *w)
{
	struct pair *p = &k->pairs[node];
	bool answer = k->held && (share_barred(k, node) || lent);

	lb_write_number(w, k->key, 8);
	lb_write_number(w, (k->held ? FLAG_HELD : 0) | (answer ? FLAG_ANSWER : 0), 1);
	lb_write_number(w, k->limit.most, 4);
	lb_write_number(w, share_smaller(share_held_demand(k, node, now_us), RATE_MAX), 6);
	lb_write_number(w, lent, 6);
	lb_write_number(w, share_smaller(p->kept, RATE_MAX), 6);
	lb_write_number(w, share_smaller(k->excess, RATE_MAX), 6);
	p->answer = false;
}

bool share_send_to(struct lb_share *s, uint32_t node, uint64_t now_us)
{
	uint8_t bytes[HEAD_BYTES + ENTRIES_MAX * ENTRY_BYTES];
	struct lb_writer w = {bytes, sizeof(bytes)};
	uint32_t max = (uint32_t)((s->params.section_max - HEAD_BYTES) / ENTRY_BYTES), count;
	const struct node *n = &s->nodes[node];
	struct entry entries[ENTRIES_MAX] = {};

	count = share_choose(s, node, max < ENTRIES_MAX ? max : ENTRIES_MAX, entries, now_us);
	if (!count)
		return false;
	s->stamp_us = share_larger(now_us, s->stamp_us + 1);
	lb_write_number(&w, s->params.session, 4);
	lb_write_number(&w, s->stamp_us, 8);
	lb_write_number(&w, n->session, 4);
	lb_write_number(&w, n->stamp_us, 8);
	lb_write_number(&w, share_loan_us(s) / 1000, 4);
	lb_write_number(&w, lb_share_size(s), 4);
	for (uint32_t i = 0; i < count; i++) {
		struct key *k = &s->keys[entries[i].key];

		if (k->held)
			entries[i].lent = share_held_spare(s, k, node, entries[i].lent, now_us);
		share_put_entry(k, node, entries[i].lent, now_us, &w);
		share_lend(s, k, node, entries[i].lent, s->stamp_us, now_us);
	}
	s->counts.sent++;
	s->counts.sent_bytes += w.len;
	s->params.send(s->params.arg, n->id, bytes, w.len);
	return true;
}

/* --- in --------------------------------------------------------------------------------------- */

struct message {
	uint32_t session, heard_session;
	uint64_t stamp_us, heard_us, loan_us;
	uint32_t size;
	struct lb_reader entries;
};

static bool share_read_message(struct message *m, const uint8_t *bytes, size_t len)
{
	struct lb_reader r = {bytes, len};
	uint64_t loan_ms;

	if (len < HEAD_BYTES || (len - HEAD_BYTES) % ENTRY_BYTES != 0)
		return false;
	m->session = (uint32_t)lb_read_number(&r, 4);
	m->stamp_us = lb_read_number(&r, 8);
	m->heard_session = (uint32_t)lb_read_number(&r, 4);
	m->heard_us = lb_read_number(&r, 8);
	loan_ms = lb_read_number(&r, 4);
	m->size = (uint32_t)lb_read_number(&r, 4);
	m->loan_us = loan_ms * 1000;
	m->entries = r;
	return m->stamp_us && m->size && loan_ms <= LOAN_MS_MAX;
}

/* Removes loans that <node> no longer knows, because it has restarted. */
static void share_new_life(struct lb_share *s, uint32_t node, uint32_t session, uint64_t now_us)
{
	s->nodes[node].session = session;
	s->nodes[node].stamp_us = s->nodes[node].heard_us = 0;
	for (uint32_t i = 0; i < s->keys_count; i++) {
		s->keys[i].pairs[node].borrowed = 0;
		share_held_new_life(&s->keys[i], node);
		share_refill(s, &s->keys[i], now_us);
	}
}

/* Returns what lb_share_receive() does, for one key. */
static bool share_read_entry(struct lb_share *s, uint32_t node, const struct message *m,
			     struct lb_reader *r, uint64_t now_us)
{
	uint64_t key = lb_read_number(r, 8), flags = lb_read_number(r, 1);
	uint64_t limit = lb_read_number(r, 4), demand = lb_read_number(r, 6);
	uint64_t lent = lb_read_number(r, 6), kept = lb_read_number(r, 6);
	uint64_t excess = lb_read_number(r, 6);
	struct key *k = share_find(s, key);
	bool held = flags & FLAG_HELD;
	uint64_t barred;
	struct pair *p;

	if (!limit || limit > LB_SHARE_LIMIT_MAX)
		return false;
	if (!k) {
		k = share_add(s, key, held, (uint32_t)limit, now_us);
		s->strangers = s->strangers || held;
	}
	if (!k || k->held != held)
		return false;
	/*
	 * Nodes with different limits have different configurations and lend each other nothing.
	 * But if no caller on this node asks for the key, its limit may be outdated.
	 */
	if (k->limit.most != limit && !k->demand && !k->asked)
		share_set_limit(s, k, (uint32_t)limit, now_us);
	if (k->limit.most != limit)
		return false;
	barred = share_barred(k, node);
	p = &k->pairs[node];
	p->demand = demand;
	p->wanted_us = now_us + m->loan_us;
	/*
	 * The loan runs from the time when this node sent the message that the lender had received
	 * last. Before it has received one, it lends nothing.
	 */
	if (lent || p->borrowed)
		p->borrowed_us = s->nodes[node].heard_us + m->loan_us;
	p->borrowed = s->nodes[node].heard_us ? lent : 0;
	if (held) {
		p->answer = flags & FLAG_ANSWER;
		share_held_heard(k, node, m->heard_us, kept, excess);
	}
	share_refill(s, k, now_us);
	return share_barred(k, node) > barred;
}

static uint32_t share_index_of(const struct lb_share *s, uint64_t id)
{
	const struct node *n = id ? share_node(s, id) : NULL;

	return n ? (uint32_t)(n - s->nodes) : s->nodes_count;
}

bool lb_share_receive(struct lb_share *s, uint64_t id, const uint8_t *bytes, size_t len,
		      uint64_t now_us)
{
	uint32_t node = share_index_of(s, id);
	bool lowered = false;
	struct message m;

	if (!share_read_message(&m, bytes, len)) {
		s->counts.malformed++;
		return false;
	}
	if (node < s->nodes_count && m.session != s->nodes[node].session)
		share_new_life(s, node, m.session, now_us);
	if (node == s->nodes_count || m.stamp_us <= s->nodes[node].stamp_us) {
		s->counts.stale++;
		return false;
	}
	s->counts.received++;
	s->nodes[node].stamp_us = m.stamp_us;
	s->nodes[node].size = m.size;
	/* A later stamp than this node has sent would prolong a loan into the future. */
	if (m.heard_session != s->params.session || m.heard_us > s->stamp_us)
		m.heard_us = 0;
	if (m.heard_us) {
		s->nodes[node].heard_us = share_larger(s->nodes[node].heard_us, m.heard_us);
		share_heard(s, node, m.heard_us, now_us);
	}
	while (lb_reader_has_more(&m.entries))
		lowered |= share_read_entry(s, node, &m, &m.entries, now_us);
	return lowered;
}
