/* SPDX-License-Identifier: MIT */
/* See legacy_tables.h. */
#include "kernel/legacy_tables.h"

#include <bpf/bpf.h>

#include "base/log.h"
#include "host/iptables.h"
#include "kernel/object.h"
#include "legacy_tables.skel.h"

static struct lb_object object;

static int legacy_tables_list(void)
{
	LIBBPF_OPTS(bpf_test_run_opts, run);

	return bpf_prog_test_run_opts(lb_object_fd(&object, "legacy_tables"), &run)
		       ?: (int)run.retval;
}

void lb_legacy_tables_open(void)
{
	char detail[256] = "";

	if (!lb_iptables_are_hidden())
		return;
	(void)LB_OBJECT_OPEN(&object, legacy_tables);
	if (!lb_object_load(&object, NULL, detail, sizeof(detail))) {
		lb_iptables_set_lister(legacy_tables_list);
		return;
	}
	lb_info("the tables of legacy iptables are not visible without root: %s", detail);
	lb_object_close(&object);
}
