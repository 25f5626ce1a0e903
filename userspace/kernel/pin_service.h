/* SPDX-License-Identifier: MIT */
/*
 * Pins of a service that runs without root. Usually only root may enter the BPF file system. So
 * systemd/layer4-lb.service makes a folder of it that belongs to the service's user, and mounts
 * that folder over /sys/fs/bpf for the daemon alone. The daemon notices no difference. Root's
 * `--unload` has to look into the folder too.
 */
#ifndef LB_KERNEL_PIN_SERVICE_H
#define LB_KERNEL_PIN_SERVICE_H

#include <stdbool.h>

/* Below LB_PIN_ROOT. No directory of an instance has this name: see lb_pin_name(). */
#define LB_PIN_SERVICE "layer4-lb_service"

/* Whether this process may use the folder of the service, and there is one. */
bool lb_pin_service_exists(void);
/* Whether instance <name> has a directory of pins: <inside> that folder, or outside it. */
bool lb_pin_service_has(const char *instance, bool inside);
/*
 * Makes this process see what the daemon of the service sees: the folder at LB_PIN_ROOT, as its
 * owner. The process keeps its capabilities. There is no way back. 0 or -errno.
 */
int lb_pin_service_enter(void);

/*
 * A container engine creates the folder that it mounts at LB_PIN_ROOT_KEPT for root, anew after
 * each boot. With CAP_CHOWN, this gives it to our user if it is empty. Else it does nothing.
 */
void lb_pin_service_claim(void);

#endif
