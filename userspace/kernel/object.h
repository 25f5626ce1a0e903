/* SPDX-License-Identifier: MIT */
/*
 * The loader of all BPF objects. The user of an object opens it, and says in a table what the
 * object file leaves open:
 *
 *	const struct lb_object_map maps[] = {
 *		{"lb_udp_flows", .entries = flows},
 *		{"lb_udp_shared", .memory = &p->shared},
 *		{},
 *	};
 *
 *	p->skel = LB_OBJECT_OPEN(&p->object, tc_udp);
 *	lb_object_share(&p->object, graft);
 *	err = lb_object_load(&p->object, maps, detail, size);
 *
 * lb_object_load() also reports a failure of the steps before it.
 */
#ifndef LB_KERNEL_OBJECT_H
#define LB_KERNEL_OBJECT_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "kernel/libbpf_log.h"
#include "kernel/mapping.h"

#define LB_OBJECT_SHARES_MAX 2

struct bpf_object_skeleton;
struct lb_pin_object;

/* All zero: it is not open. */
struct lb_object {
	const char *name;
	struct bpf_object_skeleton **skeleton; /* owned: the generated struct begins with it */
	int open_err;
	const struct lb_object *shares[LB_OBJECT_SHARES_MAX]; /* until it is loaded */
	const char *stale; /* after -ESTALE: the name of the map that does not fit */
	struct lb_mappings mappings;
};

/* When a pinned map is adopted. It always needs the right type, flags, key size and value size. */
enum lb_adoption {
	LB_ADOPT_EXACT,    /* it also needs the right number of entries; otherwise -ESTALE */
	LB_ADOPT_ANY_SIZE, /* with any number of entries; otherwise -ESTALE */
	LB_ADOPT_OPTIONAL, /* with any number of entries; otherwise a new map is made */
};

struct lb_object_map {
	const char *name;  /* NULL: the table ends */
	uint32_t entries;  /* 0: as in the object file */
	const int *pinned; /* an earlier daemon's map, which stays the caller's; NULL, < 0: none */
	enum lb_adoption adoption;
	bool unshared; /* lb_object_share() leaves this map out */
	void *memory;  /* the address of a pointer that gets the mapped array; NULL: none */
};

/* Opens bpf/<name>.bpf.c. Returns its struct <name>, which belongs to <o>, or NULL. */
#define LB_OBJECT_OPEN(o, name) \
	(lb_libbpf_log_start(), (struct name *)lb_object_init(o, #name, name##__open()))
void *lb_object_init(struct lb_object *o, const char *name, void *generated);
/* Lets <o> use the loaded <owner>'s maps of the same names. Of two owners the first one wins. */
void lb_object_share(struct lb_object *o, const struct lb_object *owner);
/* Loads maps and programs. <maps> may be NULL. Returns 0, or -errno with the reason in <detail>. */
int lb_object_load(struct lb_object *o, const struct lb_object_map *maps, char *detail,
		   size_t size);
/* Unmaps and closes everything, also after a failure. Leaves <o> zeroed. */
void lb_object_close(struct lb_object *o);

/* The descriptor of the map or program <name>, which belongs to <o>. -1: there is none. */
int lb_object_fd(const struct lb_object *o, const char *name);
/* Gives its descriptor to each of the <pins> that has -1 and names a map or program of <o>. */
void lb_object_fill_pins(const struct lb_object *o, struct lb_pin_object *pins, size_t count);

/*
 * Returns <err>. If that is a failure and <detail> is "", writes why the object <name> has failed:
 * libbpf's first warning, or else the text of <err>.
 */
int lb_object_explain(const char *name, int err, char *detail, size_t size);
/* Writes that there is no memory to load the object <name>. Returns -ENOMEM. */
int lb_object_no_memory(const char *name, char *detail, size_t size);
/*
 * Copies the last line of a verifier log that is not part of the closing statistics into <ret>; ""
 * when there is none. Pure.
 */
void lb_object_last_line(const char *log, char *ret, size_t size);

#define LB_OBJECT_COUNTERS_MAX 8u

/*
 * Sums <key> of the per-CPU array <fd> over all CPUs. A value consists of <count> counters, at most
 * LB_OBJECT_COUNTERS_MAX. 0, or -errno with <ret> untouched. Any thread; allocates nothing.
 */
int lb_object_sum(int fd, uint32_t key, uint64_t *ret, size_t count);
/* The same for a value that is one counter. 0 if it cannot be read. */
uint64_t lb_object_count(int fd, uint32_t key);

#endif
