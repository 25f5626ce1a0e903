/* SPDX-License-Identifier: MIT */
/* struct lb_sockmap_tables, for tables.c and the tests only. */
#ifndef LB_KERNEL_SOCKMAP_HANDLE_H
#define LB_KERNEL_SOCKMAP_HANDLE_H

#include <stdint.h>

#include <pthread.h>

#include "kernel/pin.h"
#include "kernel/sockmap/load.h"
#include "kernel/sockmap/tables.h"

struct lb_ring;

struct lb_sockmap_tables {
	struct lb_load load;
	struct lb_ring *rings; /* one per worker */
	struct lb_pin pin;
	pthread_mutex_t growth_lock; /* for load.gates */
};

#endif
