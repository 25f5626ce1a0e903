/* SPDX-License-Identifier: MIT */
/*
 * See nftables.h. This code must never make the kernel load nf_tables, as any request would
 * (nfnetlink_rcv_msg).
 */
#include "host/nftables.h"

#include <arpa/inet.h>
#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include <linux/netfilter.h>
#include <linux/netfilter/nf_tables.h>
#include <linux/netfilter/nfnetlink.h>

#include "base/cleanup.h"
#include "base/regular_file.h"
#include "host/nftables_message.h"

/* NFTA_DEVICE_PREFIX, which the headers of Debian 12 lack. */
#define DEVICE_PREFIX 2

static bool may_be_built_in = true;

/*
 * /sys/module lists built-in code only if it has a parameter, and nf_tables has none. But BTF has
 * the names of all built-in functions.
 */
static void nftables_look_into_kernel(void)
{
	static const char name[] = "\0nft_do_chain";
	LB_AUTO_CLOSE int fd = open("/sys/kernel/btf/vmlinux", O_RDONLY | O_CLOEXEC);
	LB_AUTO_FREE char *btf = NULL;
	size_t size = 0;
	struct stat st;

	if (fd < 0 || fstat(fd, &st) || access("/proc/modules", F_OK))
		return;
	btf = malloc((size_t)st.st_size + 1);
	if (btf && !lb_read_all(fd, btf, (size_t)st.st_size + 1, &size))
		may_be_built_in = memmem(btf, size, name, sizeof(name));
}

bool lb_nftables_is_loaded(void)
{
	static pthread_once_t once = PTHREAD_ONCE_INIT;

	if (!access("/sys/module/nf_tables", F_OK))
		return true;
	pthread_once(&once, nftables_look_into_kernel);
	return may_be_built_in;
}

/* 0, also in a kernel without nf_tables, or -errno. */
static int nftables_send(const struct nlmsghdr *n, mnl_cb_t fn, void *arg)
{
	int err =
		lb_nftables_is_loaded() ? lb_netlink_dump(NETLINK_NETFILTER, n, fn, NULL, arg) : 0;

	return err == -EPROTONOSUPPORT || err == -EINVAL ? 0 : err;
}

static struct nlmsghdr *nftables_request(void *buf, uint16_t type, uint16_t flags, uint8_t family)
{
	struct nlmsghdr *n = lb_netlink_request(buf, NFNL_SUBSYS_NFTABLES << 8 | type, flags);
	struct nfgenmsg *m = mnl_nlmsg_put_extra_header(n, sizeof(*m));

	m->nfgen_family = family;
	return n;
}

static int nftables_ask(uint16_t type, uint16_t flags, uint8_t family, mnl_cb_t fn, void *arg)
{
	LB_NETLINK_REQUEST buf[64];

	return nftables_send(nftables_request(buf, type, flags, family), fn, arg);
}

static int nftables_ask_about(uint16_t type, uint16_t flags, uint8_t family, const char *table,
			      const char *name, mnl_cb_t fn, void *arg)
{
	LB_NETLINK_REQUEST buf[64 + 2 * NFT_NAME_MAXLEN] = {0};
	struct nlmsghdr *n = nftables_request(buf, type, flags, family);

	/* Requests about sets and their elements have the same numbers for these two. */
	if (!mnl_attr_put_strz_check(n, sizeof(buf), NFTA_RULE_TABLE, table) ||
	    !mnl_attr_put_strz_check(n, sizeof(buf), NFTA_RULE_CHAIN, name))
		return -ENAMETOOLONG;
	return nftables_send(n, fn, arg);
}

int lb_nftables_dump_in(uint16_t type, uint8_t family, const char *table, const char *name,
			mnl_cb_t fn, void *arg)
{
	return nftables_ask_about(type, NLM_F_DUMP, family, table, name, fn, arg);
}

