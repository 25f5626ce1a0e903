/* SPDX-License-Identifier: MIT */
/*
 * See hook.h. This file must never replace a program of others, and never attach or detach again
 * and again, whatever happens at an interface.
 */
#include "kernel/xdp/hook.h"

#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>

#include <bpf/bpf.h>
#include <linux/if_ether.h>
#include <linux/if_link.h>

#include "base/array.h"
#include "base/cleanup.h"
#include "base/log.h"
#include "host/link_xdp.h"
#include "host/links.h"
#include "kernel/libbpf_log.h"
#include "kernel/map_types.h"
#include "kernel/note.h"
#include "kernel/pin.h"
#include "kernel/tcx.h"
#include "kernel/xdp/dispatcher.h"
#include "kernel/xdp/hook_pins.h"
#include "xdp_hook.skel.h"

#define PROGRAM "xdp_hook"
#define REMOVED (-ECANCELED)
/* PROC_PID_INIT_INO in include/linux/proc_ns.h */
#define HOST_PID_NAMESPACE 0xeffffffcu

/* An interface at which the hook is wanted. */
struct attachment {
	uint32_t ifindex;
	struct lb_link_xdp seen; /* what the interface was like when <err> was found */
	int err;                 /* 0: the hook is there */
	bool settled;            /* false: the next call tries to attach */
	int link;                /* a link without a pin, or -1 */
};

struct lb_xdp_hook {
	pthread_mutex_t lock;
	char name[LB_PIN_NAME_MAX];
	uint32_t instance;
	bool may_detach; /* during a start that is no takeover */
	bool shares;
	int folder; /* of the pins, or -1 */
	int table;  /* -1: not opened yet */
	uint32_t table_id;
	int programs[LB_XDP_USERS_]; /* ours in the table, or -1 */
	struct xdp_hook *plain;      /* the hook for links; NULL: not loaded yet */
	struct xdp_hook *extension;  /* the hook for libxdp's dispatcher */
	bool no_extension;           /* the kernel has refused it */
	struct attachment *attachments;
	size_t count;
};

static void hook_close_fd(int *fd)
{
	if (*fd >= 0)
		close(*fd);
	*fd = -1;
}

/* --- the table and the program ---------------------------------------------------------------- */

/* Opens the table that an earlier daemon has pinned. 0, or -errno; -ENOENT: there is none. */
static int hook_find_table(struct lb_xdp_hook *h)
{
	int fd;

	if (h->table >= 0)
		return 0;
	hook_close_fd(&h->folder);
	fd = lb_hook_pins_open(h->name, false);
	if (fd < 0)
		return fd == -EACCES || fd == -EPERM ? -ENOENT : fd;
	h->folder = fd;
	fd = lb_pin_get(h->folder, LB_XDP_HOOK_TABLE);
	if (fd < 0)
		return fd;
	h->table = fd;
	h->table_id = lb_map_info(fd).id;
	return 0;
}

/* Finds the table, or makes one. It works without a pin too. 0 or -errno. */
static int hook_open_table(struct lb_xdp_hook *h)
{
	int r = hook_find_table(h);

	if (r != -ENOENT)
		return r;
	r = bpf_map_create(BPF_MAP_TYPE_PROG_ARRAY, "lb_xdp_programs", sizeof(uint32_t),
			   sizeof(uint32_t), LB_XDP_HOOK_SLOTS, NULL);
	if (r < 0)
		return r;
	h->table = r;
	h->table_id = lb_map_info(r).id;
	hook_close_fd(&h->folder);
	h->folder = lb_hook_pins_open(h->name, true);
	if (h->folder < 0)
		return 0;
	/* Links that are pinned here lead to another table, perhaps that of another version. */
	lb_hook_pins_clear(h->folder, h->name, NULL);
	if (lb_pin_put(h->folder, LB_XDP_HOOK_TABLE, h->table))
		hook_close_fd(&h->folder);
	return 0;
}

