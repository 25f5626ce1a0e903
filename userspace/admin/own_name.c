/* SPDX-License-Identifier: MIT */
/* See own_name.h. */
#include "admin/own_name.h"

#include <string.h>
#include <strings.h>
#include <sys/utsname.h>

#define LINE_BYTES 1024
/* A file of hosts may be a huge block list. A host's own line is among the first. */
#define LINES_MAX 10000
#define BLANKS    " \t\r\n"

static bool own_name_is_host(const char *name, const char *host_name)
{
	size_t label = strcspn(host_name, ".");

	return *name && (!strcasecmp(name, host_name) ||
			 (strlen(name) == label && !strncasecmp(name, host_name, label)));
}

/* Whether <line> gives one address both <name> and the host's name. Changes <line>. */
static bool own_name_is_alias(const char *name, const char *host_name, char *line)
{
	bool has_name = false, has_host = false;
	char *rest = NULL;

	line[strcspn(line, "#")] = '\0';
	/* The first word is the address. */
	if (!strtok_r(line, BLANKS, &rest))
		return false;
	for (const char *word; (word = strtok_r(NULL, BLANKS, &rest));) {
		has_name |= !strcasecmp(word, name);
		has_host |= own_name_is_host(word, host_name);
	}
	return has_name && has_host;
}

bool lb_own_name_among(const char *name, const char *host_name, FILE *hosts)
{
	char line[LINE_BYTES];
	bool begins = true;

	if (own_name_is_host(name, host_name))
		return true;
	for (int i = 0; hosts && i < LINES_MAX && fgets(line, sizeof(line), hosts); i++) {
		bool ends = strchr(line, '\n') || feof(hosts);

		/* A piece of a longer line may have half a name, or be part of a comment. */
		if (begins && ends && own_name_is_alias(name, host_name, line))
			return true;
		begins = ends;
	}
	return false;
}

bool lb_own_name(const char *name)
{
	struct utsname host;
	FILE *hosts;
	bool own;

	if (uname(&host))
		return false;
	hosts = fopen("/etc/hosts", "re");
	own = lb_own_name_among(name, host.nodename, hosts);
	if (hosts)
		(void)fclose(hosts);
	return own;
}
