/* SPDX-License-Identifier: MIT */
/* See flight.h. Packets come meanwhile, and must never make a receiver's window look too large. */
#include "forward/graft/flight.h"

#include <linux/sockios.h>
#include <sys/ioctl.h>

#include "flowtable/repair.h"

int lb_graft_flight_measure(const struct lb_pair *p, struct lb_graft_flight ret[2])
{
	uint32_t unacked[2], passed[2];

	for (unsigned int i = 0; i < 2; i++) {
		struct lb_graft_flight *in = &ret[i], *out = &ret[i ^ 1];
		int fd = p->leg[i].watch.fd, err;
		struct tcp_info info;

		passed[i] =
			__atomic_load_n(&lb_grafts_entry(p)->leg[i].passed_end, __ATOMIC_ACQUIRE);
		/* This comes first, because the window is counted from there. */
		if (ioctl(fd, SIOCOUTQ, &unacked[i ^ 1]))
			return -errno;
		err = lb_graft_socket_info(fd, &info)
			      ?: lb_graft_socket_windows(fd, &in->promised, &out->window);
		if (err)
			return err;
		if (info.tcpi_state != LB_TCP_ESTABLISHED)
			return -EPIPE;
		in->received = info.tcpi_bytes_received - p->leg[i].lead_in;
		in->unread = (uint32_t)(in->received - p->dir[i].bytes);
		in->mss = info.tcpi_advmss;
		out->unsent = info.tcpi_notsent_bytes;
		out->rtt_us = info.tcpi_rtt;
		out->recovering = info.tcpi_sacked || info.tcpi_lost;
	}
	for (unsigned int d = 0; d < 2; d++) {
		uint32_t next = p->graft.in[d] + (uint32_t)ret[d].received;

		ret[d].lag = ret[d].unread + unacked[d];
		ret[d].recovering |=
			p->graft.placed && passed[d] && (int32_t)(passed[d] - next) > 0;
	}
	return 0;
}
