/* SPDX-License-Identifier: MIT */
/*
 * admit_attach: decides for each interface whether the admission program is at XDP or at TC, and
 * attaches it there. libxdp attaches it to XDP, beside programs of others where the kernel allows
 * that.
 *
 * Only interfaces that exist at the start get XDP. To find the programs at an interface, and so to
 * detach ours, needs CAP_SYS_ADMIN (kernel/bpf/syscall.c, bpf_prog_get_fd_by_id), which the daemon
 * gives up. A small helper process keeps that capability for this one purpose (sweep.c).
 */
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/socket.h>

#include <bpf/bpf.h>
#include <bpf/libbpf.h>
#include <linux/ethtool.h>
#include <linux/sockios.h>
#include <xdp/libxdp.h>

#include "base/cleanup.h"
#include "base/log.h"
#include "kernel/admission/handle.h"
#include "kernel/libbpf_log.h"
#include "kernel/probe.h"
#include "kernel/tcx.h"
#include "tc_admit.skel.h"
#include "xdp_admit.skel.h"

static const char *const hooks[] = {
	[LB_ADMIT_AT_XDP_NATIVE] = "xdp_native",
	[LB_ADMIT_AT_XDP_GENERIC] = "xdp_generic",
	[LB_ADMIT_AT_TC] = "tc",
};

/* --- which hook ------------------------------------------------------------------------------- */

static void admit_driver_of(const char *interface, char ret[32])
{
	LB_AUTO_CLOSE int fd = socket(AF_INET, SOCK_DGRAM | SOCK_CLOEXEC, 0);
	struct ethtool_drvinfo info = {.cmd = ETHTOOL_GDRVINFO};
	struct ifreq ifr = {.ifr_data = (void *)&info};

	ret[0] = '\0';
	snprintf(ifr.ifr_name, sizeof(ifr.ifr_name), "%s", interface);
	if (fd >= 0 && !ioctl(fd, SIOCETHTOOL, &ifr))
		snprintf(ret, 32, "%.31s", info.driver);
}

/*
 * Whether native XDP gains more at <i> than it costs. On veth it switches off the segmentation
 * offload of the other end (drivers/net/veth.c, veth_xdp_set). On virtio it switches off that of
 * the guest (drivers/net/virtio_net.c, virtnet_clear_guest_offloads). There every established flow
 * would pay for the SYNs that are dropped.
 */
static bool admit_pays(const struct lb_netlink_iface *i, char *reason, size_t size)
{
	char driver[32];

	admit_driver_of(i->name, driver);
	if (i->loopback)
		snprintf(reason, size, "it is loopback");
	else if (!strcmp(driver, "veth") || !strcmp(driver, "virtio_net"))
		snprintf(reason, size, "native XDP would cost %s its segmentation offload", driver);
	else
		return true;
	return false;
}

void lb_admit_attach_loaded(struct lb_admit *a)
{
	a->cards_fd = bpf_map__fd(a->xdp->maps.lb_admit_cards);
}

void lb_admit_set_card(struct lb_admit *a, uint32_t ifindex, const uint8_t mac[6])
{
	struct lb_admit_card card = {.interface = ifindex};
	uint32_t at = ifindex % LB_ADMIT_CARDS_MAX;

	memcpy(card.mac, mac, sizeof(card.mac));
	/*
	 * Without this entry the XDP program lets everything pass, and the daemon refuses the
	 * clients itself.
	 */
	if (a->cards_fd >= 0)
		(void)bpf_map_update_elem(a->cards_fd, &at, &card, BPF_ANY);
}

static int admit_attach_xdp(struct lb_admit *a, uint32_t ifindex, enum xdp_attach_mode mode)
{
	DECLARE_LIBXDP_OPTS(xdp_program_opts, opts, .obj = a->xdp->obj,
			    .prog_name = LB_ADMIT_XDP_PROGRAM);
	struct xdp_program *p = a->xdp_program;
	int r = 0;

	if (!p) {
		p = xdp_program__create(&opts);
		r = (int)libxdp_get_error(p);
		if (r)
			return r;
		a->xdp_program = p;
	}
	r = xdp_program__attach(p, (int)ifindex, mode, 0);
	if (!r)
		lb_admit_attach_loaded(a);
	return r;
}

