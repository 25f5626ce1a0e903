/* SPDX-License-Identifier: MIT */
/*
 * Admission in the kernel: the tables of include/lb/admit.h and the programs that read them, at XDP
 * or TC ingress of every interface. Without it the daemon refuses the same clients after accept(2).
 *
 * One thread opens, attaches, follows, changes and closes. Any thread may call lb_admit_refuse(),
 * lb_admit_refuse_rule() and the functions under "reports".
 */
#ifndef LB_KERNEL_ADMISSION_ADMIT_H
#define LB_KERNEL_ADMISSION_ADMIT_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <lb/admit.h>

#include "base/addr.h"
#include "base/words.h"

struct lb_admit;
struct lb_object;
struct lb_host_watch;
struct lb_xdp_hook;

/* The hook that checks SYNs. TC is the fallback for a hook that is not available. */
enum lb_admit_mode {
	LB_ADMIT_MODE_AUTO, /* TC, or native XDP where the hook is attached anyway */
	LB_ADMIT_MODE_NATIVE,
	LB_ADMIT_MODE_GENERIC,
	LB_ADMIT_MODE_TC,
};

struct lb_admit_opts {
	const char *instance; /* NULL: the default */
	enum lb_admit_mode mode;
	bool beside;                 /* another daemon of this instance runs: keep its programs */
	struct lb_xdp_hook *hook;    /* borrowed; may be NULL with LB_ADMIT_MODE_TC */
	bool forwards_at_xdp;        /* the hook is wanted whatever <mode> says */
	struct lb_host_watch *watch; /* borrowed: notes the work for lb_admit_follow() */
};

struct lb_admit_report {
	enum lb_why why; /* LB_WHY_NONE: in service */
	char detail[256];
};

/*
 * Loads the programs and tables. Before that it detaches programs that an earlier daemon of this
 * instance, or any daemon that has died, has left. 0, or -errno with *ret untouched and the report
 * saying why.
 */
int lb_admit_open(struct lb_admit **ret, const struct lb_admit_opts *opts,
		  struct lb_admit_report *report);
/* Detaches and unloads the programs. NULL is fine. */
void lb_admit_close(struct lb_admit **a);
/* The object that has the tables. It lives as long as <a>. */
const struct lb_object *lb_admit_object(const struct lb_admit *a);

/*
 * Detaches our programs where they are still attached, after another daemon of this instance has
 * attached its own. lb_admit_close() then leaves the interfaces alone. Do not call
 * lb_admit_follow() afterwards. NULL is fine.
 */
void lb_admit_hand_over(struct lb_admit *a);
/*
 * Attaches our program to TC again, when the daemon that was to take over has failed. Only for the
 * thread that calls lb_admit_follow().
 */
void lb_admit_reclaim(struct lb_admit *a);

/*
 * Attaches the programs like lb_links_attach() in links.h, and logs the hook of each interface with
 * the reason.
 */
int lb_admit_attach(struct lb_admit *a, char *const *interfaces, size_t count);
/*
 * After changes of interfaces or filters, attaches the programs where they are missing. True when
 * addresses may have changed.
 */
bool lb_admit_follow(struct lb_admit *a);
/*
 * Moves the program to TC where the hook at XDP has gone, and back. Call it once a second, in the
 * thread that calls lb_admit_follow().
 */
void lb_admit_check(struct lb_admit *a);

/*
 * Lets the programs drop SYNs until <until_ns> (CLOCK_MONOTONIC). After that the daemon counts as
 * dead, and the programs drop nothing.
 */
void lb_admit_set_deadline(struct lb_admit *a, uint64_t until_ns);

/*
 * Sets the access lists of rule <rule>: the nodes of their search trees, as limits/acl makes them.
 * <v4_count> 0: the rule has no lists any more. 0 or -errno: then only the daemon enforces the
 * lists. -ERANGE: <rule> is not below LB_ADMIT_RULES_MAX.
 */
int lb_admit_set_acl(struct lb_admit *a, uint32_t rule, const struct lb_acl_v4_node *v4,
		     uint32_t v4_count, const struct lb_acl_v6_node *v6, uint32_t v6_count);
/*
 * Sets whether the kernel remembers clients of <rule> that its rate limit refuses, and how it
 * refuses them. The first <ipv6_prefix> bits of an address identify an IPv6 client.
 */
void lb_admit_set_rate_limit(struct lb_admit *a, uint32_t rule, bool on, uint32_t ipv6_prefix,
			     enum lb_admit_refuse refuse);

/* From now on SYNs for <addr> belong to <rule>. 0 or -errno. */
int lb_admit_listen(struct lb_admit *a, const struct lb_addr *addr, uint32_t rule);
void lb_admit_unlisten(struct lb_admit *a, const struct lb_addr *addr);

/*
 * lb_admit_refuse() makes the kernel refuse <client> of <rule>, which has no token until
 * <until_ns>. lb_admit_refuse_rule() makes it refuse every client of <rule>: the bucket that they
 * share is empty until then. Both return how many SYNs the kernel has refused since the last call
 * for the same client or rule, LB_ADMIT_COUNTED_MAX at most.
 */
uint32_t lb_admit_refuse(struct lb_admit *a, uint32_t rule, const struct lb_addr *client,
			 uint64_t until_ns);
uint32_t lb_admit_refuse_rule(struct lb_admit *a, uint32_t rule, uint64_t until_ns);

/* Forgets all refused clients of <rule>, because its rates have changed. */
void lb_admit_reset_clients(struct lb_admit *a, uint32_t rule);
/*
 * Removes the clients whose refusal has ended by <now_ns>. The daemon calls it from time to time.
 * It reads the table only when more than a quarter of the table's capacity is in use.
 */
void lb_admit_forget(struct lb_admit *a, uint64_t now_ns);

/* --- reports ---------------------------------------------------------------------------------- */

/* Sums up the counters of <rule> at <hook> over all CPUs. False: there are none for this rule. */
bool lb_admit_counts(struct lb_admit *a, uint32_t rule, enum lb_admit_hook hook,
		     struct lb_admit_counts *ret);
/* Takes the notes of some clients that were refused since the last call. Returns their number. */
size_t lb_admit_take_notes(struct lb_admit *a, struct lb_admit_note ret[LB_ADMIT_NOTES]);
/*
 * Number of clients that are remembered as refused. A client whose refusal has ended counts until
 * lb_admit_forget() removes it.
 */
uint32_t lb_admit_refused(const struct lb_admit *a);
/* Number of listeners, pairs of address and port, that the programs know. */
uint32_t lb_admit_listeners(const struct lb_admit *a);

/* An interface with the hook of its program: "xdp_native", "xdp_generic" or "tc". */
struct lb_admit_link {
	char interface[16];
	const char *hook;
	char reason[96]; /* why the hook is not a faster one; "": it is the wanted one */
};
/* Fills <ret> with at most <max> interfaces. Returns their number. */
size_t lb_admit_links(struct lb_admit *a, struct lb_admit_link *ret, size_t max);

/*
 * `--unload`: detaches the programs that dead daemons of <instance> have left, and prints them to
 * stdout. 0 or -errno.
 */
int lb_admit_unload(const char *instance);

#endif