/*
 * Loads the hook, unless *ret has it. With a <model> it becomes an extension program, which can
 * replace any function like that one. If libxdp were to load it, libxdp would attach it without a
 * link where the kernel refuses a dispatcher, and only CAP_SYS_ADMIN could find it again.
 */
static int hook_load(struct lb_xdp_hook *h, struct xdp_hook **ret, const struct xdp_hook *model)
{
	struct xdp_hook *skel;
	int r;

	if (*ret)
		return 0;
	lb_libbpf_log_start();
	skel = xdp_hook__open();
	if (!skel)
		return -errno;
	skel->rodata->hook_instance = h->instance;
	r = bpf_map__reuse_fd(skel->maps.lb_xdp_programs, h->table);
	if (!r && model) {
		(void)bpf_program__set_type(skel->progs.xdp_hook, BPF_PROG_TYPE_EXT);
		(void)bpf_program__set_expected_attach_type(skel->progs.xdp_hook, 0);
		r = bpf_program__set_attach_target(skel->progs.xdp_hook,
						   bpf_program__fd(model->progs.xdp_hook), PROGRAM);
	}
	if (!r)
		r = xdp_hook__load(skel);
	if (r)
		xdp_hook__destroy(skel);
	else
		*ret = skel;
	return r;
}

/* Closes the table, and the programs that use it. */
static void hook_drop_table(struct lb_xdp_hook *h)
{
	xdp_hook__destroy(LB_TAKE_PTR(h->extension));
	xdp_hook__destroy(LB_TAKE_PTR(h->plain));
	hook_close_fd(&h->table);
	hook_close_fd(&h->folder);
}

/* The id of the program at <index> of the table; 0: there is none. */
static uint32_t hook_get(const struct lb_xdp_hook *h, uint32_t index)
{
	uint32_t id;

	return bpf_map_lookup_elem(h->table, &index, &id) ? 0 : id;
}

/* Puts program <fd> at <index> of the table; -1: none. 0 or -errno. */
static int hook_put(const struct lb_xdp_hook *h, uint32_t index, int fd)
{
	return fd < 0 ? bpf_map_delete_elem(h->table, &index)
		      : bpf_map_update_elem(h->table, &index, &fd, BPF_ANY);
}

/* Fills LB_XDP_HOOK_ONLY. The daemon before may still forward while this one has only admission. */
static void hook_put_only(const struct lb_xdp_hook *h)
{
	int forwarding = h->programs[LB_XDP_FORWARDING], only = h->programs[LB_XDP_ADMISSION];

	if (hook_get(h, LB_XDP_FORWARDING))
		only = only < 0 ? forwarding : -1;
	(void)hook_put(h, LB_XDP_HOOK_ONLY, only);
}

/* Takes our program of <user> out of the table, where the next daemon has not replaced it. */
static void hook_unset(struct lb_xdp_hook *h, uint32_t user)
{
	uint32_t id = h->programs[user] < 0 ? 0 : lb_tcx_program_id(h->programs[user]);

	for (uint32_t index = 0; id && index < LB_XDP_HOOK_SLOTS; index++)
		if (hook_get(h, index) == id)
			(void)hook_put(h, index, -1);
	hook_close_fd(&h->programs[user]);
}

static int hook_set(struct lb_xdp_hook *h, uint32_t user, int prog_fd)
{
	LB_AUTO_CLOSE int fd = fcntl(prog_fd, F_DUPFD_CLOEXEC, 0);
	int r = fd < 0 ? -errno : hook_open_table(h);

	if (!r)
		r = hook_put(h, user, fd);
	if (r)
		return r;
	hook_close_fd(&h->programs[user]);
	h->programs[user] = LB_TAKE_FD(fd);
	hook_put_only(h);
	return 0;
}

int lb_xdp_hook_set(struct lb_xdp_hook *h, enum lb_xdp_user user, int prog_fd)
{
	int r = 0;

	pthread_mutex_lock(&h->lock);
	if (prog_fd < 0)
		hook_unset(h, user);
	else
		r = hook_set(h, user, prog_fd);
	pthread_mutex_unlock(&h->lock);
	return r;
}

