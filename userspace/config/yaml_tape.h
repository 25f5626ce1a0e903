/* SPDX-License-Identifier: MIT */
/*
 * A tape has the events that libyaml has found in a text. Playing it back costs a fraction of
 * parsing, so a reload does that for each file that has not changed. A tape is one block without
 * pointers. It knows nothing of the environment or of other files: both come in with the tree.
 */
#ifndef LB_CONFIG_YAML_TAPE_H
#define LB_CONFIG_YAML_TAPE_H

#include <stddef.h>
#include <stdint.h>

/* Start from zeros. */
struct lb_yaml_tape {
	char *bytes; /* NULL: nothing is recorded */
	size_t size, room;
};

enum lb_yaml_event_text {
	LB_YAML_EVENT_ANCHOR, /* the node's own, or the one that an alias names */
	LB_YAML_EVENT_TAG,
	LB_YAML_EVENT_VALUE,
	LB_YAML_EVENT_TEXT_MAX_,
};

struct lb_yaml_event {
	struct lb_yaml_event_head {
		uint16_t type, style;  /* in libyaml's numbers */
		uint32_t line, column; /* from 0 */
		uint32_t start, end;   /* in characters from the beginning of the text */
		uint32_t sizes[LB_YAML_EVENT_TEXT_MAX_]; /* each with its NUL; 0: there is none */
	} head;
	char *texts[LB_YAML_EVENT_TEXT_MAX_];
};

/* Appends a copy of <event>. Returns 0 or -ENOMEM. */
int lb_yaml_tape_record(struct lb_yaml_tape *tape, const struct lb_yaml_event *event);
/* Returns the event at *offset, and moves that to the next one. The texts belong to <tape>. */
struct lb_yaml_event lb_yaml_tape_play(const struct lb_yaml_tape *tape, size_t *offset);

/* <to> must be empty. Returns 0 or -ENOMEM. */
int lb_yaml_tape_copy(struct lb_yaml_tape *to, const struct lb_yaml_tape *from);
void lb_yaml_tape_fini(struct lb_yaml_tape *tape);

#endif
