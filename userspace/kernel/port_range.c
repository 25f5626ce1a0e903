/* SPDX-License-Identifier: MIT */
/*
 * See port_range.h. An instance records the ports that it has added in a symbolic link in the BPF
 * file system. The link lives exactly as long as the pins of the instance's grafts, and it can hold
 * a text.
 *
 * This code must never remove a reservation of another program.
 */
#include "kernel/port_range.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/cleanup.h"
#include "host/sysctl.h"
#include "kernel/pin.h"

#define RESERVED "/proc/sys/net/ipv4/ip_local_reserved_ports"
#define LINK     "reserved_ports"
#define LINK_NEW "reserved_ports_new"
#define DEFAULT  "layer4-lb"
/*
 * Maximum length of a list in one write. The kernel takes a page at a time, and a symbolic link
 * holds as much.
 */
#define TEXT_MAX 4000
/* Length of the longest list that the kernel may have: every second port. */
#define LIST_MAX (LB_PORTS_MAX / 2 * 6 + 2)

/* --- what the kernel reserves ----------------------------------------------------------------- */

/* Reads the kernel's list of reserved ports. 0 or -errno. */
static int port_range_read_reserved(int fd, struct lb_port_set *ret)
{
	LB_AUTO_FREE char *text = malloc(LIST_MAX);
	ssize_t n = text ? pread(fd, text, LIST_MAX - 1, 0) : -1;

	if (n < 0)
		return text ? -errno : -ENOMEM;
	text[n] = '\0';
	*ret = (struct lb_port_set){0};
	return lb_port_set_parse(ret, text);
}

/*
 * Writes <s> to the kernel's list. A write at the beginning of the file replaces the list, and a
 * write behind it adds to the list (proc_do_large_bitmap()). So adding loses no port that another
 * program reserves at the same time. 0 or -errno.
 */
static int port_range_write_reserved(int fd, const struct lb_port_set *s, bool replace)
{
	char text[TEXT_MAX];
	uint32_t from = 0;

	while (from < LB_PORTS_MAX) {
		size_t len;

		from = lb_port_set_print(s, from, text, sizeof(text) - 1);
		len = strlen(text);
		text[len++] = '\n';
		if (pwrite(fd, text, len, replace ? 0 : 1) < 0)
			return -errno;
		replace = false;
	}
	return 0;
}

/* The range from which the kernel picks local ports. All ports if it is unknown. */
static void port_range_read_range(struct lb_port_set *ret)
{
	LB_AUTO_CLOSE int fd = lb_sysctl_open("net/ipv4/ip_local_port_range");
	unsigned int min, max;
	char text[32];

	(void)lb_sysctl_read_text(fd, text, sizeof(text));
	if (sscanf(text, "%u %u", &min, &max) != 2 || max >= LB_PORTS_MAX) {
		min = 1;
		max = LB_PORTS_MAX - 1;
	}
	*ret = (struct lb_port_set){0};
	lb_port_set_add(ret, min, max);
}

/* --- what instances have added ---------------------------------------------------------------- */

static unsigned long port_range_own_network(void)
{
	struct stat st;

	return stat("/proc/self/ns/net", &st) ? 0 : (unsigned long)st.st_ino;
}

static int port_range_open_dir(int root_fd, const char *name)
{
	int fd;

	return lb_pin_dir_open(root_fd, name, false, &fd, NULL, 0) ? -1 : fd;
}

/* Adds the ports to <ret> that instance <dir_name> has reserved in this network namespace. */
static void port_range_read_added(int root_fd, const char *dir_name, struct lb_port_set *ret)
{
	LB_AUTO_CLOSE int dir_fd = port_range_open_dir(root_fd, dir_name);
	char text[TEXT_MAX + 32], *list;
	ssize_t n = dir_fd < 0 ? -1 : readlinkat(dir_fd, LINK, text, sizeof(text) - 1);

	if (n < 0)
		return;
	text[n] = '\0';
	if (strtoul(text, &list, 10) == port_range_own_network() && *list == ':')
		(void)lb_port_set_parse(ret, list + 1);
}

/*
 * The ports that this instance has added, when there is no BPF file system to record them in.
 * Grafts then end with the daemon, and so may the record.
 */
static struct lb_port_set unpinned;

/* Records <s> as the ports that the instance has added. An empty set removes the link. */
static void port_range_write_added(int root_fd, const char *dir_name, const struct lb_port_set *s)
{
	LB_AUTO_CLOSE int dir_fd = port_range_open_dir(root_fd, dir_name);
	char list[TEXT_MAX], text[TEXT_MAX + 32];

	if (dir_fd < 0) {
		unpinned = *s;
		return;
	}
	(void)lb_port_set_print(s, 0, list, sizeof(list));
	if (!*list) {
		unlinkat(dir_fd, LINK, 0);
		return;
	}
	snprintf(text, sizeof(text), "%lu:%s", port_range_own_network(), list);
	unlinkat(dir_fd, LINK_NEW, 0);
	if (!symlinkat(text, dir_fd, LINK_NEW))
		(void)renameat(dir_fd, LINK_NEW, dir_fd, LINK);
}

/*
 * Adds the ports to <ret> that all instances but <own> have added. <rival> becomes the name of the
 * last instance that has a port of <range>.
 */