/* Makes the table hold our programs and no others. */
static void hook_fill_table(const struct lb_xdp_hook *h)
{
	if (h->table < 0)
		return;
	for (uint32_t user = 0; user < LB_XDP_USERS_; user++)
		(void)hook_put(h, user, h->programs[user]);
	hook_put_only(h);
}

void lb_xdp_hook_reclaim(struct lb_xdp_hook *h)
{
	pthread_mutex_lock(&h->lock);
	(void)hook_find_table(h);
	hook_fill_table(h);
	pthread_mutex_unlock(&h->lock);
}

/* --- which hooks are ours --------------------------------------------------------------------- */

static bool hook_has_our_table(const void *hook, int fd)
{
	const struct lb_xdp_hook *h = hook;

	return lb_xdp_uses_map(fd, h->table_id);
}

/* Whether <fd> is a hook of this instance for libxdp. One with a link goes with its pin. */
static bool hook_is_of_instance(const void *hook, int fd)
{
	const struct lb_xdp_hook *h = hook;
	struct bpf_prog_info info = {};
	uint32_t instance, len = sizeof(info);

	return !bpf_obj_get_info_by_fd(fd, &info, &len) && info.type == BPF_PROG_TYPE_EXT &&
	       lb_xdp_read_map(fd, PROGRAM ".rodata", &instance, sizeof(instance)) &&
	       instance == h->instance;
}

/* Whether <fd> is a hook of this instance whose table is lost, or of another version. */
static bool hook_is_outdated(const void *hook, int fd)
{
	return hook_is_of_instance(hook, fd) && !hook_has_our_table(hook, fd);
}

/* Whether program <id> at <ifindex> is the hook with our table, or a dispatcher that runs it. */
static bool hook_is(const struct lb_xdp_hook *h, uint32_t ifindex, uint32_t id)
{
	if (!id || h->table < 0)
		return false;
	if (h->plain && id == lb_tcx_program_id(bpf_program__fd(h->plain->progs.xdp_hook)))
		return true;
	return id == lb_hook_pins_program_at(h->folder, ifindex) ||
	       lb_xdp_dispatcher_runs(ifindex, id, hook_has_our_table, h);
}

bool lb_xdp_hook_is_at(struct lb_xdp_hook *h, uint32_t ifindex)
{
	struct lb_link_xdp now;
	bool is;

	pthread_mutex_lock(&h->lock);
	is = !hook_find_table(h) && !lb_link_xdp_read(ifindex, &now) &&
	     hook_is(h, ifindex, now.program);
	pthread_mutex_unlock(&h->lock);
	return is;
}

/* Removes the instance's hooks from <ifindex>. Returns their number, or -errno. */
static int hook_detach(const struct lb_xdp_hook *h, uint32_t ifindex)
{
	struct lb_link_xdp now;

	if (lb_link_xdp_read(ifindex, &now) || !now.program)
		return 0;
	if (now.program == lb_hook_pins_program_at(h->folder, ifindex))
		return lb_hook_pins_remove_link(h->folder, ifindex);
	if (lb_xdp_dispatcher_is_allowed())
		return lb_xdp_dispatcher_detach(ifindex, hook_is_of_instance, h);
	return hook_is(h, ifindex, now.program) ? -EPERM : 0;
}

/* --- attaching -------------------------------------------------------------------------------- */

static struct attachment *hook_find_attachment(const struct lb_xdp_hook *h, uint32_t ifindex)
{
	for (size_t i = 0; i < h->count; i++)
		if (h->attachments[i].ifindex == ifindex)
			return &h->attachments[i];
	return NULL;
}

static void hook_forget_gone(struct lb_xdp_hook *h)
{
	struct lb_link_xdp now;

	for (size_t i = h->count; i--;) {
		if (lb_link_xdp_read(h->attachments[i].ifindex, &now) != -ENODEV)
			continue;
		/* An interface takes its program along to another namespace. */
		if (!h->attachments[i].err)
			(void)lb_hook_pins_remove_link(h->folder, h->attachments[i].ifindex);
		hook_close_fd(&h->attachments[i].link);
		h->attachments[i] = h->attachments[--h->count];
	}
	lb_hook_pins_prune(h->folder);
}

