/* SPDX-License-Identifier: MIT */
/* Reads those features of `ethtool -k` that matter for forwarding. It needs no capability. */
#ifndef LB_HOST_ETHTOOL_H
#define LB_HOST_ETHTOOL_H

/* Bits of a set. */
enum {
	LB_FEATURE_LRO = 1 << 0,
	LB_FEATURE_GRO_LIST = 1 << 1,
	LB_FEATURE_GRO_HW = 1 << 2,
};
#define LB_FEATURES 3

struct lb_features {
	int fd;
	int bits[LB_FEATURES]; /* this kernel's number for each; -1: it does not tell */
};

/* 0 or -errno; lb_features_close() follows in either case. */
int lb_features_open(struct lb_features *f);
void lb_features_close(struct lb_features *f);
/* The LB_FEATURE_* that are on. An interface that is gone has none. */
unsigned int lb_features_of(const struct lb_features *f, const char *interface);

#endif
