/* SPDX-License-Identifier: MIT */
#include <stdint.h>
#include <time_units.h>

#include "backend/balance/balance.h"
