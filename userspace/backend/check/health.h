/* SPDX-License-Identifier: MIT */
/*
 * Decides from the results of its checks whether a backend is up.
 *
 *              `fall` failures in a row
 *        up ---------------------------------> down
 *           <---------------------------------
 *              `rise` successes in a row
 *
 * The very first result decides alone, because nothing is known before it. Until then, the state is
 * that of `initial`.
 *
 * A backend that is up can ask for a pause with a `pause_status`. It then stops being up at once.
 * One success ends the pause, and `fall` failures in a row turn it into an ordinary "down".
 *
 * Checks are `interval_ms` apart while a backend is up, and `down_interval_ms` while it is down.
 * After a result that contradicts the state, they are `fast_interval_ms` apart. Without that key,
 * the state changes within one interval of the first such result, if 100 checks are enough.
 *
 * This file knows no descriptor and no clock. The owner's thread only.
 */
#ifndef LB_BACKEND_CHECK_HEALTH_H
#define LB_BACKEND_CHECK_HEALTH_H

#include "config/config.h"

struct lb_health {
	bool up;
	bool paused;     /* not <up>, at its own request */
	bool asked;      /* a check has had a result */
	uint32_t streak; /* consecutive results that contradict the state */
};

void lb_health_init(struct lb_health *h, const struct lb_health_check_config *config);
/* Adds the result of a check. Returns true if the state has changed; h->up is the new state. */
bool lb_health_note(struct lb_health *h, const struct lb_health_check_config *config, bool good);
/* The same for a check in which the backend has asked for a pause. */
bool lb_health_note_pause(struct lb_health *h);
/* Returns the time between checks while the state is in doubt. */
uint64_t lb_health_fast_ms(const struct lb_health *h, const struct lb_health_check_config *config);
/* Returns the time until the next check. */
uint64_t lb_health_next_ms(const struct lb_health *h, const struct lb_health_check_config *config);

#endif
