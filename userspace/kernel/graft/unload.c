/* SPDX-License-Identifier: MIT */
/*
 * graft_unload: implements `--unload`. It removes what daemons of an instance, of any version, have
 * left for their flows: first the filters, then the pins. It must never touch anything that is not
 * ours by owner, location and name, and it leaves the pins of sockmap alone.
 */
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "base/cleanup.h"
#include "kernel/graft/handle.h"
#include "kernel/graft/home.h"
#include "kernel/libbpf_log.h"

/* Prints a message to stderr. Returns <err>. */
static int __attribute__((format(printf, 2, 3))) unload_complain(int err, const char *fmt, ...)
{
	va_list args;

	fputs("layer4-lb: ", stderr);
	va_start(args, fmt);
	vfprintf(stderr, fmt, args);
	va_end(args);
	fputc('\n', stderr);
	return err;
}

static void unload_print_filter(const char *ifname, uint32_t handle)
{
	printf("removed filter " LB_GRAFT_PROGRAM " (priority %u, handle 0x%x) from %s\n",
	       lb_attach_rows[LB_ATTACH_GRAFT].priority, handle, ifname);
}

static void unload_print_link(const char *ifname)
{
	printf("removed program " LB_GRAFT_PROGRAM " (tcx) from %s\n", ifname);
}

static int unload_remove_filters(const struct lb_graft_pin *pin)
{
	const struct lb_attach_filters filters = {lb_links_handle(pin->name, 0),
						  ~LB_LINKS_HANDLE_MASK,
						  .removed = unload_print_filter};
	int r = lb_attach_sweep(LB_ATTACH_GRAFT, filters);

	if (!r)
		r = lb_graft_tcx_sweep(pin, 0, unload_print_link);
	return r ? unload_complain(r, "cannot remove the filters: %s", strerror(-r)) : 0;
}

/* Removes the pins of grafts in <dir_fd>. <path> is only for messages. */
static int unload_remove_pins(int dir_fd, const char *path)
{
	struct lb_graft_pin_names names;
	char note[192];
	int r;

	r = lb_graft_pin_names(dir_fd, &names, note, sizeof(note));
	if (r)
		return unload_complain(r, "%s: %s", path, note);
	/*
	 * lb_graft_meta is removed first: the pins that are left without it do not count as a set
	 * of tables.
	 */
	for (size_t i = names.count; i--;) {
		if (unlinkat(dir_fd, names.name[i], 0))
			return unload_complain(-errno, "%s/%s: %s", path, names.name[i],
					       strerror(errno));
		printf("removed pin %s/%s\n", path, names.name[i]);
	}
	return 0;
}

static int unload_remove_aside(int dir_fd, const char *path, uint32_t abi)
{
	LB_AUTO_CLOSE int fd = -1;
	char name[16], sub[160], note[192];
	int r;

	lb_graft_pin_abi_name(abi, name);
	snprintf(sub, sizeof(sub), "%s/%s", path, name);
	r = lb_pin_dir_open(dir_fd, name, false, &fd, note, sizeof(note));
	if (r)
		return unload_complain(r, "%s: %s", path, note);
	r = unload_remove_pins(fd, sub);
	if (!r)
		unlinkat(dir_fd, name, AT_REMOVEDIR);
	return r;
}

static int unload_remove_all_aside(int dir_fd, const char *path)
{
	uint32_t found[LB_GRAFT_FOREIGN_MAX * 2];
	LB_AUTO(lb_pin_walk_end) DIR *dir = lb_pin_walk(dir_fd);
	const struct dirent *d;
	size_t count = 0;
	int r = 0, one;

	if (!dir)
		return unload_complain(-errno, "%s: %s", path, strerror(errno));
	while ((d = readdir(dir)) && count < LB_ARRAY_SIZE(found)) {
		found[count] = lb_graft_pin_abi_of(d->d_name);
		count += found[count] != 0;
	}
	while (count--) {
		one = unload_remove_aside(dir_fd, path, found[count]);
		r = r ? r : one;
	}
	return r;
}

static int unload_remove_all_pins(const struct lb_graft_pin *pin)
{
	char path[128];
	int r, aside;

	if (pin->dir_fd < 0)
		return 0;
	snprintf(path, sizeof(path), LB_PIN_ROOT "/%s", pin->name);
	r = unload_remove_pins(pin->dir_fd, path);
	aside = unload_remove_all_aside(pin->dir_fd, path);
	/* This fails while another program keeps files there. */
	unlinkat(pin->root_fd, pin->name, AT_REMOVEDIR);
	return r ? r : aside;
}

int lb_graft_table_unload(const char *instance)
{
	char name[LB_PIN_NAME_MAX], note[192];
	LB_AUTO_CLOSE int name_fd = -1;
	struct lb_graft_pin pin;
	int r;

	lb_libbpf_log_start();
	if (lb_pin_name(instance, name))
		return unload_complain(-EINVAL,
				       "an instance name has letters, digits, '-' and '_'");
	r = lb_graft_home_claim(name, &name_fd, note, sizeof(note));
	if (r)
		return unload_complain(r, "%s: %s", name, note);
	r = lb_graft_pin_open(&pin, name, note, sizeof(note));
	if (r)
		unload_complain(r, LB_PIN_ROOT "/%s: %s", name, note);
	else
		r = unload_remove_filters(&pin);
	/* The tables stay while there is a filter left that uses them. */
	if (!r)
		r = unload_remove_all_pins(&pin);
	lb_graft_pin_close(&pin);
	return r;
}
