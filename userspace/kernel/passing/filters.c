/* SPDX-License-Identifier: MIT */
/*
 * Keeps tc_passing at the interfaces. Classic TC filters hold it on every kernel: these run behind
 * all tcx programs, and stay when the daemon is killed.
 */
#include <errno.h>
#include <stdio.h>
#include <string.h>

#include "kernel/passing/handle.h"
#include "kernel/tcx.h"

/* Behind tc_graft and tc_steer. It must not change: a later version finds the filters by it. */
#define PRIORITY 0xf003u

static uint32_t passing_filter_handle(const char *name)
{
	return lb_links_handle(name, 1);
}

static bool passing_filter_is_at(const char *name, uint32_t ifindex)
{
	uint32_t id;

	lb_libbpf_log_quiet(true);
	id = lb_tc_program_id(ifindex, PRIORITY, passing_filter_handle(name));
	lb_libbpf_log_quiet(false);
	return id;
}

static int passing_filter_attach(void *arg, const struct lb_netlink_iface *i, bool wanted,
				 bool *fresh)
{
	const struct lb_passing_program *p = arg;

	if (i->loopback || !i->framed)
		return LB_LINKS_NOT_THERE;
	*fresh = !passing_filter_is_at(p->name, i->ifindex);
	if (!wanted && *fresh)
		return LB_LINKS_NOT_THERE;
	return lb_tc_attach(i->ifindex, PRIORITY, passing_filter_handle(p->name), p->filter_fd,
			    true);
}

static const char *passing_filter_explain(int err)
{
	return strerror(-err);
}

static void passing_filter_on_change(void *arg, const struct lb_change *c)
{
	struct lb_passing_program *p = arg;

	p->doubted |= c->subject == LB_CHANGE_TC;
	lb_links_note(p->links, c);
}

int lb_passing_program_attach(struct lb_passing_program *p, char *const *interfaces, size_t count,
			      struct lb_host_watch *watch, char *detail, size_t size)
{
	const struct lb_links_opts links = {
		.what = "passing",
		.routed = true,
		.early = true,
		.arg = p,
		.attach = passing_filter_attach,
		.explain = passing_filter_explain,
	};
	int err = lb_links_open(&p->links, &links);

	if (!err) {
		p->reader = (struct lb_host_reader){
			watch, LB_CHANGE_LINKS | LB_CHANGE_ROUTES | LB_CHANGE_TC,
			passing_filter_on_change, .arg = p};
		err = lb_host_watch_add(&p->reader);
	}
	err = err ?: lb_links_attach(p->links, interfaces, count);
	/* At boot the interfaces may still be to come. */
	if (!err || err == -ENODEV)
		return 0;
	(void)snprintf(detail, size, LB_PASSING_PROGRAM " cannot be attached: %s", strerror(-err));
	return err;
}

static void passing_filter_check(void *arg, struct lb_link *link)
{
	struct lb_passing_program *p = arg;

	if (passing_filter_is_at(p->name, link->ifindex))
		return;
	lb_links_lose(p->links, link);
	lb_links_note(p->links, &(struct lb_change){.subject = LB_CHANGE_LINKS});
}

bool lb_passing_program_follow(struct lb_passing_program *p)
{
	if (p->doubted)
		lb_links_each(p->links, passing_filter_check, p);
	p->doubted = false;
	return lb_links_follow(p->links);
}

void lb_passing_program_reclaim(struct lb_passing_program *p)
{
	(void)lb_links_attach_again(p->links);
}

bool lb_passing_program_is_at(const struct lb_passing_program *p, uint32_t ifindex)
{
	return lb_links_is_attached(p->links, ifindex);
}

const char *lb_passing_program_attached(const struct lb_passing_program *p, char *buf, size_t size)
{
	return lb_links_attached(p->links, buf, size);
}

struct removal {
	const char *name;
	bool tell;
};

static int passing_filter_remove(void *arg, const struct lb_netlink_iface *i)
{
	const struct removal *r = arg;
	const uint32_t handle = passing_filter_handle(r->name);
	int err;

	if (!passing_filter_is_at(r->name, i->ifindex))
		return 0;
	err = lb_tc_detach(i->ifindex, PRIORITY, handle);
	if (!err && r->tell)
		printf("removed filter " LB_PASSING_PROGRAM " (handle 0x%x) from %s\n", handle,
		       i->name);
	return err;
}

int lb_passing_filters_remove(const char *name, bool tell)
{
	return lb_links_sweep(passing_filter_remove, &(struct removal){name, tell});
}
