/* SPDX-License-Identifier: MIT */
/* See options.h. */
#include "tools/lb-announce/options.h"

#include <string.h>

#include "base/cleanup.h"
#include "tools/common/announcing.h"
#include "tools/common/command_line.h"
#include "tools/common/tool.h"

#define FOLDER     "/run/lb-announce"
#define SOCKET     "/run/layer4-lb/admin.sock"
#define BGP_PORT   "4750"
#define BETWEEN    ", "
#define FOLDER_MAX 80 /* leaves space for the name of a Unix socket */

const char lb_announce_usage[] =
	"usage: lb-announce --address IP[,IP] [OPTION..]\n"
	"\n"
	"Announces the addresses that lb-kube lists, while layer4-lb on this host is\n"
	"ready. It runs keepalived, or with --peers BIRD.\n"
	"\n"
	"  --address IP[,IP]   this host's own address, or one of each family\n"
	"  --interface NAME    keepalived's interface (default: the one whose network has\n"
	"                      the address to announce, or else that of --address)\n"
	"  --peers IP=AS,..    the BGP routers, each with its AS number\n"
	"  --as NUMBER         with --peers: this host's AS number\n"
	"  --bgp-port PORT     the port at which BIRD listens (" BGP_PORT ")\n"
	"  --include FILE      further lines for each BGP session, such as a password\n"
	"  --table NUMBER      the routing table of lb-kube (" LB_ANNOUNCING_TABLE ")\n"
	"  --folder FOLDER     for the state and the configuration (" FOLDER ")\n"
	"  --socket FILE       the daemon's admin socket (" SOCKET ")\n"
	"  --ready             only test whether this host announces, and say why not\n"
	"  --version           print the version\n"
	"\n"
	"Exit codes: 0 success, 1 not ready, 2 wrong command line, 3 error of the system.\n";

#define options_refuse(...) lb_command_line_refuse("lb-announce", __VA_ARGS__)

bool lb_announce_parse_host(const char *text, struct lb_addr *ret)
{
	return !lb_addr_parse_host(strchr(text, ':') ? AF_INET6 : AF_INET, text, ret);
}

static bool options_add_address(struct lb_announce_options *o, char *word)
{
	struct lb_addr addr;

	if (!lb_announce_parse_host(word, &addr))
		return false;
	if (o->address.sa.sa_family != AF_INET)
		o->address = addr;
	return true;
}

static bool options_add_peer(struct lb_announce_options *o, char *word)
{
	const char *host = strsep(&word, "=");
	struct lb_addr addr;
	uint64_t as;

	if (o->peers_count == LB_ANNOUNCE_PEERS_MAX || !word ||
	    !lb_announce_parse_host(host, &addr) || lb_tool_parse_number(word, 1, UINT32_MAX, &as))
		return false;
	o->peers[o->peers_count++] = (struct lb_announce_peer){addr, as};
	return true;
}

static bool options_read_list(struct lb_announce_options *o, const char *list,
			      bool (*add)(struct lb_announce_options *o, char *word))
{
	LB_AUTO_FREE char *copy = strdup(list);

	for (char *rest = copy, *word; (word = strsep(&rest, BETWEEN));)
		if (*word && !add(o, word))
			return false;
	return copy;
}

static bool options_read_bgp(struct lb_announce_options *o, const char *peers, const char *as,
			     const char *port)
{
	uint64_t number = 0;

	if (!options_read_list(o, peers, options_add_peer) || (*as && !o->peers_count))
		return options_refuse("--peers: expected up to 64 routers like 192.0.2.1=65000",
				      peers);
	if (o->peers_count && lb_tool_parse_number(as, 1, UINT32_MAX, &number))
		return options_refuse("--as: expected this host's AS number", as);
	o->as = number;
	if (lb_tool_parse_number(port, 1, UINT16_MAX, &number))
		return options_refuse("--bgp-port: expected a port", port);
	o->bgp_port = number;
	if (*o->include && (!o->peers_count || strpbrk(o->include, "\"\n")))
		return options_refuse("--include: expected --peers, and a name without quotes",
				      o->include);
	return true;
}

bool lb_announce_options_read(struct lb_announce_options *o, int argc, char **argv)
{
	const char *address, *peers, *as, *port, *table;
	const struct lb_option all[] = {
		{"address", &address, ""},
		{"interface", &o->interface, ""},
		{"peers", &peers, ""},
		{"as", &as, ""},
		{"bgp-port", &port, BGP_PORT},
		{"include", &o->include, ""},
		{"table", &table, LB_ANNOUNCING_TABLE},
		{"folder", &o->folder, FOLDER},
		{"socket", &o->socket, SOCKET},
		{"ready", .flag = &o->ready},
		{"help", .flag = &o->help},
		{"version", .flag = &o->version},
	};
	uint64_t number;

	memset(o, 0, sizeof(*o));
	if (!lb_command_line_read("lb-announce", all, LB_ARRAY_SIZE(all), argc, argv))
		return false;
	if (*o->folder != '/' || strlen(o->folder) > FOLDER_MAX)
		return options_refuse("--folder: expected an absolute path of up to 80 bytes",
				      o->folder);
	if (o->help || o->version || o->ready)
		return true;
	if (!options_read_list(o, address, options_add_address) || !o->address.sa.sa_family)
		return options_refuse(
			"--address: expected an address of this host, or one of each family",
			address);
	if (lb_tool_parse_number(table, 256, INT32_MAX, &number))
		return options_refuse("--table: expected a number from 256 on", table);
	o->table = number;
	return options_read_bgp(o, peers, as, port);
}
