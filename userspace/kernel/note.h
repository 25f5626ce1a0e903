/* SPDX-License-Identifier: MIT */
/* A text for the caller that explains an errno. Pure, any thread. */
#ifndef LB_KERNEL_NOTE_H
#define LB_KERNEL_NOTE_H

#include <stdarg.h>
#include <stddef.h>
#include <stdio.h>
#include <string.h>

/* The caller's buffer for the text, of <size> bytes with its terminator. */
struct lb_note {
	char *text;
	size_t size;
};

/* Writes the text into the note, cut to the note's size. Returns <err>. */
static inline int __attribute__((format(printf, 3, 4)))
lb_note(struct lb_note note, int err, const char *fmt, ...)
{
	va_list args;

	va_start(args, fmt);
	vsnprintf(note.text, note.size, fmt, args);
	va_end(args);
	return err;
}

/* Writes the text of <err> into the note, unless the note has a text already. Returns <err>. */
static inline int lb_note_errno(struct lb_note note, int err)
{
	return note.text[0] ? err : lb_note(note, err, "%s", strerror(-err));
}

/*
 * For a <report> with the members `why` and `detail`: sets the reason, and makes sure that there is
 * a detail. Returns <err>.
 */
#define LB_REFUSE(report, reason, err) \
	((report)->why = (reason),     \
	 lb_note_errno((struct lb_note){(report)->detail, sizeof((report)->detail)}, err))

#endif
