/* SPDX-License-Identifier: MIT */
/*
 * admit_attach: decides for each interface whether the admission program is at XDP or at TC, and
 * attaches it there. At XDP the daemon's hook runs it (kernel/xdp/hook.h), at every interface that
 * has the hook; the table lb_admit_cards limits it to those that were chosen here.
 */
#include <errno.h>
#include <net/if_arp.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <bpf/bpf.h>
#include <bpf/libbpf.h>

#include "base/cleanup.h"
#include "base/log.h"
#include "host/driver.h"
#include "kernel/admission/handle.h"
#include "kernel/xdp/hook.h"
#include "xdp_admit.skel.h"

static const char *const hooks[] = {
	[LB_ADMIT_AT_XDP_NATIVE] = "xdp_native",
	[LB_ADMIT_AT_XDP_GENERIC] = "xdp_generic",
	[LB_ADMIT_AT_TC] = "tc",
};

/* --- which hook ------------------------------------------------------------------------------- */

/*
 * Whether native XDP gains more at <i> than it costs. Without segmentation offload, every
 * established flow would pay for the SYNs that are dropped.
 */
static bool admit_pays(const struct lb_netlink_iface *i, char *reason, size_t size)
{
	const char *driver = lb_driver_losing_offload(i->name);

	if (i->loopback)
		snprintf(reason, size, "it is loopback");
	else if (driver)
		snprintf(reason, size, "native XDP would cost %s its segmentation offload", driver);
	else
		return true;
	return false;
}

void lb_admit_set_iface(struct lb_admit *a, uint32_t ifindex, const uint8_t mac[6])
{
	struct lb_admit_card iface = {.interface = ifindex};
	uint32_t at = ifindex % LB_ADMIT_IFACES_MAX;

	memcpy(iface.mac, mac, sizeof(iface.mac));
	/*
	 * Without this entry the XDP program lets everything pass, and the daemon refuses the
	 * clients itself.
	 */
	if (a->ifaces_fd >= 0)
		(void)bpf_map_update_elem(a->ifaces_fd, &at, &iface, BPF_ANY);
}

/*
 * Whether XDP is to be tried at <i>. If not, <reason> may say why. Most drivers restart when the
 * hook comes or goes. So attaching it takes an explicit wish, and one that is there stays in use.
 */
static bool admit_wants_xdp(const struct lb_admit *a, const struct lb_netlink_iface *i,
			    char *reason, size_t size)
{
	if (a->mode != LB_ADMIT_MODE_AUTO)
		return a->mode != LB_ADMIT_MODE_TC;
	if (!admit_pays(i, reason, size))
		return false;
	if (a->insists || lb_xdp_hook_is_at(a->hook, i->ifindex))
		return true;
	snprintf(reason, size, "attaching XDP may reset the card, which takes `admission: native`");
	return false;
}

