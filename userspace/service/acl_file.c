/* SPDX-License-Identifier: MIT */
/* See acl_file.h. */
#include "service/acl_file.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>

#include "base/cleanup.h"
#include "service/outline.h"

struct head {
	uint32_t name, allow, deny;
};

struct entry {
	uint8_t family, bits, bytes[16];
};

FILE *lb_acl_file_open(int dir, const char *name, int flags)
{
	LB_AUTO_CLOSE int fd = openat(dir, name, flags | O_CLOEXEC | O_NOFOLLOW, 0600);
	FILE *file = fd < 0 ? NULL : fdopen(fd, flags == O_RDONLY ? "r" : "w");

	if (file)
		(void)LB_TAKE_FD(fd);
	return file;
}

bool lb_acl_file_notice(int dir, struct stat *seen)
{
	const struct stat was = *seen;

	return !fstatat(dir, LB_ACL_FILE, seen, 0) &&
	       (was.st_ino != seen->st_ino ||
		memcmp(&was.st_ctim, &seen->st_ctim, sizeof(was.st_ctim)) != 0);
}

int lb_acl_file_write_outlines(FILE *out, const struct lb_config *config)
{
	json_auto_t *outlines = lb_outlines_write(config);

	if (!outlines)
		return -ENOMEM;
	return json_dumpf(outlines, out, JSON_COMPACT) || fputc('\n', out) == EOF ? -EIO : 0;
}

int lb_acl_file_read_outlines(FILE *in, json_t **ret)
{
	LB_AUTO_FREE char *line = NULL;
	size_t room = 0;

	*ret = getline(&line, &room, in) > 0 ? json_loads(line, 0, NULL) : NULL;
	return *ret ? 0 : -EPROTO;
}

static void acl_file_write_list(FILE *out, const struct lb_prefix *list, size_t count)
{
	for (size_t i = 0; i < count; i++) {
		struct entry e = {list[i].family, list[i].bits};

		memcpy(e.bytes, list[i].bytes, sizeof(e.bytes));
		(void)fwrite(&e, sizeof(e), 1, out);
	}
}

void lb_acl_file_write(FILE *out, const struct lb_rule_config *rule)
{
	const struct head head = {(uint32_t)strlen(rule->name),
				  (uint32_t)(rule->allow_list_count + rule->allow_file.count),
				  (uint32_t)(rule->deny_list_count + rule->deny_file.count)};

	(void)fwrite(&head, sizeof(head), 1, out);
	(void)fputs(rule->name, out);
	acl_file_write_list(out, rule->allow_list, rule->allow_list_count);
	acl_file_write_list(out, rule->allow_file.all, rule->allow_file.count);
	acl_file_write_list(out, rule->deny_list, rule->deny_list_count);
	acl_file_write_list(out, rule->deny_file.all, rule->deny_file.count);
}

static int acl_file_read_list(FILE *in, size_t count, struct lb_prefixes *ret)
{
	ret->all = calloc(count + 1, sizeof(*ret->all));
	if (!ret->all)
		return -ENOMEM;
	for (ret->count = 0; ret->count < count; ret->count++) {
		struct lb_prefix *p = &ret->all[ret->count];
		struct entry e;

		if (fread(&e, sizeof(e), 1, in) != 1 ||
		    (e.family != AF_INET && e.family != AF_INET6) ||
		    e.bits > (e.family == AF_INET ? 32 : 128))
			return -EPROTO;
		*p = (struct lb_prefix){e.family, e.bits};
		memcpy(p->bytes, e.bytes, sizeof(e.bytes));
	}
	return 0;
}

int lb_acl_file_read(FILE *in, struct lb_acl_record *ret)
{
	LB_AUTO(lb_prefixes_free) struct lb_prefixes allow = {}, deny = {};
	struct head head;
	size_t got = fread(&head, 1, sizeof(head), in);
	int err;

	if (got != sizeof(head))
		return got ? -EPROTO : -ENOENT;
	ret->rule = calloc((size_t)head.name + 1, 1);
	if (!ret->rule)
		return -ENOMEM;
	if (fread(ret->rule, 1, head.name, in) != head.name)
		return -EPROTO;
	err = acl_file_read_list(in, head.allow, &allow);
	err = err ?: acl_file_read_list(in, head.deny, &deny);
	return err ?: lb_acl_new(&ret->acl, allow.all, allow.count, deny.all, deny.count);
}

void lb_acl_record_fini(struct lb_acl_record *r)
{
	free(LB_TAKE_PTR(r->rule));
	lb_acl_free(&r->acl);
}
