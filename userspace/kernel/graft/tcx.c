/* SPDX-License-Identifier: MIT */
/*
 * See tcx.h. A link without a pin works too, but ends with the daemon. This code must never leave
 * an interface without the program while a new program replaces an old one.
 */
#include "kernel/graft/tcx.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include <bpf/bpf.h>
#include <net/if.h>

#include "base/cleanup.h"
#include "host/links.h"
#include "kernel/tcx.h"

#define FOLDER "links"

struct held {
	uint32_t ifindex;
	int fd;
	bool pinned;
};

struct lb_graft_tcx {
	const struct lb_graft_pin *pin;
	struct held held[LB_LINKS_MAX];
	size_t count;
};

/* --- pins ------------------------------------------------------------------------------------- */

static void graft_tcx_pin_name(uint32_t abi, uint32_t ifindex, char ret[32])
{
	snprintf(ret, 32, "%u-%u", abi, ifindex);
}

/* Opens the folder of the pins. The descriptor or -errno. */
static int graft_tcx_open_folder(const struct lb_graft_pin *pin, bool make)
{
	int fd, r;

	if (pin->dir_fd < 0)
		return -ENOENT;
	r = lb_pin_dir_open(pin->dir_fd, FOLDER, make, &fd, NULL, 0);
	return r ? r : fd;
}

static int graft_tcx_open_pin(const struct lb_graft_tcx *x, uint32_t ifindex)
{
	LB_AUTO_CLOSE int folder = graft_tcx_open_folder(x->pin, false);
	char name[32];

	graft_tcx_pin_name(LB_GRAFT_ABI, ifindex, name);
	return folder < 0 ? folder : lb_pin_get(folder, name);
}

/*
 * Pins link <fd>, in place of a pin that an earlier link may have left. True when <fd> is pinned.
 */
static bool graft_tcx_put_pin(const struct lb_graft_tcx *x, uint32_t ifindex, int fd)
{
	LB_AUTO_CLOSE int folder = graft_tcx_open_folder(x->pin, true);
	char name[32];

	if (folder < 0)
		return false;
	graft_tcx_pin_name(LB_GRAFT_ABI, ifindex, name);
	unlinkat(folder, name, 0);
	return !lb_pin_put(folder, name, fd);
}

static void graft_tcx_remove_pin(const struct lb_graft_tcx *x, uint32_t ifindex)
{
	LB_AUTO_CLOSE int folder = graft_tcx_open_folder(x->pin, false);
	char name[32];

	graft_tcx_pin_name(LB_GRAFT_ABI, ifindex, name);
	if (folder >= 0)
		unlinkat(folder, name, 0);
}

/* --- links ------------------------------------------------------------------------------------ */

/*
 * Whether link <fd> holds its program at <ifindex> of this network namespace: another one may have
 * an interface of the same index.
 */
static bool graft_tcx_is_at(int fd, uint32_t ifindex)
{
	struct lb_tcx_programs programs;
	struct lb_tcx_link link;

	return !lb_tcx_link(fd, &link) && link.ifindex == ifindex &&
	       !lb_tcx_programs(ifindex, &programs) && lb_tcx_find(&programs, link.program) >= 0;
}

static struct held *graft_tcx_find(struct lb_graft_tcx *x, uint32_t ifindex)
{
	for (size_t i = 0; i < x->count; i++)
		if (x->held[i].ifindex == ifindex)
			return &x->held[i];
	return NULL;
}

static void graft_tcx_release(struct lb_graft_tcx *x, struct held *h)
{
	close(h->fd);
	*h = x->held[--x->count];
}

/* The link at <ifindex>, made by this daemon or an earlier one. NULL: there is none. */
static struct held *graft_tcx_find_any(struct lb_graft_tcx *x, uint32_t ifindex)
{
	struct held *h = graft_tcx_find(x, ifindex);
	int fd;

	if (h && graft_tcx_is_at(h->fd, ifindex))
		return h;
	if (h)
		graft_tcx_release(x, h);
	fd = graft_tcx_open_pin(x, ifindex);
	if (fd < 0)
		return NULL;
	if (!graft_tcx_is_at(fd, ifindex) || x->count == LB_LINKS_MAX) {
		close(fd);
		return NULL;
	}
	x->held[x->count] = (struct held){ifindex, fd, .pinned = true};
	return &x->held[x->count++];
}

bool lb_graft_tcx_has(struct lb_graft_tcx *x, uint32_t ifindex)
{
	return graft_tcx_find_any(x, ifindex);
}

