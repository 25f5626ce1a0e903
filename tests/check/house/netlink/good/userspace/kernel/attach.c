/* SPDX-License-Identifier: MIT */
#include "host/netlink.h"
