/* SPDX-License-Identifier: MIT */
#include <sys/socket.h>

#include "base/clock.h"
#include "tcp/session/session.h"
