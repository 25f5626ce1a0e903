/* SPDX-License-Identifier: MIT */
/*
 * See names.h. The format is JSON:
 *
 *   {QUESTION: {"used": [ADDRESS], "records": [[TARGET, PRIORITY, WEIGHT, PORT, [ADDRESS]]],
 *               "fails": BOOLEAN}}
 */
#include "daemon/upgrade/names.h"

#include <errno.h>
#include <string.h>

#include "backend/discovery/name.h"
#include "backend/discovery/srv.h"
#include "backend/failover/backends.h"
#include "base/cleanup.h"
#include "base/log.h"
#include "base/server_addr.h"
#include "daemon/upgrade/state.h"

#define QUESTION_BYTES 2048

struct work {
	struct lb_names *names;
	json_t *all;
	bool confirm; /* see lb_takeover_names_read() */
};

/* Writes all that an answer depends on. Returns <text>. */
static const char *takeover_names_question(const struct lb_name_state *name,
					   char text[QUESTION_BYTES])
{
	const struct lb_resolve_config *c = name->config;
	char addr[LB_ADDR_STR_MAX];

	snprintf(text, QUESTION_BYTES, "%s %u %d %d %d %s", name->host, name->port, c->udp,
		 (int)c->family, (int)c->addresses, c->cluster_domain ?: "-");
	for (size_t i = 0; i < c->server_count; i++) {
		size_t used = strlen(text);

		snprintf(text + used, QUESTION_BYTES - used, " %s",
			 lb_server_addr_format(&c->server[i], addr));
	}
	return text;
}

/* --- out -------------------------------------------------------------------------------------- */

static json_t *takeover_names_write_record(const struct lb_srv_record *r)
{
	json_t *addrs = json_array();
	char text[LB_ADDR_STR_MAX];

	for (uint32_t i = 0; i < r->addrs_count; i++) {
		struct lb_addr addr = r->addrs[i];

		lb_addr_set_port(&addr, r->port);
		json_array_append_new(addrs, json_string(lb_server_addr_format(&addr, text)));
	}
	return json_pack("[s,i,i,i,o]", r->target, r->priority, r->weight, r->port, addrs);
}

static void takeover_names_write_one(void *all, struct lb_name *n, const struct lb_name_state *name)
{
	const struct lb_resolved *in_use;
	uint32_t count = lb_name_addresses(n, &in_use);
	char text[QUESTION_BYTES];
	json_t *used, *records;

	/* Several rules may ask the same question. An answer counts more than a failure. */
	if (!name->memory &&
	    (!name->fails || json_object_get(all, takeover_names_question(name, text))))
		return;
	used = json_array();
	records = json_array();
	for (uint32_t i = 0; i < count; i++)
		json_array_append_new(used,
				      json_string(lb_server_addr_format(&in_use[i].addr, text)));
	for (size_t i = 0; name->memory && i < name->memory->count; i++)
		json_array_append_new(records,
				      takeover_names_write_record(&name->memory->records[i]));
	json_object_set_new(
		all, takeover_names_question(name, text),
		json_pack("{s:o,s:o,s:b}", "used", used, "records", records, "fails", name->fails));
}

static void takeover_names_write_all(void *arg)
{
	const struct work *w = arg;

	lb_names_each(w->names, takeover_names_write_one, w->all);
}

int lb_takeover_names_write(struct lb_backends *b)
{
	json_auto_t *all = json_object();

	lb_backends_call(b, takeover_names_write_all, &(struct work){lb_backends_names(b), all});
	return lb_takeover_seal_json("l4lb-names", all);
}

/* --- in --------------------------------------------------------------------------------------- */

/* Returns the number of addresses. */
static uint32_t takeover_names_read_addresses(const json_t *list,
					      struct lb_addr addrs[LB_RESOLVE_MAX])
{
	uint32_t count = 0;

	for (size_t i = 0; i < json_array_size(list) && count < LB_RESOLVE_MAX; i++) {
		const char *text = json_string_value(json_array_get(list, i));

		count += text && !lb_server_addr_parse(text, &addrs[count]);
	}
	return count;
}

static int takeover_names_read_record(json_t *j, struct lb_srv_record *r)
{
	struct lb_addr addrs[LB_RESOLVE_MAX];
	int priority, weight, port;
	const char *target;
	json_t *list;

	if (json_unpack(j, "[s,i,i,i,o]", &target, &priority, &weight, &port, &list))
		return -EPROTO;
	*r = (struct lb_srv_record){.target = strdup(target),
				    .priority = (uint16_t)priority,
				    .weight = (uint16_t)weight,
				    .port = (uint16_t)port};
	if (!r->target)
		return -ENOMEM;
	return lb_srv_add_addresses(r, addrs, takeover_names_read_addresses(list, addrs));
}

static int takeover_names_restore(struct lb_name *n, const json_t *answer)
{
	const json_t *records = json_object_get(answer, "records");
	LB_AUTO(lb_srv_forget) struct lb_srv_memory *memory = NULL;
	size_t count = json_array_size(records);
	struct lb_addr used[LB_RESOLVE_MAX];
	int err = 0;

	if (!json_is_array(records) || count > LB_RESOLVE_MAX)
		return -EPROTO;
	memory = calloc(1, sizeof(*memory) + count * sizeof(memory->records[0]));
	if (!memory)
		return -ENOMEM;
	memory->count = count;
	for (size_t i = 0; i < count && !err; i++)
		err = takeover_names_read_record(json_array_get(records, i), &memory->records[i]);
	if (err)
		return err;
	return lb_name_restore(
		n, memory, used,
		takeover_names_read_addresses(json_object_get(answer, "used"), used));
}

static void takeover_names_read_one(void *arg, struct lb_name *n, const struct lb_name_state *name)
{
	char text[QUESTION_BYTES];
	const struct work *w = arg;
	const json_t *answer = json_object_get(w->all, takeover_names_question(name, text));
	int err = answer ? takeover_names_restore(n, answer) : 0;

	if (w->confirm && answer && !json_is_true(json_object_get(answer, "fails")))
		lb_name_await(n);
	if (err)
		lb_warn("takeover: the addresses of %s are not taken over: %s", name->host,
			strerror(-err));
}

void lb_takeover_names_read(struct lb_backends *b, int fd, bool confirm)
{
	json_auto_t *all = lb_takeover_load_json(fd);
	struct work w = {lb_backends_names(b), all, confirm};

	if (all)
		lb_names_each(w.names, takeover_names_read_one, &w);
}
