/* SPDX-License-Identifier: MIT */
/* Which `source` addresses of a configuration have to move between the nodes. */
#include "cluster/copies/addresses.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "base/cleanup.h"
#include "config/load.h"

static bool has(const struct lb_ip_list *list, uint32_t host)
{
	lb_mapped_ip addr;

	lb_ip_map(addr, htonl(host));
	return lb_ip_list_has(list, addr);
}

/* A node is not ready while it lacks a source of this list, and cannot leave while it has one. */
static void only_sources_whose_flows_can_move_are_listed(void **state)
{
	static const char text[] =
		"cluster: {name: a, heir: b, bind_addr: '10.0.0.1:7946', insecure: true,\n"
		"          addresses: [192.0.2.10]}\n"
		"rules:\n"
		"- {name: any, listen: '0.0.0.0:80', source: 10.0.0.101,\n"
		"   backends: ['10.0.0.9:80', {addr: '10.0.0.8:80', source: 10.0.0.102}]}\n"
		"- {name: shared, listen: '192.0.2.10:81-90', source: 10.0.0.103,\n"
		"   backends: ['10.0.0.9:80']}\n"
		"- {name: local, listen: '0.0.0.0:91', source: [127.0.0.1, 127.0.0.2],\n"
		"   backends: ['127.0.0.1:8080']}\n"
		"- {name: own, listen: '10.0.0.1:92', source: 10.0.0.1,\n"
		"   backends: ['10.0.0.9:80']}\n";
	LB_AUTO(lb_config_free) struct lb_config *config = NULL;
	LB_AUTO(lb_ip_list_fini) struct lb_ip_list list = {};
	struct lb_config_notices notices = {0};

	if (lb_config_parse(&config, text, sizeof(text) - 1, &notices))
		lb_config_notices_print(&notices, NULL, stderr);
	lb_config_notices_fini(&notices);
	assert_non_null(config);
	assert_int_equal(lb_ip_list_of_sources(&list, config), 0);
	assert_int_equal(list.count, 3);
	assert_true(has(&list, 0x0a000065) && has(&list, 0x0a000066) && has(&list, 0x0a000067));
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(only_sources_whose_flows_can_move_are_listed),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
