/* SPDX-License-Identifier: MIT */
/* See hook_pins.h. */
#include "kernel/xdp/hook_pins.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include <bpf/bpf.h>

#include "base/cleanup.h"
#include "kernel/pin.h"

#define FOLDER    "xdp"
#define LINK      "link"
#define NAME_SIZE 16

int lb_hook_pins_open(const char *name, bool make)
{
	LB_AUTO_CLOSE int root = -1, dir = -1;
	int folder = -1, r = lb_pin_root_open(LB_PIN_ROOT, make, &root, NULL, 0);

	if (!r)
		r = lb_pin_dir_open(root, name, make, &dir, NULL, 0);
	if (!r)
		r = lb_pin_dir_open(dir, FOLDER, make, &folder, NULL, 0);
	return r ? r : folder;
}

void lb_hook_pins_remove_folder(const char *name)
{
	LB_AUTO_CLOSE int root = -1, dir = -1;

	if (!lb_pin_root_open(LB_PIN_ROOT, false, &root, NULL, 0) &&
	    !lb_pin_dir_open(root, name, false, &dir, NULL, 0) &&
	    !unlinkat(dir, FOLDER, AT_REMOVEDIR))
		unlinkat(root, name, AT_REMOVEDIR);
}

static void hook_pins_name(uint32_t ifindex, char ret[NAME_SIZE])
{
	snprintf(ret, NAME_SIZE, LINK "%u", ifindex);
}

static bool hook_pins_is_link(const char *pin)
{
	return !strncmp(pin, LINK, strlen(LINK));
}

/* The id of the program of the link <pin>; 0: there is no link, or it is at no interface. */
static uint32_t hook_pins_program_of(int folder, const char *pin)
{
	LB_AUTO_CLOSE int link = folder < 0 ? -1 : lb_pin_get(folder, pin);
	struct bpf_link_info info = {};
	__u32 len = sizeof(info);

	if (link < 0 || bpf_obj_get_info_by_fd(link, &info, &len))
		return 0;
	return info.type == BPF_LINK_TYPE_XDP && info.xdp.ifindex ? info.prog_id : 0;
}

static bool hook_pins_remove(int folder, const char *pin)
{
	LB_AUTO_CLOSE int link = hook_pins_is_link(pin) ? lb_pin_get(folder, pin) : -1;

	/* Without this the kernel would detach the link some time after its pin has gone. */
	if (link >= 0)
		(void)bpf_link_detach(link);
	return !unlinkat(folder, pin, 0);
}

void lb_hook_pins_clear(int folder, const char *name,
			void (*removed)(const char *name, const char *pin))
{
	LB_AUTO(lb_pin_walk_end) DIR *dir = lb_pin_walk(folder);

	for (const struct dirent *d; dir && (d = readdir(dir));)
		if (d->d_type == DT_REG && hook_pins_remove(folder, d->d_name) && removed)
			removed(name, d->d_name);
}

void lb_hook_pins_prune(int folder)
{
	LB_AUTO(lb_pin_walk_end) DIR *dir = lb_pin_walk(folder);

	for (const struct dirent *d; dir && (d = readdir(dir));) {
		LB_AUTO_CLOSE int link =
			hook_pins_is_link(d->d_name) ? lb_pin_get(folder, d->d_name) : -1;
		struct bpf_link_info info = {};
		__u32 len = sizeof(info);

		if (link >= 0 && !bpf_obj_get_info_by_fd(link, &info, &len) && !info.xdp.ifindex)
			unlinkat(folder, d->d_name, 0);
	}
}

int lb_hook_pins_put_link(int folder, uint32_t ifindex, int link)
{
	char pin[NAME_SIZE];

	hook_pins_name(ifindex, pin);
	(void)hook_pins_remove(folder, pin);
	return lb_pin_put(folder, pin, link);
}

uint32_t lb_hook_pins_program_at(int folder, uint32_t ifindex)
{
	char pin[NAME_SIZE];

	hook_pins_name(ifindex, pin);
	return hook_pins_program_of(folder, pin);
}

bool lb_hook_pins_remove_link(int folder, uint32_t ifindex)
{
	char pin[NAME_SIZE];

	hook_pins_name(ifindex, pin);
	return hook_pins_program_of(folder, pin) && hook_pins_remove(folder, pin);
}