/*
 * Attaches the XDP program to <i> if it is wanted and possible there. False: it is not attached,
 * and attachment->reason may say why.
 */
static bool admit_try_xdp(struct lb_admit *a, const struct lb_netlink_iface *i,
			  struct lb_admit_attachment *attachment)
{
	bool generic = a->mode == LB_ADMIT_MODE_GENERIC;
	struct lb_probe probe;
	int r;

	if (a->mode == LB_ADMIT_MODE_TC)
		return false;
	if (a->mode == LB_ADMIT_MODE_AUTO &&
	    !admit_pays(i, attachment->reason, sizeof(attachment->reason)))
		return false;
	if (a->started) {
		snprintf(attachment->reason, sizeof(attachment->reason), "it came after the start");
		return false;
	}
	lb_probe_run(&probe);
	if (!(probe.caps & LB_PROBE_CAP_SYS_ADMIN)) {
		snprintf(attachment->reason, sizeof(attachment->reason),
			 "without CAP_SYS_ADMIN XDP could not be taken away again");
		return false;
	}
	lb_libbpf_log_quiet(true);
	r = admit_attach_xdp(a, i->ifindex, generic ? XDP_MODE_SKB : XDP_MODE_NATIVE);
	lb_libbpf_log_quiet(false);
	attachment->at = generic ? LB_ADMIT_AT_XDP_GENERIC : LB_ADMIT_AT_XDP_NATIVE;
	if (!r)
		lb_admit_set_card(a, i->ifindex, i->mac);
	else
		snprintf(attachment->reason, sizeof(attachment->reason), "%s XDP: %s",
			 generic ? "generic" : "native",
			 r == -EBUSY || r == -EEXIST ? "another XDP program is attached"
						     : strerror(-r));
	return !r;
}

/* --- one interface ---------------------------------------------------------------------------- */

static struct lb_admit_attachment *admit_attachment_of(struct lb_admit *a, uint32_t ifindex)
{
	for (size_t i = 0; i < a->attachments_count; i++)
		if (a->attachments[i].ifindex == ifindex)
			return &a->attachments[i];
	return NULL;
}

static void admit_remember(struct lb_admit *a, const struct lb_admit_attachment *attachment)
{
	struct lb_admit_attachment *old = admit_attachment_of(a, attachment->ifindex);

	pthread_mutex_lock(&a->lock);
	if (old)
		*old = *attachment;
	else if (a->attachments_count < LB_LINKS_MAX)
		a->attachments[a->attachments_count++] = *attachment;
	pthread_mutex_unlock(&a->lock);
}

static int admit_attach_one(void *arg, const struct lb_netlink_iface *i, bool wanted, bool *fresh)
{
	struct lb_admit_attachment attachment = {.ifindex = i->ifindex, .at = LB_ADMIT_AT_TC};
	struct lb_admit *a = arg;
	const struct lb_admit_attachment *old = admit_attachment_of(a, i->ifindex);
	int r = 0;

	if (!wanted)
		return LB_LINKS_NOT_THERE;
	if (!i->framed)
		return -EPROTONOSUPPORT;
	/* An XDP program stays as it is, because it could not be attached again after the start. */
	if (old && old->at != LB_ADMIT_AT_TC) {
		attachment = *old;
		memcpy(attachment.name, i->name, sizeof(attachment.name));
		admit_remember(a, &attachment);
		*fresh = false;
		return 0;
	}
	memcpy(attachment.name, i->name, sizeof(attachment.name));
	*fresh = true;
	if (!admit_try_xdp(a, i, &attachment)) {
		attachment.at = LB_ADMIT_AT_TC;
		r = lb_tc_attach(i->ifindex, LB_ADMIT_PRIORITY, a->handle,
				 bpf_program__fd(a->tc->progs.tc_admit), true);
	}
	if (r)
		return r;
	admit_remember(a, &attachment);
	if (attachment.reason[0])
		lb_info("admission: %s: %s, as %s", i->name, hooks[attachment.at],
			attachment.reason);
	else
		lb_info("admission: %s: %s", i->name, hooks[attachment.at]);
	return 0;
}

