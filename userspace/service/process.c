/* SPDX-License-Identifier: MIT */
/* See process.h. */
#include "service/process.h"

#include "base/cleanup.h"

static const struct {
	uint8_t from, event, to, actions;
} roles[] = {
	{LB_ROLE_STARTING, LB_ON_UP, LB_ROLE_OWNER},
	{LB_ROLE_STARTING, LB_ON_TAKE_OVER, LB_ROLE_TAKING_OVER},
	{LB_ROLE_TAKING_OVER, LB_ON_COMMIT, LB_ROLE_COMMITTED},
	{LB_ROLE_COMMITTED, LB_ON_UP, LB_ROLE_OWNER},
	{LB_ROLE_OWNER, LB_ON_FREEZE, LB_ROLE_FROZEN, LB_DO_RELEASE},
	{LB_ROLE_FROZEN, LB_ON_THAW, LB_ROLE_OWNER, LB_DO_RECLAIM},
	{LB_ROLE_FROZEN, LB_ON_HAND_OVER, LB_ROLE_FORMER, LB_DO_TIME_UPGRADE},
};

static struct lb_process_step process_stop(struct lb_process now, enum lb_stop to,
					   unsigned int actions)
{
	if (now.role < LB_ROLE_OWNER || now.stop >= to)
		return (struct lb_process_step){now};
	if (now.stop == LB_STOP_WITHDRAWING)
		actions &= ~LB_DO_TIME_STOP;
	/* The listeners and the place in the cluster belong to the next daemon. */
	if (now.role == LB_ROLE_FORMER)
		actions &= LB_DO_TIME_STOP;
	return (struct lb_process_step){{now.role, to}, actions};
}

struct lb_process_step lb_process_step(struct lb_process now, enum lb_process_event event)
{
	if (event == LB_ON_HALTED || now.stop == LB_STOP_HALTED)
		return (struct lb_process_step){{now.role, LB_STOP_HALTED}};
	if (event == LB_ON_ANNOUNCE)
		return process_stop(now, LB_STOP_ANNOUNCED, LB_DO_VACATE);
	if (event == LB_ON_WITHDRAW && now.role != LB_ROLE_FORMER)
		return process_stop(now, LB_STOP_WITHDRAWING, LB_DO_TIME_STOP | LB_DO_WITHDRAW);
	if (event == LB_ON_DRAIN)
		return process_stop(now, LB_STOP_DRAINING, LB_DO_TIME_STOP | LB_DO_DRAIN);
	if (event == LB_ON_QUIT && now.role == LB_ROLE_OWNER)
		return process_stop(now, LB_STOP_DRAINING, LB_DO_QUIT);
	for (size_t i = 0; i < LB_ARRAY_SIZE(roles); i++)
		if (roles[i].from == now.role && roles[i].event == event)
			return (struct lb_process_step){{roles[i].to, now.stop}, roles[i].actions};
	return (struct lb_process_step){now};
}