/* Makes sure that the program runs at XDP of <attachment>. 0, or -errno with its reason. */
static int admit_attach_xdp(struct lb_admit *a, struct lb_admit_attachment *attachment)
{
	bool generic = a->mode == LB_ADMIT_MODE_GENERIC;
	int r = lb_admit_load_xdp(a);

	attachment->reason[0] = '\0';
	if (!r)
		r = lb_xdp_hook_attach(a->hook, attachment->ifindex, generic, attachment->reason,
				       sizeof(attachment->reason));
	if (!r && attachment->at == LB_ADMIT_AT_TC)
		r = lb_xdp_hook_set(a->hook, LB_XDP_ADMISSION,
				    bpf_program__fd(a->xdp->progs.xdp_admit));
	if (r && !attachment->reason[0])
		snprintf(attachment->reason, sizeof(attachment->reason),
			 "its XDP program cannot be loaded: %s", strerror(-r));
	if (r)
		return r;
	attachment->at = generic ? LB_ADMIT_AT_XDP_GENERIC : LB_ADMIT_AT_XDP_NATIVE;
	return 0;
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

static void admit_log(const struct lb_admit_attachment *attachment)
{
	lb_info("admission: %s: %s%s%s", attachment->name, hooks[attachment->at],
		attachment->reason[0] ? ", as " : "", attachment->reason);
}

static int admit_attach_one(void *arg, const struct lb_netlink_iface *i, bool wanted, bool *fresh)
{
	struct lb_admit_attachment attachment = {.ifindex = i->ifindex, .at = LB_ADMIT_AT_TC};
	struct lb_admit *a = lb_container_of(arg, struct lb_admit, attacher);
	const struct lb_admit_attachment *old = admit_attachment_of(a, i->ifindex);
	int r = 0;

	if (!wanted)
		return LB_LINKS_NOT_THERE;
	if (!i->framed)
		return -EPROTONOSUPPORT;
	/* lb_admit_check() moves the program between the hooks. */
	if (old)
		attachment = *old;
	memcpy(attachment.name, i->name, sizeof(attachment.name));
	if (!old)
		attachment.wants_xdp =
			admit_wants_xdp(a, i, attachment.reason, sizeof(attachment.reason));
	if (!old && attachment.wants_xdp && !admit_attach_xdp(a, &attachment))
		lb_admit_set_iface(a, i->ifindex, i->mac);
	if (attachment.at == LB_ADMIT_AT_TC)
		r = lb_attacher_put(&a->attacher, i->ifindex, i->type);
	if (r)
		return r;
	*fresh = !old;
	admit_remember(a, &attachment);
	if (!old)
		admit_log(&attachment);
	return 0;
}

static bool admit_is_at_xdp(struct lb_attacher *attacher, uint32_t ifindex)
{
	struct lb_admit *a = lb_container_of(attacher, struct lb_admit, attacher);
	const struct lb_admit_attachment *attachment = admit_attachment_of(a, ifindex);

	return attachment && attachment->at != LB_ADMIT_AT_TC;
}

/* --- the interface ---------------------------------------------------------------------------- */

int lb_admit_attach(struct lb_admit *a, char *const *interfaces, size_t count)
{
	return lb_links_attach(a->attacher.links, interfaces, count);
}

/* Forgets interfaces that were removed, have left the namespace, or take no filter any more. */
static void admit_forget_gone(struct lb_admit *a)
{
	bool at_xdp = false;

	pthread_mutex_lock(&a->lock);
	for (size_t i = a->attachments_count; i--;) {
		if (lb_links_is_attached(a->attacher.links, a->attachments[i].ifindex))
			continue;
		at_xdp |= a->attachments[i].wants_xdp;
		a->attachments[i] = a->attachments[--a->attachments_count];
	}
	pthread_mutex_unlock(&a->lock);
	if (at_xdp && a->hook)
		lb_xdp_hook_forget_gone(a->hook);
}

/* Updates the MAC addresses that the XDP program knows, because they may have changed. */
static void admit_refresh_ifaces(struct lb_admit *a)
{
	int seen = a->ifaces_fd < 0 ? 0 : lb_netlink_ifaces(a->seen, LB_LINKS_MAX);

	for (int i = 0; i < seen; i++) {
		const struct lb_admit_attachment *attachment =
			admit_attachment_of(a, a->seen[i].ifindex);

		if (attachment && attachment->at != LB_ADMIT_AT_TC)
			lb_admit_set_iface(a, attachment->ifindex, a->seen[i].mac);
	}
}

bool lb_admit_follow(struct lb_admit *a)
{
	if (!lb_attacher_follow(&a->attacher))
		return false;
	admit_forget_gone(a);
	admit_refresh_ifaces(a);
	return true;
}

/* Moves the program at <old> to TC if the hook has gone, and back when it is there again. */
static void admit_check_one(struct lb_admit *a, const struct lb_admit_attachment *old)
{
	struct lb_admit_attachment now = *old;
	bool was_at_tc = old->at == LB_ADMIT_AT_TC;
	int r;

	if (!old->wants_xdp || (was_at_tc && !a->insists))
		return;
	r = admit_attach_xdp(a, &now);
	if (was_at_tc == (r != 0))
		return;
	if (r)
		now.at = LB_ADMIT_AT_TC;
	/* After a failure the attacher misses the filter, and deals with that. */
	if (r && lb_attacher_put(&a->attacher, now.ifindex, ARPHRD_ETHER))
		lb_links_note(a->attacher.links,
			      &(struct lb_change){LB_CHANGE_TC, .ifindex = now.ifindex});
	admit_remember(a, &now);
	admit_log(&now);
	admit_refresh_ifaces(a);
	if (was_at_tc)
		lb_attacher_remove(&a->attacher, now.ifindex, false);
}

void lb_admit_check(struct lb_admit *a)
{
	for (size_t i = 0; i < a->attachments_count; i++)
		admit_check_one(a, &a->attachments[i]);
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

int lb_admit_attach_open(struct lb_admit *a, const char *name, struct lb_host_watch *watch)
{
	int r;

	a->attachments = calloc(LB_LINKS_MAX, sizeof(*a->attachments));
	a->seen = calloc(LB_LINKS_MAX, sizeof(*a->seen));
	if (!a->attachments || !a->seen)
		return -ENOMEM;
	r = a->beside ? 0 : lb_admit_sweep(a->handle, true);
	/* Without CAP_SYS_ADMIN the programs of dead daemons are not found, but they do no harm. */
	if (r && r != -EPERM)
		lb_info("admission: what earlier daemons left cannot be taken away: %s",
			strerror(-r));
	a->attacher = (struct lb_attacher){&a->tc_object, .attach = admit_attach_one,
					   .is_elsewhere = admit_is_at_xdp};
	r = lb_attacher_open(&a->attacher, LB_ATTACH_ADMISSION, name);
	return r ?: lb_attacher_watch(&a->attacher, watch);
}

static void admit_leave_hook(const struct lb_admit *a)
{
	if (a->hook)
		(void)lb_xdp_hook_set(a->hook, LB_XDP_ADMISSION, -1);
}

void lb_admit_hand_over(struct lb_admit *a)
{
	if (!a)
		return;
	/* A filter in which another program has replaced ours stays. */
	for (size_t i = 0; i < a->attachments_count; i++)
		lb_attacher_remove(&a->attacher, a->attachments[i].ifindex, true);
	admit_leave_hook(a);
	lb_host_watch_remove(&a->attacher.reader);
	a->left = true;
}

void lb_admit_reclaim(struct lb_admit *a)
{
	(void)lb_links_attach_again(a->attacher.links);
}

void lb_admit_attach_close(struct lb_admit *a)
{
	/* At XDP the hook stays. */
	lb_attacher_close(&a->attacher, a->left);
	admit_leave_hook(a);
	free(a->attachments);
	free(a->seen);
}
