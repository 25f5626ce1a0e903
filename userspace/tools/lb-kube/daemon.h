/* SPDX-License-Identifier: MIT */
/* Asks the daemon of this host through its admin socket, and waits for the reply. */
#ifndef LB_TOOLS_KUBE_DAEMON_H
#define LB_TOOLS_KUBE_DAEMON_H

#include <sys/types.h>

#include "tools/lb-kube/options.h"

enum lb_kube_reply {
	LB_KUBE_REPLY_YES,
	LB_KUBE_REPLY_NO,
	LB_KUBE_REPLY_LATER,  /* it is busy, ends, or has been replaced */
	LB_KUBE_REPLY_ABSENT, /* it cannot be reached */
};

/* <rule> may be NULL. Unless the reply is yes, *why gets the reason; free it with free(3). */
enum lb_kube_reply lb_kube_daemon_ask(const struct lb_kube_options *o, const char *command,
				      const char *rule, char **why);
/* Returns why a daemon would not start with its files, in the form of a refusal; NULL: it would. */
char *lb_kube_daemon_foresee(const struct lb_kube_options *o);
/* Sets *uid to the daemon's user, if its files tell that. */
void lb_kube_daemon_find_user(const struct lb_kube_options *o, uid_t *uid);

#endif