/* At XDP, the cleanup helper detaches the program. */
static void admit_detach(void *arg, const struct lb_link *link)
{
	struct lb_admit *a = arg;
	const struct lb_admit_attachment *attachment = admit_attachment_of(a, link->ifindex);

	if (attachment && attachment->at == LB_ADMIT_AT_TC)
		(void)lb_tc_detach(link->ifindex, LB_ADMIT_PRIORITY, a->handle);
}

static const char *admit_explain(int err)
{
	return err == -EPROTONOSUPPORT ? "its packets have no Ethernet header" : strerror(-err);
}

/* --- the interface ---------------------------------------------------------------------------- */

static int admit_start_cleanup(struct lb_admit *a)
{
	LB_AUTO_FREE struct lb_admit_attachment *at = calloc(a->attachments_count + 1, sizeof(*at));
	size_t count = 0;
	int fd;

	if (!at)
		return -ENOMEM;
	for (size_t i = 0; i < a->attachments_count; i++)
		if (a->attachments[i].at != LB_ADMIT_AT_TC)
			at[count++] = a->attachments[i];
	if (!count)
		return 0;
	fd = lb_admit_cleanup_start(xdp_program__id(a->xdp_program), at, count, &a->cleanup_pid);
	if (fd < 0)
		return fd;
	a->cleanup_fd = fd;
	return 0;
}

int lb_admit_attach(struct lb_admit *a, char *const *interfaces, size_t count)
{
	int r = lb_links_attach(a->links, interfaces, count);

	a->started = true;
	if (!r)
		r = admit_start_cleanup(a);
	/* Without the helper no process would remove the program at XDP. */
	if (r)
		(void)lb_admit_sweep(a->handle, false, NULL);
	return r;
}

int lb_admit_fd(const struct lb_admit *a)
{
	return a->watch.fd;
}

/* Forgets interfaces that were removed: their programs are gone with them. */
static void admit_forget_gone(struct lb_admit *a)
{
	pthread_mutex_lock(&a->lock);
	for (size_t i = a->attachments_count; i--;)
		if (!lb_links_is_attached(a->links, a->attachments[i].ifindex))
			a->attachments[i] = a->attachments[--a->attachments_count];
	pthread_mutex_unlock(&a->lock);
}

/* Updates the MAC addresses that the XDP program knows, because they may have changed. */
static void admit_refresh_cards(struct lb_admit *a)
{
	int seen = a->cards_fd < 0 ? 0 : lb_netlink_ifaces(a->seen, LB_LINKS_MAX);

	for (int i = 0; i < seen; i++) {
		const struct lb_admit_attachment *attachment =
			admit_attachment_of(a, a->seen[i].ifindex);

		if (attachment && attachment->at != LB_ADMIT_AT_TC)
			lb_admit_set_card(a, attachment->ifindex, a->seen[i].mac);
	}
}

bool lb_admit_follow(struct lb_admit *a)
{
	lb_host_watch_read(&a->watch, lb_links_note, a->links);
	if (!lb_links_follow(a->links))
		return false;
	admit_forget_gone(a);
	admit_refresh_cards(a);
	return true;
}

size_t lb_admit_links(struct lb_admit *a, struct lb_admit_link *ret, size_t max)
{
	size_t n = 0;

	pthread_mutex_lock(&a->lock);
	for (; n < a->attachments_count && n < max; n++) {
		const struct lb_admit_attachment *attachment = &a->attachments[n];

		memcpy(ret[n].interface, attachment->name, sizeof(ret[n].interface));
		memcpy(ret[n].reason, attachment->reason, sizeof(ret[n].reason));
		ret[n].hook = hooks[attachment->at];
	}
	pthread_mutex_unlock(&a->lock);
	return n;
}