void lb_xdp_hook_forget_gone(struct lb_xdp_hook *h)
{
	pthread_mutex_lock(&h->lock);
	hook_forget_gone(h);
	pthread_mutex_unlock(&h->lock);
}

/* Finds or adds the attachment of <ifindex>. NULL: there is no room. */
static struct attachment *hook_attachment_of(struct lb_xdp_hook *h, uint32_t ifindex)
{
	struct attachment *p = hook_find_attachment(h, ifindex);

	if (p)
		return p;
	/* At each power of two, so that interfaces that come and go cost little on average. */
	if (!(h->count & (h->count - 1)))
		hook_forget_gone(h);
	if (h->count >= LB_LINKS_MAX || LB_ARRAY_GROW(h->attachments, h->count))
		return NULL;
	h->attachments[h->count] = (struct attachment){.ifindex = ifindex, .link = -1};
	return &h->attachments[h->count++];
}

static int hook_attach_by_link(struct lb_xdp_hook *h, struct attachment *p, bool generic)
{
	LIBBPF_OPTS(bpf_link_create_opts, opts,
		    .flags = generic ? XDP_FLAGS_SKB_MODE : XDP_FLAGS_DRV_MODE);
	int link = bpf_link_create(bpf_program__fd(h->plain->progs.xdp_hook), (int)p->ifindex,
				   BPF_XDP, &opts);

	if (link < 0)
		return link;
	hook_close_fd(&p->link);
	p->link = link;
	if (h->folder >= 0 && !h->shares && !lb_hook_pins_put_link(h->folder, p->ifindex, link))
		hook_close_fd(&p->link);
	return 0;
}

static bool hook_is_in_container(void)
{
	struct stat st;

	return stat("/proc/self/ns/pid", &st) || st.st_ino != HOST_PID_NAMESPACE;
}

/*
 * Whether libxdp can attach the hook. Its pins must last: without them a dispatcher stays at the
 * interface, runs nothing, and keeps all other programs away. A container's pins may end with it,
 * so there the hook only joins a dispatcher that has <taken> the interface.
 */
static bool hook_can_use_libxdp(struct lb_xdp_hook *h, bool taken)
{
	if (h->no_extension || h->folder < 0 || !lb_xdp_dispatcher_is_allowed() ||
	    !lb_pin_root_lasts(h->folder) || (!taken && hook_is_in_container()))
		return false;
	lb_libbpf_log_quiet(true);
	h->no_extension = hook_load(h, &h->extension, h->plain) != 0;
	lb_libbpf_log_quiet(false);
	return !h->no_extension;
}

/*
 * <taken>: the interface has a program of others. Before version 1.5.5, libxdp fails on kernels
 * that compare changes_pkt_data (kernel/bpf/verifier.c, bpf_check_attach_target): a tail call may
 * move the packet, and the functions of its dispatcher may not.
 */
static int hook_attach_anew(struct lb_xdp_hook *h, struct attachment *p, bool generic, bool taken)
{
	int r = hook_open_table(h);

	if (!r)
		r = hook_load(h, &h->plain, NULL);
	if (r)
		return r;
	if (hook_can_use_libxdp(h, taken)) {
		r = lb_xdp_dispatcher_attach(p->ifindex, generic,
					     bpf_program__fd(h->extension->progs.xdp_hook));
		if (!r)
			return 0;
		lb_debug("xdp: libxdp cannot attach to interface %u: %s", p->ifindex, strerror(-r));
	}
	r = hook_attach_by_link(h, p, generic);
	return r && taken ? -EBUSY : r;
}

/* Finds out anew whether the hook is at <p>, which is like <now>, and attaches it if it may. */
static int hook_settle(struct lb_xdp_hook *h, struct attachment *p, bool generic,
		       struct lb_link_xdp *now)
{
	int r = hook_find_table(h);

