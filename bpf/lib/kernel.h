/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/*
 * The few fields of kernel structures that the programs read. They are relocated at load time
 * (CO-RE). There is no generated vmlinux.h, so the build needs no BTF, and this file shows which
 * fields the programs rely on.
 */
#ifndef LB_BPF_LIB_KERNEL_H
#define LB_BPF_LIB_KERNEL_H

#include <linux/types.h>

#pragma clang attribute push(__attribute__((preserve_access_index)), apply_to = record)

typedef struct {
	long counter;
} atomic64_t;

struct proto {                        /* totals of all sockets of the protocol */
	atomic64_t *memory_allocated; /* in pages */
	unsigned long *memory_pressure;
	long *sysctl_mem; /* net.ipv4.tcp_mem */
	union {
		struct udp_table *udp_table;
	} h;
};

struct kernel_opaque {
	void *unused; /* only the address of such a member is taken */
};

struct udp_hslot {
	struct kernel_opaque head;
};

struct udp_table {
	struct udp_hslot *hash; /* all UDP sockets, by port */
	unsigned int mask;
};

struct inet_listen_hashbucket {
	struct kernel_opaque nulls_head;
};

struct inet_hashinfo {
	struct inet_listen_hashbucket *lhash2; /* TCP listeners, by address and port */
	unsigned int lhash2_mask;
};

struct nf_hook_ops {
	void *priv;
	enum nf_hook_ops_type { NF_HOOK_OP_UNDEFINED } hook_ops_type : 8;
	int priority;
};

struct nf_hook_entries { /* the functions at one hook of netfilter */
	__u16 num_hook_entries;
	struct nf_hook_entry {
		void *priv;
	} hooks[];
};

struct net {
	__u32 hash_mix;
	struct {
		struct nf_hook_entries *hooks_ipv4[5], *hooks_ipv6[5];
	} nf;
	struct {
		struct {
			struct inet_hashinfo *hashinfo;
		} tcp_death_row;
		struct udp_table *udp_table;
	} ipv4;
};

struct task_struct {
	struct nsproxy {
		struct net *net_ns;
	} * nsproxy;
};

struct sock_common {
	volatile unsigned char skc_state;
	struct proto *skc_prot;
	unsigned short skc_family;
	unsigned char skc_ipv6only : 1;
	__u16 skc_num; /* the own port */
	__be16 skc_dport;
	__be32 skc_rcv_saddr;
	struct kernel_opaque skc_v6_rcv_saddr;
	struct kernel_opaque skc_node; /* in udp_table.hash or inet_hashinfo.lhash2 */
	struct {
		struct net *net;
	} skc_net;
};

struct net_device {
	unsigned int flags;
};

struct dst_entry {
	struct net_device *dev;
};

typedef struct {
	int owned; /* a system call has the socket, and packets wait for its end */
} socket_lock_t;

struct socket {
	struct file {
		struct inode {
			unsigned long i_ino;
		} * f_inode;
	} * file;
};

struct sock {
	struct sock_common __sk_common;
	struct {
		struct {
			int counter;
		} rmem_alloc; /* "sk_rmem_alloc": bytes charged to the receive queues */
	} sk_backlog;
	socket_lock_t sk_lock;
	struct dst_entry *sk_dst_cache;
	struct socket *sk_socket;
	int sk_rcvlowat;
	int sk_rcvbuf;
	int sk_wmem_queued; /* bytes (with overhead) in the send queue */
	int sk_sndbuf;
	int sk_err;
	__u8 sk_shutdown; /* RCV_SHUTDOWN 1 | SEND_SHUTDOWN 2 */
};

struct inet_connection_sock {
	const void *icsk_ulp_ops; /* the protocol on top of TCP, such as kernel TLS or MPTCP */
};

struct tcp_sock {
	__u32 copied_seq; /* the first byte that the application has not read yet */
	__u32 rcv_nxt;    /* the next byte that is expected from the peer */
	__u32 rcv_wnd;    /* the receive window that the peer was last told */
	__u32 rcv_wup;    /* where that window begins */
	__u32 snd_una;    /* the first byte the peer has not acknowledged */
	__u32 snd_nxt;    /* the next byte that will be sent to the peer */
	__u32 write_seq;  /* one past the last byte in the send queue */
	__u32 urg_seq;    /* the last urgent byte */
	__u16 urg_data;   /* 0: there is no urgent byte, or recv(2) has read past it */
};

#pragma clang attribute pop

/* include/net/tcp_states.h */
enum {
	LB_TCP_ESTABLISHED = 1,
	LB_TCP_FIN_WAIT1 = 4,
	LB_TCP_FIN_WAIT2 = 5,
	LB_TCP_CLOSE = 7,
	LB_TCP_CLOSE_WAIT = 8,
	LB_TCP_LAST_ACK = 9,
	LB_TCP_LISTEN = 10,
	LB_TCP_CLOSING = 11,
};
/* include/net/sock.h */
#define LB_RCV_SHUTDOWN  1
#define LB_SEND_SHUTDOWN 2
/* include/linux/netfilter.h */
#define LB_NF_HOOK_OP_NF_TABLES 1
#define LB_NF_HOOK_OP_BPF       2
/* include/uapi/linux/if.h */
#define LB_IFF_LOOPBACK (1 << 3)

#endif
