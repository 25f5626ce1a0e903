/* SPDX-License-Identifier: MIT */
/* See config/yaml_tape.h. Each event is its head and then its texts, without padding. */
#include "config/yaml_tape.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>

static int tape_append(struct lb_yaml_tape *tape, const void *data, size_t size)
{
	if (!size)
		return 0;
	if (size > tape->room - tape->size) {
		size_t room = tape->size + tape->size / 2 + size;
		char *bytes = realloc(tape->bytes, room);

		if (!bytes)
			return -ENOMEM;
		tape->bytes = bytes;
		tape->room = room;
	}
	memcpy(tape->bytes + tape->size, data, size);
	tape->size += size;
	return 0;
}

int lb_yaml_tape_record(struct lb_yaml_tape *tape, const struct lb_yaml_event *event)
{
	int err = tape_append(tape, &event->head, sizeof(event->head));

	for (size_t i = 0; i < LB_YAML_EVENT_TEXT_MAX_ && !err; i++)
		err = tape_append(tape, event->texts[i], event->head.sizes[i]);
	return err;
}

struct lb_yaml_event lb_yaml_tape_play(const struct lb_yaml_tape *tape, size_t *offset)
{
	struct lb_yaml_event event;

	memcpy(&event.head, tape->bytes + *offset, sizeof(event.head));
	*offset += sizeof(event.head);
	for (size_t i = 0; i < LB_YAML_EVENT_TEXT_MAX_; i++) {
		event.texts[i] = event.head.sizes[i] ? tape->bytes + *offset : NULL;
		*offset += event.head.sizes[i];
	}
	return event;
}

int lb_yaml_tape_copy(struct lb_yaml_tape *to, const struct lb_yaml_tape *from)
{
	return tape_append(to, from->bytes, from->size);
}

void lb_yaml_tape_fini(struct lb_yaml_tape *tape)
{
	free(tape->bytes);
	*tape = (struct lb_yaml_tape){0};
}
