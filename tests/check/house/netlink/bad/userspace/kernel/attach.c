/* SPDX-License-Identifier: MIT */
#include <libmnl/libmnl.h>
#include <linux/rtnetlink.h>
#include "host/netlink_ask.h"