int lb_graft_tcx_attach(struct lb_graft_tcx *x, uint32_t ifindex, int prog_fd)
{
	struct held *h = graft_tcx_find_any(x, ifindex);
	int r = -ENOSPC;

	if (h)
		r = bpf_link_update(h->fd, prog_fd, NULL);
	else if (x->count < LB_LINKS_MAX)
		r = lb_tcx_attach(ifindex, prog_fd);
	if (r < 0)
		return r;
	if (!h) {
		h = &x->held[x->count++];
		*h = (struct held){ifindex, .fd = r, .pinned = false};
	}
	if (!h->pinned && x->pin->pinned)
		h->pinned = graft_tcx_put_pin(x, ifindex, h->fd);
	return 0;
}

bool lb_graft_tcx_lasts(struct lb_graft_tcx *x, uint32_t ifindex)
{
	const struct held *h = graft_tcx_find(x, ifindex);

	return !x->pin->pinned || (h && h->pinned && !x->pin->vanish);
}

void lb_graft_tcx_detach(struct lb_graft_tcx *x, uint32_t ifindex)
{
	struct held *h = graft_tcx_find(x, ifindex);

	if (!h)
		return;
	graft_tcx_remove_pin(x, ifindex);
	/*
	 * This detaches the program at once. Otherwise that would happen some time after the last
	 * descriptor is closed.
	 */
	bpf_link_detach(h->fd);
	graft_tcx_release(x, h);
}

void lb_graft_tcx_forget_gone(struct lb_graft_tcx *x)
{
	struct lb_tcx_link link;

	for (size_t i = x->count; i--;) {
		struct held *h = &x->held[i];

		if (lb_tcx_link(h->fd, &link) || link.ifindex)
			continue;
		graft_tcx_remove_pin(x, h->ifindex);
		graft_tcx_release(x, h);
	}
}

/* --- what earlier daemons left ---------------------------------------------------------------- */

/*
 * Removes the link with pin <name>, or, without <all>, only its pin when the interface was removed.
 * 0 or -errno.
 */
static int graft_tcx_sweep_one(int folder, const char *name, bool all,
			       void (*removed)(const char *ifname))
{
	LB_AUTO_CLOSE int fd = lb_pin_get(folder, name);
	char ifname[32] = "an interface that is gone";
	struct lb_tcx_link link;

	if (fd < 0)
		return fd;
	if (!lb_tcx_link(fd, &link) && link.ifindex) {
		if (!all)
			return 0;
		if_indextoname(link.ifindex, ifname);
		bpf_link_detach(fd);
	}
	if (unlinkat(folder, name, 0))
		return -errno;
	if (removed)
		removed(ifname);
	return 0;
}

static int graft_tcx_sweep(const struct lb_graft_pin *pin, uint32_t abi, bool all,
			   void (*removed)(const char *ifname))
{
	LB_AUTO_CLOSE int folder = graft_tcx_open_folder(pin, false);
	LB_AUTO(lb_pin_walk_end) DIR *dir = lb_pin_walk(folder);
	uint32_t of_abi, ifindex;
	const struct dirent *d;
	int one, r = 0;

	if (!dir)
		return folder == -ENOENT ? 0 : -EPERM;
	while ((d = readdir(dir))) {
		if (sscanf(d->d_name, "%9u-%9u", &of_abi, &ifindex) != 2 || (abi && of_abi != abi))
			continue;
		one = graft_tcx_sweep_one(folder, d->d_name, all, removed);
		r = r ? r : one;
	}
	/* This fails while there is a pin in the folder. */
	unlinkat(pin->dir_fd, FOLDER, AT_REMOVEDIR);
	return r;
}

int lb_graft_tcx_sweep(const struct lb_graft_pin *pin, uint32_t abi,
		       void (*removed)(const char *ifname))
{
	return graft_tcx_sweep(pin, abi, true, removed);
}

/* --- life ------------------------------------------------------------------------------------- */

int lb_graft_tcx_open(struct lb_graft_tcx **ret, const struct lb_graft_pin *pin)
{
	struct lb_graft_tcx *x = calloc(1, sizeof(*x));

	if (!x)
		return -ENOMEM;
	x->pin = pin;
	/* Removes pins of interfaces that were removed while no daemon ran. */
	(void)graft_tcx_sweep(pin, LB_GRAFT_ABI, false, NULL);
	*ret = x;
	return 0;
}

void lb_graft_tcx_close(struct lb_graft_tcx **px, bool keep)
{
	struct lb_graft_tcx *x = *px;

	if (!x)
		return;
	*px = NULL;
	while (x->count && !keep)
		lb_graft_tcx_detach(x, x->held[x->count - 1].ifindex);
	while (x->count)
		graft_tcx_release(x, &x->held[x->count - 1]);
	(void)graft_tcx_sweep(x->pin, LB_GRAFT_ABI, false, NULL);
	/*
	 * The other pins of grafts are removed already. This fails while there are pins of sockmap.
	 */
	if (!keep && x->pin->root_fd >= 0)
		unlinkat(x->pin->root_fd, x->pin->name, AT_REMOVEDIR);
	free(x);
}