	if (r && r != -ENOENT)
		return r;
	if (hook_is(h, p->ifindex, now->program)) {
		/* An earlier daemon may have had the other mode. */
		if (now->generic == generic || p->settled || !h->may_detach ||
		    hook_detach(h, p->ifindex) <= 0)
			return 0;
		(void)lb_link_xdp_read(p->ifindex, now);
	} else if (p->settled && (!p->err || p->err == REMOVED)) {
		/* The administrator may need the interface for another program, or a larger MTU. */
		return REMOVED;
	}
	r = hook_attach_anew(h, p, generic, now->program);
	if (!r)
		(void)lb_link_xdp_read(p->ifindex, now);
	return r;
}

static int hook_explain(int err, const struct lb_link_xdp *now, struct lb_note why)
{
	bool by_driver = err == -EOPNOTSUPP || err == -EINVAL || err == -ERANGE;

	if (err == REMOVED)
		return lb_note(why, err, "someone has removed our XDP program");
	if (err == -EBUSY || err == -EEXIST)
		return lb_note(why, err,
			       "another XDP program is attached "
			       "(`--unload` as root removes a stopped daemon's)");
	if (by_driver && now->mtu > ETH_DATA_LEN)
		return lb_note(why, err, "its driver has no XDP at an MTU of %u", now->mtu);
	if (err == -ERANGE)
		return lb_note(why, err, "the MTU of its peer is too large for XDP");
	if (err == -EOPNOTSUPP)
		return lb_note(why, err, "its driver has no XDP, or not with its current settings");
	return lb_note(why, err, "XDP cannot be attached: %s", strerror(-err));
}

static int hook_attach(struct lb_xdp_hook *h, uint32_t ifindex, bool generic, struct lb_note why)
{
	struct lb_link_xdp now;
	int r = lb_link_xdp_read(ifindex, &now);
	struct attachment *p = r ? NULL : hook_attachment_of(h, ifindex);

	if (!p)
		return hook_explain(r ? r : -ENOMEM, &now, why);
	/* veth refuses with ERANGE for the MTU of its peer, before it changes anything. */
	if (!p->settled || now.program != p->seen.program || now.mtu != p->seen.mtu ||
	    p->err == -ERANGE || p->err == REMOVED) {
		p->err = hook_settle(h, p, generic, &now);
		p->seen = now;
		p->settled = true;
	}
	if (p->err)
		return hook_explain(p->err, &now, why);
	if (now.generic != generic)
		return lb_note(why, -EEXIST, "%s XDP is attached there",
			       now.generic ? "generic" : "native");
	return 0;
}

int lb_xdp_hook_attach(struct lb_xdp_hook *h, uint32_t ifindex, bool generic, char *why,
		       size_t size)
{
	int r;

	pthread_mutex_lock(&h->lock);
	r = hook_attach(h, ifindex, generic, (struct lb_note){why, size});
	pthread_mutex_unlock(&h->lock);
	return r;
}

void lb_xdp_hook_retry(struct lb_xdp_hook *h)
{
	pthread_mutex_lock(&h->lock);
	for (size_t i = 0; i < h->count; i++)
		h->attachments[i].settled = false;
	pthread_mutex_unlock(&h->lock);
}

/* --- removing --------------------------------------------------------------------------------- */

struct tidy {
	const struct lb_xdp_hook *h;
	bool (*keeps)(const void *arg, const char *name);
	const void *arg;
};

static int hook_tidy_one(void *tidy, const struct lb_netlink_iface *i)
{
	const struct tidy *t = tidy;
	const struct lb_xdp_hook *h = t->h;
	int r;

	if (hook_find_attachment(h, i->ifindex) || (t->keeps && t->keeps(t->arg, i->name))) {
		(void)lb_xdp_dispatcher_detach(i->ifindex, hook_is_outdated, h);
		return 0;
	}
	r = hook_detach(h, i->ifindex);
	if (r > 0)
		lb_info("xdp: %s: detached, as the configuration does not need it", i->name);
	if (r < 0)
		lb_warn("xdp: %s: the idle program " PROGRAM " cannot be detached: %s", i->name,
			strerror(-r));
	return r < 0 ? r : 0;
}

