/* SPDX-License-Identifier: MIT */
/* Reads the two formats that have blocks in braces, and follows their includes. */
#ifndef LB_IMPORT_BRACES_H
#define LB_IMPORT_BRACES_H

#include "tools/lb-import/source.h"

enum lb_braces_dialect {
	LB_BRACES_NGINX,      /* a semicolon ends a statement */
	LB_BRACES_KEEPALIVED, /* the line's end does, and '!' begins a comment too */
};

/* Adds the statements of <source> to <root>. */
void lb_braces_read(struct lb_stmt *root, const struct lb_source *source,
		    enum lb_braces_dialect dialect);

#endif