static void port_range_read_others(int root_fd, const char *own, const struct lb_port_set *range,
				   struct lb_port_set *ret, char *rival, size_t size)
{
	LB_AUTO(lb_pin_walk_end) DIR *dir = lb_pin_walk(root_fd);
	const struct dirent *d;

	while (dir && (d = readdir(dir))) {
		struct lb_port_set added = {0}, common;

		if (strncmp(d->d_name, DEFAULT, sizeof(DEFAULT) - 1) || !strcmp(d->d_name, own))
			continue;
		port_range_read_added(root_fd, d->d_name, &added);
		lb_port_set_join(ret, &added);
		common = added;
		lb_port_set_limit(&common, range);
		if (lb_port_set_count(&common))
			snprintf(rival, size, "%s", d->d_name);
	}
}

/* --- the interface ---------------------------------------------------------------------------- */

struct port_lists {
	int root_fd; /* of the BPF file system; -1: there is none */
	char name[LB_PIN_NAME_MAX];
	struct lb_port_set own, others;
};

static void port_range_close_lists(struct port_lists *l)
{
	lb_cleanup_close(&l->root_fd);
}

static void port_range_open_lists(struct port_lists *l, const char *instance,
				  const struct lb_port_set *range, char *rival, size_t size)
{
	*l = (struct port_lists){.root_fd = -1, .own = unpinned};
	if (lb_pin_name(instance, l->name) ||
	    lb_pin_root_open(LB_PIN_ROOT, false, &l->root_fd, NULL, 0))
		return;
	port_range_read_added(l->root_fd, l->name, &l->own);
	port_range_read_others(l->root_fd, l->name, range, &l->others, rival, size);
}

/*
 * Reserves <range>. <reserved> is the kernel's list before the call, and becomes the list after it.
 * 0 or -errno.
 */
static int port_range_reserve(int fd, struct port_lists *l, const struct lb_port_set *range,
			      struct lb_port_set *reserved)
{
	struct lb_port_set missing = *range, own = *range, foreign = *reserved;
	int err;

	lb_port_set_remove(&missing, reserved);
	/*
	 * Ports that other instances have added are recorded for this instance too: the last
	 * instance removes the reservation.
	 */
	lb_port_set_remove(&foreign, &l->others);
	lb_port_set_remove(&own, &foreign);
	/* Grafts of an earlier run may have ports of another range, so its ports stay recorded. */
	lb_port_set_join(&own, &l->own);
	/* The record is written first: without it no daemon would remove the reservation. */
	port_range_write_added(l->root_fd, l->name, &own);
	if (!lb_port_set_count(&missing))
		return 0;
	err = port_range_write_reserved(fd, &missing, false);
	if (err)
		port_range_write_added(l->root_fd, l->name, &l->own);
	return err ? err : port_range_read_reserved(fd, reserved);
}

void lb_port_range_reserve(struct lb_port_range *ret, const char *instance, uint16_t min,
			   uint16_t max)
{
	LB_AUTO_CLOSE int fd = open(RESERVED, O_RDWR | O_CLOEXEC);
	struct lb_port_set range = {0}, reserved = {0};
	LB_AUTO(port_range_close_lists) struct port_lists lists;

	*ret = (struct lb_port_range){.err = fd < 0 ? -errno : 0};
	lb_port_set_add(&range, min, max);
	port_range_open_lists(&lists, instance, &range, ret->rival, sizeof(ret->rival));
	if (fd < 0)
		fd = open(RESERVED, O_RDONLY | O_CLOEXEC);
	if (fd >= 0)
		(void)flock(fd, LOCK_EX);
	if (fd >= 0 && !port_range_read_reserved(fd, &reserved) && !ret->err)
		ret->err = port_range_reserve(fd, &lists, &range, &reserved);
	port_range_read_range(&ret->given);
	lb_port_set_limit(&ret->given, &range);
	lb_port_set_remove(&ret->given, &reserved);
}

int lb_port_range_read(struct lb_port_set *ret)
{
	LB_AUTO_CLOSE int fd = open(RESERVED, O_RDONLY | O_CLOEXEC);
	struct lb_port_set reserved;
	int err = fd < 0 ? -errno : port_range_read_reserved(fd, &reserved);

	if (err)
		return err;
	port_range_read_range(ret);
	lb_port_set_remove(ret, &reserved);
	return 0;
}

uint32_t lb_port_range_release(const char *instance)
{
	LB_AUTO_CLOSE int fd = open(RESERVED, O_RDWR | O_CLOEXEC);
	const struct lb_port_set none = {0};
	struct lb_port_set reserved, gone;
	LB_AUTO(port_range_close_lists) struct port_lists lists;
	char rival[NAME_MAX + 1];

	port_range_open_lists(&lists, instance, &none, rival, sizeof(rival));
	if (fd < 0 || !lb_port_set_count(&lists.own))
		return 0;
	(void)flock(fd, LOCK_EX);
	if (port_range_read_reserved(fd, &reserved))
		return 0;
	gone = lists.own;
	lb_port_set_remove(&gone, &lists.others);
	lb_port_set_limit(&gone, &reserved);
	lb_port_set_remove(&reserved, &gone);
	if (lb_port_set_count(&gone) && port_range_write_reserved(fd, &reserved, true))
		return 0;
	port_range_write_added(lists.root_fd, lists.name, &none);
	return lb_port_set_count(&gone);
}
