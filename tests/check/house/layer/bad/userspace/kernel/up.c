/* SPDX-License-Identifier: MIT */
#include "../tcp/sockets/accept.h"
