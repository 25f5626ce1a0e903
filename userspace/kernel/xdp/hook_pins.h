/* SPDX-License-Identifier: MIT */
/*
 * The pins of hook.h, in the instance's directory (kernel/pin.h):
 *
 *	layer4-lb/xdp/programs1    the table, which the kernel empties when its last pin goes
 *	layer4-lb/xdp/link<N>      the hook's link at interface N; there is none with libxdp
 */
#ifndef LB_KERNEL_XDP_HOOK_PINS_H
#define LB_KERNEL_XDP_HOOK_PINS_H

#include <stdbool.h>
#include <stdint.h>

/* Opens the folder in the directory <name>, and with <make> creates it. A descriptor or -errno. */
int lb_hook_pins_open(const char *name, bool make);
/*
 * Removes all pins in <folder>, and detaches their links. Calls <removed> (may be NULL) for each.
 */
void lb_hook_pins_clear(int folder, const char *name,
			void (*removed)(const char *name, const char *pin));
/* Removes the folder, and then the directory <name>, if they are empty. */
void lb_hook_pins_remove_folder(const char *name);

/* Pins <link> for <ifindex>. 0 or -errno. */
int lb_hook_pins_put_link(int folder, uint32_t ifindex, int link);
/* The id of the program that the pinned link holds at <ifindex>; 0: there is none. */
uint32_t lb_hook_pins_program_at(int folder, uint32_t ifindex);
/* Detaches the link for <ifindex> and removes its pin. True: it was attached. */
bool lb_hook_pins_remove_link(int folder, uint32_t ifindex);
/* Removes the pins of links whose interface is gone, or that someone has detached. */
void lb_hook_pins_prune(int folder);

#endif