static void hook_remove_pins(struct lb_xdp_hook *h,
			     void (*removed)(const char *name, const char *pin))
{
	lb_hook_pins_clear(h->folder, h->name, removed);
	lb_hook_pins_remove_folder(h->name);
	hook_drop_table(h);
}

static bool hook_is_used(const struct lb_xdp_hook *h)
{
	for (uint32_t user = 0; user < LB_XDP_USERS_; user++)
		if (h->programs[user] >= 0)
			return true;
	for (size_t i = 0; i < h->count; i++)
		if (!h->attachments[i].err)
			return true;
	return false;
}

void lb_xdp_hook_end_start(struct lb_xdp_hook *h, bool (*keeps)(const void *arg, const char *name),
			   const void *arg)
{
	struct tidy t = {h, keeps, arg};

	pthread_mutex_lock(&h->lock);
	if (h->may_detach && (!hook_find_table(h) || h->folder >= 0)) {
		hook_fill_table(h);
		if (!lb_links_sweep(hook_tidy_one, &t) && !keeps && !hook_is_used(h))
			hook_remove_pins(h, NULL);
	}
	h->may_detach = false;
	pthread_mutex_unlock(&h->lock);
}

int lb_xdp_hook_make_way(struct lb_xdp_hook *h, uint32_t member, uint32_t bond)
{
	struct attachment *from, *to;
	int r = 1;

	pthread_mutex_lock(&h->lock);
	from = hook_find_attachment(h, member);
	to = hook_find_attachment(h, bond);
	if (from && from->link >= 0)
		hook_close_fd(&from->link);
	else
		r = hook_detach(h, member);
	if (r > 0 && to)
		to->settled = false;
	pthread_mutex_unlock(&h->lock);
	return r;
}

static int hook_unload_one(void *hook, const struct lb_netlink_iface *i)
{
	int r = hook_detach(hook, i->ifindex);

	if (r > 0)
		printf("removed " PROGRAM " from %s\n", i->name);
	return r < 0 ? r : 0;
}

static void hook_print_pin(const char *name, const char *pin)
{
	printf("removed pin " LB_PIN_ROOT "/%s/xdp/%s\n", name, pin);
}

int lb_xdp_hook_unload(const char *instance)
{
	LB_AUTO(lb_xdp_hook_close) struct lb_xdp_hook *h = NULL;
	int r = lb_xdp_hook_open(&h, &(struct lb_xdp_hook_opts){.instance = instance});

	if (r)
		return r;
	(void)hook_find_table(h);
	r = lb_links_sweep(hook_unload_one, h);
	if (!r && h->folder >= 0)
		hook_remove_pins(h, hook_print_pin);
	return r;
}

/* --- open and close --------------------------------------------------------------------------- */

int lb_xdp_hook_open(struct lb_xdp_hook **ret, const struct lb_xdp_hook_opts *opts)
{
	LB_AUTO_FREE struct lb_xdp_hook *h = calloc(1, sizeof(*h));
	int r = h ? lb_pin_name(opts->instance, h->name) : -ENOMEM;

	if (r)
		return r;
	pthread_mutex_init(&h->lock, NULL);
	h->instance = lb_links_handle(h->name, 0);
	h->may_detach = !opts->takeover;
	h->shares = opts->shares;
	h->folder = h->table = -1;
	for (uint32_t user = 0; user < LB_XDP_USERS_; user++)
		h->programs[user] = -1;
	*ret = LB_TAKE_PTR(h);
	return 0;
}

void lb_xdp_hook_close(struct lb_xdp_hook **hook)
{
	struct lb_xdp_hook *h = LB_TAKE_PTR(*hook);

	if (!h)
		return;
	for (uint32_t user = 0; user < LB_XDP_USERS_; user++)
		hook_unset(h, user);
	for (size_t i = 0; i < h->count; i++)
		hook_close_fd(&h->attachments[i].link);
	hook_drop_table(h);
	pthread_mutex_destroy(&h->lock);
	free(h->attachments);
	free(h);
}
