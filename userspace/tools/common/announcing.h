/* SPDX-License-Identifier: MIT */
/* What lb-kube and lb-announce agree on. */
#ifndef LB_TOOLS_ANNOUNCING_H
#define LB_TOOLS_ANNOUNCING_H

/* The default number of the routing table in which lb-kube lists the addresses to announce. */
#define LB_ANNOUNCING_TABLE "4747"

/*
 * Files in the folder of lb-announce. The first has its state, and the second that of lb-kube's
 * addresses and routes. Each is empty if all is well, and otherwise has one line.
 */
#define LB_ANNOUNCING_STATE    "state"
#define LB_ANNOUNCING_NETWORK  "network"
#define LB_ANNOUNCING_LINE_MAX 400
/* The beginning of a state that needs the operator. Other states pass by themselves. */
#define LB_ANNOUNCING_FAULT "cannot announce: "

/*
 * In this file, lb-kube writes a line "ADDRESS NUMBER" for each address. Divided by the ids of a
 * group, the number gives the multicast group and the id of the address's VRRP instance.
 */
#define LB_ANNOUNCING_IDS       "ids"
#define LB_ANNOUNCING_GROUP_IDS 255u
#define LB_ANNOUNCING_GROUPS    89u

#endif
