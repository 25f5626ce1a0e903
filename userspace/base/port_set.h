/* SPDX-License-Identifier: MIT */
/* A set of ports, as the kernel's ip_local_reserved_ports is one: "22,8000-8099". Pure. */
#ifndef LB_BASE_PORT_SET_H
#define LB_BASE_PORT_SET_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#define LB_PORTS_MAX 65536u

struct lb_port_set {
	uint64_t words[LB_PORTS_MAX / 64];
};

static inline bool lb_port_set_has(const struct lb_port_set *s, uint32_t port)
{
	return s->words[port / 64] >> (port % 64) & 1;
}

/* Adds the ports <min>..<max>, both included. */
void lb_port_set_add(struct lb_port_set *s, uint32_t min, uint32_t max);
/*
 * lb_port_set_join() adds the ports of <other>, lb_port_set_remove() removes them, and
 * lb_port_set_limit() removes all ports but them.
 */
void lb_port_set_join(struct lb_port_set *s, const struct lb_port_set *other);
void lb_port_set_remove(struct lb_port_set *s, const struct lb_port_set *other);
void lb_port_set_limit(struct lb_port_set *s, const struct lb_port_set *other);
uint32_t lb_port_set_count(const struct lb_port_set *s);
/*
 * Narrows *min..*max to its longest part without a port of <s>. False, with both unchanged: <s> has
 * all of these ports.
 */
bool lb_port_set_avoid(const struct lb_port_set *s, uint16_t *min, uint16_t *max);

/*
 * Adds the ports that <text> lists. 0, or -EINVAL with *s unchanged when <text> is no valid list.
 */
int lb_port_set_parse(struct lb_port_set *s, const char *text);
/*
 * Writes the ports from <from> on, as many as fit into <buf>, or "" for none. Returns the port at
 * which the next call has to go on, or LB_PORTS_MAX when all ports are written.
 */
uint32_t lb_port_set_print(const struct lb_port_set *s, uint32_t from, char *buf, size_t size);

#endif
