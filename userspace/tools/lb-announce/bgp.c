/* SPDX-License-Identifier: MIT */
/*
 * Writes BIRD's file, and asks BIRD for its sessions. The next pod's BIRD continues a session by a
 * graceful restart (RFC 4724), so the router keeps the routes meanwhile.
 */
#include <string.h>

#include "base/cleanup.h"
#include "base/hash.h"
#include "tools/common/ask.h"
#include "tools/lb-announce/method.h"

#define CONTROL  "bird.ctl"
#define QUESTION "show protocols\n"

static int bgp_version(const struct lb_addr *addr)
{
	return addr->sa.sa_family == AF_INET ? 4 : 6;
}

static uint32_t bgp_router_id(const struct lb_addr *own)
{
	if (own->sa.sa_family == AF_INET)
		return ntohl(own->in4.sin_addr.s_addr);
	return lb_hash_name(LB_ANNOUNCE_HOST(own)) ?: 1;
}

/* By default, a node could return only a minute after a failure. */
static void bgp_print_peer(const struct lb_announce_options *o, size_t i, FILE *to)
{
	const struct lb_announce_peer *peer = &o->peers[i];

	fprintf(to,
		"protocol bgp peer%zu {\n"
		"\tlocal port %u as %u;\n"
		"\tneighbor %s as %u;\n"
		"\thold time 9;\n"
		"\tgraceful restart on;\n"
		"\tgraceful restart time 10;\n"
		"\tconnect delay time 1;\n"
		"\tconnect retry time 5;\n"
		"\terror wait time 1, 5;\n"
		"\tipv%d { import none; export all; };\n",
		i, o->bgp_port, o->as, LB_ANNOUNCE_HOST(&peer->addr), peer->as,
		bgp_version(&peer->addr));
	if (*o->include)
		fprintf(to, "include \"%s\";\n", o->include);
	fputs("}\n", to);
}

static void bgp_print(struct lb_announce_task *t, FILE *to)
{
	fprintf(to,
		"log stderr all;\n"
		"router id %u;\n"
		"graceful restart wait 2;\n"
		"protocol device {\n"
		"}\n",
		bgp_router_id(&t->options->address));
	for (int version = 4; version <= 6; version += 2) {
		fprintf(to, "protocol static pool%d {\n\tipv%d;\n", version, version);
		for (size_t i = 0; i < t->count; i++)
			if (bgp_version(&t->addresses[i]) == version)
				fprintf(to, "\troute %s/%d blackhole;\n",
					LB_ANNOUNCE_HOST(&t->addresses[i]),
					version == 4 ? 32 : 128);
		fputs("}\n", to);
	}
	for (size_t i = 0; i < t->options->peers_count; i++)
		bgp_print_peer(t->options, i, to);
}

/* The sessions of one family. */
struct sessions {
	const struct lb_announce_peer *peer; /* the first one; NULL: there is none */
	bool established;
	char error[128]; /* the last one of that peer */
};

/* A line is like "1002-peer0 BGP --- start 12:00:00.000 Active Socket: Connection refused". */
static void bgp_read_line(const struct lb_announce_options *o, const char *line,
			  struct sessions all[2])
{
	const char *name = strstr(line, "peer");
	char state[16] = "", error[sizeof(all->error)] = "", *rest;
	struct sessions *s;
	size_t i;

	if (!name)
		return;
	i = strtoul(name + strlen("peer"), &rest, 10);
	if (i >= o->peers_count ||
	    sscanf(rest, " BGP %*s %*s %*s %15s %127[^\n]", state, error) < 1)
		return;
	s = &all[o->peers[i].addr.sa.sa_family == AF_INET6];
	s->established |= !strcmp(state, "Established");
	if (s->peer)
		return;
	s->peer = &o->peers[i];
	snprintf(s->error, sizeof(s->error), "%s", *error ? error : "no answer");
}

/* The answer's last line has the code 0000. */
static bool bgp_ask(const struct lb_announce_options *o, struct sessions all[2])
{
	const struct timeval patience = {.tv_sec = 1};
	LB_AUTO_CLOSE int fd = lb_ask_connect(CONTROL, 0);
	LB_AUTO_FCLOSE FILE *from = NULL;
	char line[256];

	if (fd < 0 || setsockopt(fd, SOL_SOCKET, SO_RCVTIMEO, &patience, sizeof(patience)) ||
	    send(fd, QUESTION, strlen(QUESTION), MSG_NOSIGNAL) < 0 || !(from = fdopen(fd, "r")))
		return false;
	(void)LB_TAKE_FD(fd);
	while (fgets(line, sizeof(line), from)) {
		if (!strncmp(line, "0000", 4))
			return true;
		bgp_read_line(o, line, all);
	}
	return false;
}

static void bgp_need(struct lb_announce_task *t, const struct sessions *s, int version)
{
	if (!s->peer)
		lb_announce_complain(t, "the pool has IPv%d addresses, but no BGP peer has one",
				     version);
	else if (!s->established)
		lb_announce_complain(t, "there is no BGP session with %s: %s",
				     LB_ANNOUNCE_HOST(&s->peer->addr), s->error);
}

/* One session is enough for a family, because nodes in different racks have different routers. */
static void bgp_check(struct lb_announce_task *t)
{
	struct sessions all[2] = {0};

	if (!bgp_ask(t->options, all))
		lb_announce_complain(t, "BIRD does not answer");
	for (size_t i = 0; i < t->count; i++)
		bgp_need(t, &all[t->addresses[i].sa.sa_family == AF_INET6],
			 bgp_version(&t->addresses[i]));
	if (!all[0].established && !all[1].established)
		bgp_need(t, &all[!all[0].peer], all[0].peer ? 4 : 6);
}

const struct lb_announce_method lb_announce_bgp = {
	.file = "bird.conf",
	.command =
		(const char *const[]){"bird", "-f", "-R", "-c", "bird.conf", "-s", CONTROL, NULL},
	.litter = (const char *const[]){CONTROL, NULL},
	.reload_ms = 500,
	.print = bgp_print,
	.check = bgp_check,
};