/* --- life ------------------------------------------------------------------------------------- */

/* Makes the XDP program use the tables of the TC program. */
static int admit_share_tables(struct lb_admit *a)
{
	const struct {
		struct bpf_map *to;
		const struct bpf_map *from;
	} pairs[] = {
		{a->xdp->maps.lb_listeners, a->tc->maps.lb_listeners},
		{a->xdp->maps.lb_admit_rules, a->tc->maps.lb_admit_rules},
		{a->xdp->maps.lb_admit_count, a->tc->maps.lb_admit_count},
		{a->xdp->maps.lb_admit_meta, a->tc->maps.lb_admit_meta},
		{a->xdp->maps.lb_admit_cards, a->tc->maps.lb_admit_cards},
		{a->xdp->maps.lb_refused, a->tc->maps.lb_refused},
		{a->xdp->maps.lb_acl_v4, a->tc->maps.lb_acl_v4},
		{a->xdp->maps.lb_acl_v6, a->tc->maps.lb_acl_v6},
	};

	for (size_t i = 0; i < LB_ARRAY_SIZE(pairs); i++) {
		int r = bpf_map__reuse_fd(pairs[i].to, bpf_map__fd(pairs[i].from));

		if (r)
			return r;
	}
	return 0;
}

int lb_admit_attach_open(struct lb_admit *a)
{
	const struct lb_links_opts opts = {
		.what = "admission",
		.arg = a,
		.attach = admit_attach_one,
		.detach = admit_detach,
		.explain = admit_explain,
	};
	int r;

	a->attachments = calloc(LB_LINKS_MAX, sizeof(*a->attachments));
	a->seen = calloc(LB_LINKS_MAX, sizeof(*a->seen));
	if (!a->attachments || !a->seen)
		return -ENOMEM;
	a->xdp = xdp_admit__open();
	if (!a->xdp)
		return -errno;
	r = admit_share_tables(a);
	if (r)
		return r;
	r = a->beside ? 0 : lb_admit_sweep(a->handle, true, NULL);
	/* Without CAP_SYS_ADMIN the programs of dead daemons are not found, but they do no harm. */
	if (r && r != -EPERM)
		lb_info("admission: what earlier daemons left cannot be taken away: %s",
			strerror(-r));
	r = lb_host_watch_open(&a->watch, LB_CHANGE_LINKS);
	return r ? r : lb_links_open(&a->links, &opts);
}

static void admit_finish_cleanup(struct lb_admit *a)
{
	if (a->cleanup_fd >= 0)
		lb_admit_cleanup_finish(a->cleanup_fd, a->cleanup_pid);
	a->cleanup_fd = -1;
}

void lb_admit_cede(struct lb_admit *a)
{
	uint32_t ours;

	if (!a)
		return;
	ours = lb_tcx_program_id(bpf_program__fd(a->tc->progs.tc_admit));
	lb_libbpf_log_quiet(true);
	for (size_t i = 0; i < a->attachments_count && ours; i++) {
		uint32_t ifindex = a->attachments[i].ifindex;

		/* A filter in which another program has replaced ours stays. */
		if (a->attachments[i].at == LB_ADMIT_AT_TC &&
		    lb_tc_program_id(ifindex, LB_ADMIT_PRIORITY, a->handle) == ours)
			(void)lb_tc_detach(ifindex, LB_ADMIT_PRIORITY, a->handle);
	}
	lb_libbpf_log_quiet(false);
	admit_finish_cleanup(a);
	a->left = true;
}

void lb_admit_reclaim(struct lb_admit *a)
{
	(void)lb_links_attach_again(a->links);
}

void lb_admit_attach_close(struct lb_admit *a)
{
	lb_links_close(&a->links, a->left);
	lb_host_watch_close(&a->watch);
	admit_finish_cleanup(a);
	xdp_program__close(a->xdp_program);
	xdp_admit__destroy(a->xdp);
	free(a->attachments);
	free(a->seen);
}
