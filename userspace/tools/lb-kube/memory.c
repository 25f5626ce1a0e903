/* SPDX-License-Identifier: MIT */
/* See memory.h. */
#include "tools/lb-kube/memory.h"

#include <stdarg.h>

#include "base/log.h"
#include "tools/common/tool.h"

void *lb_kube_must(void *p)
{
	if (p)
		return p;
	lb_err("out of memory");
	exit(LB_TOOL_SYSTEM);
}

void *lb_kube_malloc(size_t size)
{
	return lb_kube_must(malloc(size));
}

char *lb_kube_format(const char *fmt, ...)
{
	va_list args;
	char *text;

	va_start(args, fmt);
	if (vasprintf(&text, fmt, args) < 0)
		text = NULL;
	va_end(args);
	return lb_kube_must(text);
}
