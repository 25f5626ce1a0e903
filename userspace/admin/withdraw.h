/* SPDX-License-Identifier: MIT */
/* Describes how far this node has left its cluster. Admin thread. */
#ifndef LB_ADMIN_WITHDRAW_H
#define LB_ADMIN_WITHDRAW_H

#include <jansson.h>

#include "service/withdraw.h"

/* Returns "state", and more unless that is "serving". NULL: out of memory. */
json_t *lb_admin_withdraw_status(const struct lb_service *s);

#endif
