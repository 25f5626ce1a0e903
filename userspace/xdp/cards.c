/* SPDX-License-Identifier: MIT */
/* See cards.h. */
#include "xdp/cards.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/cleanup.h"
#include "host/host.h"
#include "kernel/xdp/hook.h"
#include "kernel/xdp/program.h"

struct lb_xdp_cards {
	struct lb_xdp_program *program;
	struct lb_xdp_hook *hook;
	struct lb_host *host;
	struct lb_netlink_iface seen[LB_LINKS_MAX];
	struct lb_xdp_interface list[LB_LINKS_MAX];
	size_t count;
};

/* Returns the number of the card of <i>, or -1. */
static int cards_give(struct lb_xdp_cards *c, const struct lb_netlink_iface *i)
{
	struct lb_xdp_shared *shared = lb_xdp_program_shared(c->program);
	int number = lb_xdp_card_number(shared, i->ifindex);
	struct lb_xdp_card *card;

	for (uint32_t n = 0; n < LB_XDP_CARD_TRIES && number < 0; n++)
		if (!shared->cards[(i->ifindex + n) % LB_XDP_CARDS_MAX].ifindex)
			number = (int)((i->ifindex + n) % LB_XDP_CARDS_MAX);
	if (number < 0 || lb_xdp_program_set_port(c->program, (uint32_t)number, i->ifindex))
		return -1;
	card = &shared->cards[number];
	card->master = (uint8_t)number;
	card->mtu = (uint16_t)i->mtu;
	memcpy(card->mac, i->mac, sizeof(i->mac));
	__atomic_store_n(&card->ifindex, i->ifindex, __ATOMIC_RELEASE);
	return number;
}

bool lb_xdp_cards_follow(struct lb_xdp_cards *c, unsigned int subjects)
{
	int seen;

	if (c->count && !(subjects & LB_CHANGE_LINKS))
		return false;
	seen = lb_netlink_ifaces(c->seen, LB_LINKS_MAX);
	c->count = 0;
	for (const struct lb_netlink_iface *i = c->seen; i < c->seen + seen; i++) {
		struct lb_xdp_interface *to = &c->list[c->count];
		char *why = to->why_not_in;

		if (!lb_links_is_attached(c->host->links, i->ifindex))
			continue;
		c->count++;
		*to = (struct lb_xdp_interface){.ifindex = i->ifindex, .card = -1};
		memcpy(to->name, i->name, sizeof(to->name));
		if (i->loopback)
			snprintf(why, LB_XDP_WHY_MAX, "it is loopback");
		else if (!lb_xdp_hook_attach(c->hook, i->ifindex, false, why, LB_XDP_WHY_MAX))
			to->card = cards_give(c, i);
		if (to->card < 0 && !why[0])
			snprintf(why, LB_XDP_WHY_MAX, "too many interfaces use XDP");
		memcpy(to->why_not_out, why, LB_XDP_WHY_MAX);
	}
	return true;
}

size_t lb_xdp_cards_list(const struct lb_xdp_cards *c, const struct lb_xdp_interface **ret)
{
	*ret = c->list;
	return c->count;
}

int lb_xdp_cards_open(struct lb_xdp_cards **ret, struct lb_xdp_program *program,
		      struct lb_xdp_hook *hook, struct lb_host *host)
{
	struct lb_xdp_cards *c = calloc(1, sizeof(*c));

	if (!c)
		return -ENOMEM;
	c->program = program;
	c->hook = hook;
	c->host = host;
	*ret = c;
	return 0;
}

void lb_xdp_cards_close(struct lb_xdp_cards **c)
{
	free(LB_TAKE_PTR(*c));
}