static int nftables_on_set(const struct nlmsghdr *n, void *arg)
{
	const struct nlattr *flags = lb_nft_top(n, NFTA_SET_FLAGS);
	const struct nlattr *type = lb_nft_top(n, NFTA_SET_KEY_TYPE);
	struct lb_nftables_set *ret = arg;

	ret->flags = flags ? ntohl(mnl_attr_get_u32(flags)) : 0;
	ret->key_type = type ? ntohl(mnl_attr_get_u32(type)) : 0;
	return MNL_CB_OK;
}

int lb_nftables_set(uint8_t family, const char *table, const char *name,
		    struct lb_nftables_set *ret)
{
	return nftables_ask_about(NFT_MSG_GETSET, NLM_F_ACK, family, table, name, nftables_on_set,
				  ret);
}

int lb_nftables_dump(uint16_t type, mnl_cb_t fn, void *arg)
{
	return nftables_ask(type, NLM_F_DUMP, NFPROTO_UNSPEC, fn, arg);
}

static int nftables_on_generation(const struct nlmsghdr *n, void *ret)
{
	const struct nlattr *a;

	mnl_attr_for_each(a, n, sizeof(struct nfgenmsg))
	{
		if (mnl_attr_get_type(a) == NFTA_GEN_ID)
			*(uint32_t *)ret = ntohl(mnl_attr_get_u32(a));
	}
	return MNL_CB_OK;
}

int lb_nftables_generation(uint32_t *ret)
{
	uint32_t generation = 0;
	int err = nftables_ask(NFT_MSG_GETGEN, NLM_F_ACK, NFPROTO_UNSPEC, nftables_on_generation,
			       &generation);

	if (!err)
		*ret = generation;
	return err;
}

bool lb_nftables_hook_is_at(const struct lb_nftables_hook *h, const char *interface)
{
	return !strncmp(h->interface, interface, strlen(h->interface) + !h->prefix);
}

struct hooks {
	void (*fn)(void *arg, const struct lb_nftables_hook *h);
	void *arg;
};

/* Reads NFTA_CHAIN_HOOK. Only chains at ingress and egress name interfaces. */
static void nftables_read_hook(const struct nlattr *hook, const struct hooks *to)
{
	const struct nlattr *a, *devices = NULL;
	struct lb_nftables_hook h = {};

	mnl_attr_for_each_nested(a, hook)
	{
		if (mnl_attr_get_type(a) == NFTA_HOOK_HOOKNUM)
			h.egress = ntohl(mnl_attr_get_u32(a)) == NF_NETDEV_EGRESS;
		if (mnl_attr_get_type(a) == NFTA_HOOK_DEVS)
			devices = a;
	}
	if (!devices)
		return;
	mnl_attr_for_each_nested(a, devices)
	{
		h.prefix = mnl_attr_get_type(a) == DEVICE_PREFIX;
		h.interface = mnl_attr_get_str(a);
		if (!mnl_attr_validate(a, MNL_TYPE_NUL_STRING))
			to->fn(to->arg, &h);
	}
}

static int nftables_on_chain(const struct nlmsghdr *n, void *to)
{
	const struct nlattr *a;

	mnl_attr_for_each(a, n, sizeof(struct nfgenmsg))
	{
		if (mnl_attr_get_type(a) == NFTA_CHAIN_HOOK)
			nftables_read_hook(a, to);
	}
	return MNL_CB_OK;
}

int lb_nftables_hooks(void (*fn)(void *arg, const struct lb_nftables_hook *h), void *arg)
{
	struct hooks to = {fn, arg};
	int err =
		nftables_ask(NFT_MSG_GETCHAIN, NLM_F_DUMP, NFPROTO_NETDEV, nftables_on_chain, &to);

	return err ? err
		   : nftables_ask(NFT_MSG_GETCHAIN, NLM_F_DUMP, NFPROTO_INET, nftables_on_chain,
				  &to);
}
