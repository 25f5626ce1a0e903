/* SPDX-License-Identifier: MIT */
#include "tools/lb-import/unix_socket.h"

#include <string.h>

#include "base/unix_addr.h"
#include "tools/lb-import/files.h"
#include "tools/lb-import/haproxy/haproxy.h"

const char *lb_unix_socket_at(const struct lb_stmt *s, const char *path)
{
	if (path[0] != '/' && path[0] != LB_MARK) {
		lb_remark_outage(s,
				 "this server is left out: a unix socket needs an absolute path");
		return NULL;
	}
	if (lb_files_is_hidden(path))
		lb_remark_outage(s,
				 "the service does not see %.120s: move the socket to /run, or "
				 "change the unit as backends.md says under \"Unix sockets\"",
				 path);
	else
		lb_remark_note(s, "the daemon's user must be allowed to write to %.120s", path);
	return lb_job_print(s->job, LB_UNIX_PREFIX "%s", path);
}

bool lb_unix_socket_is_of_haproxy(const char *word)
{
	return lb_word_among(word, "/*|unix@*|uxst@*|abns@*|abnsz@*");
}

static const char *unix_name_of(const char *word)
{
	return word[0] != '/' && strchr(word, '@') ? strchr(word, '@') + 1 : word;
}

static bool unix_is_command_socket(const struct lb_stmt *server, const char *name)
{
	const struct lb_stmt *any = lb_haproxy_global(server, "stats socket");

	lb_stmt_each (s, any ? any->parent : NULL)
		if (lb_stmt_is(s, "stats socket") &&
		    !strcmp(unix_name_of(lb_stmt_word(s, 2)), name))
			return true;
	return false;
}

/* HAProxy connects after it has entered its `chroot`. It fills the name of `abns@` with zeros. */
const char *lb_unix_socket_of_haproxy(const struct lb_stmt *server, const char *word)
{
	const char *root = lb_stmt_word(lb_haproxy_global(server, "chroot"), 1);
	const char *name = unix_name_of(word);
	bool abstract = lb_word_after(word, "abns"), padded = lb_word_after(word, "abns@");
	size_t size = strlen(root);

	while (size && root[size - 1] == '/')
		size--;
	if (root[0] && !abstract)
		name = lb_job_print(server->job, "%.*s/%s", (int)size, root,
				    name + strspn(name, "/"));
	if (unix_is_command_socket(server, name)) {
		lb_remark_outage(server, "this server is left out: it is HAProxy's `stats socket`");
		return NULL;
	}
	if (!abstract)
		return lb_unix_socket_at(server, name);
	if (!padded && name[0] && name[strlen(name) - 1] == '@') {
		lb_remark_outage(server, "this server is left out: its name ends with @");
		return NULL;
	}
	return lb_job_print(server->job, LB_UNIX_PREFIX "@%s%s", name, padded ? "@" : "");
}
