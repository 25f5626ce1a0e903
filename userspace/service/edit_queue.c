/* SPDX-License-Identifier: MIT */
/* See edit_queue.h. The state says which thread may touch the other members. */
#include "service/edit_queue.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/eventfd.h>

#include "base/cleanup.h"
#include "service/reload.h"

enum state { FREE, ASKED, AT_WORK, DONE };

struct lb_edit_queue {
	enum state state; /* atomic */
	int fd;
	struct lb_config_edits edits;
	int err;
	char why[LB_LOG_LAST_MAX];
};

static bool edit_queue_move(struct lb_edit_queue *q, enum state from, enum state to)
{
	return __atomic_compare_exchange_n(&q->state, &from, to, false, __ATOMIC_ACQ_REL,
					   __ATOMIC_ACQUIRE);
}

int lb_edit_queue_new(struct lb_edit_queue **ret)
{
	LB_AUTO_FREE struct lb_edit_queue *q = calloc(1, sizeof(*q));

	if (!q)
		return -ENOMEM;
	q->fd = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
	if (q->fd < 0)
		return -errno;
	*ret = LB_TAKE_PTR(q);
	return 0;
}

void lb_edit_queue_free(struct lb_edit_queue **q)
{
	if (!*q)
		return;
	lb_config_edits_fini(&(*q)->edits);
	lb_cleanup_close(&(*q)->fd);
	free(LB_TAKE_PTR(*q));
}

bool lb_edit_queue_is_free(struct lb_edit_queue *q)
{
	return __atomic_load_n(&q->state, __ATOMIC_ACQUIRE) == FREE;
}

void lb_edit_queue_ask(struct lb_edit_queue *q, struct lb_config_edits *edits)
{
	q->edits = *edits;
	*edits = (struct lb_config_edits){0};
	(void)edit_queue_move(q, FREE, ASKED);
	(void)eventfd_write(q->fd, 1);
}

int lb_edit_queue_result(struct lb_edit_queue *q, bool withdraw, char why[LB_LOG_LAST_MAX])
{
	if (withdraw && edit_queue_move(q, ASKED, FREE))
		q->err = -ECANCELED;
	else if (!edit_queue_move(q, DONE, FREE))
		return -EINPROGRESS;
	lb_config_edits_fini(&q->edits);
	memcpy(why, q->why, sizeof(q->why));
	return q->err;
}

int lb_edit_queue_fd(const struct lb_edit_queue *q)
{
	return q->fd;
}

bool lb_edit_queue_serve(struct lb_edit_queue *q, struct lb_service *s)
{
	eventfd_t count;
	int err;

	(void)eventfd_read(q->fd, &count);
	if (!edit_queue_move(q, ASKED, AT_WORK))
		return false;
	err = q->err = lb_apply_edits(s, &q->edits, q->why);
	(void)edit_queue_move(q, AT_WORK, DONE);
	return !err;
}
