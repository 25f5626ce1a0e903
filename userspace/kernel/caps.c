/* SPDX-License-Identifier: MIT */
/*
 * caps: decides which rights the daemon keeps for the rest of its life. It must never report
 * success while more is left than was asked for.
 */
#include "kernel/caps.h"

#include <errno.h>
#include <stdbool.h>
#include <sys/prctl.h>

#include <cap-ng.h>

#include "base/cleanup.h"

static const unsigned int kept[] = {
	CAP_BPF, CAP_NET_ADMIN, CAP_PERFMON,
	CAP_NET_BIND_SERVICE, /* a reload may bring a listener below 1024 */
};

static bool caps_is_kept(unsigned int cap)
{
	for (size_t i = 0; i < LB_ARRAY_SIZE(kept); i++)
		if (kept[i] == cap)
			return true;
	return false;
}

void lb_caps_raise(void)
{
	if (capng_get_caps_process())
		return;
	for (size_t i = 0; i < LB_ARRAY_SIZE(kept); i++)
		if (capng_have_capability(CAPNG_PERMITTED, kept[i]))
			(void)capng_update(CAPNG_ADD, CAPNG_EFFECTIVE, kept[i]);
	/* A failure is ignored here, because the probe reports missing capabilities. */
	(void)capng_apply(CAPNG_SELECT_CAPS);
}

/*
 * Chooses the capabilities to keep: those in the permitted set, whether or not they are effective.
 */
static int caps_choose(void)
{
	bool have[LB_ARRAY_SIZE(kept)];

	for (size_t i = 0; i < LB_ARRAY_SIZE(kept); i++)
		have[i] = capng_have_capability(CAPNG_PERMITTED, kept[i]);
	capng_clear(CAPNG_SELECT_ALL);
	for (size_t i = 0; i < LB_ARRAY_SIZE(kept); i++)
		if (have[i] &&
		    capng_update(CAPNG_ADD, CAPNG_EFFECTIVE | CAPNG_PERMITTED | CAPNG_BOUNDING_SET,
				 kept[i]))
			return -EINVAL;
	return 0;
}

/*
 * Checks with the kernel that nothing else is left. libcap-ng reports partial success in too many
 * ways to rely on it.
 */
static int caps_verify(bool bounding)
{
	if (capng_get_caps_process())
		return -EPERM;
	for (unsigned int cap = 0; cap <= CAP_LAST_CAP; cap++) {
		if (caps_is_kept(cap))
			continue;
		if (capng_have_capability(CAPNG_PERMITTED, cap) ||
		    capng_have_capability(CAPNG_INHERITABLE, cap) ||
		    capng_have_capability(CAPNG_AMBIENT, cap) ||
		    (bounding && capng_have_capability(CAPNG_BOUNDING_SET, cap)))
			return -EPERM;
	}
	return 0;
}

int lb_caps_drop(void)
{
	bool bounding;
	int r;

	/* From here on an exec gains nothing, whatever the bounding set says. */
	if (prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0))
		return -errno;
	if (capng_get_caps_process())
		return -EPERM;
	/* Only with CAP_SETPCAP can the bounding set be cut; without it there was little to cut. */
	bounding = capng_have_capability(CAPNG_EFFECTIVE, CAP_SETPCAP);
	r = caps_choose();
	if (r)
		return r;
	if (capng_apply(bounding ? CAPNG_SELECT_ALL : CAPNG_SELECT_CAPS | CAPNG_SELECT_AMBIENT))
		return -EPERM;
	return caps_verify(bounding);
}

void lb_caps_pass_on(bool on)
{
	if (capng_get_caps_process())
		return;
	for (size_t i = 0; i < LB_ARRAY_SIZE(kept); i++)
		if (capng_have_capability(CAPNG_PERMITTED, kept[i]))
			(void)capng_update(on ? CAPNG_ADD : CAPNG_DROP,
					   CAPNG_INHERITABLE | CAPNG_AMBIENT, kept[i]);
	/* A failure is ignored here, because the new program reports missing capabilities. */
	(void)capng_apply(CAPNG_SELECT_CAPS | CAPNG_SELECT_AMBIENT);
}

static const unsigned int file_rights[] = {CAP_DAC_OVERRIDE, CAP_DAC_READ_SEARCH};

static void caps_change_file_rights(capng_act_t act, unsigned int which)
{
	for (size_t i = 0; i < LB_ARRAY_SIZE(file_rights); i++)
		if (which & 1u << i)
			(void)capng_update(act, CAPNG_EFFECTIVE, file_rights[i]);
	(void)capng_apply(CAPNG_SELECT_CAPS);
}

unsigned int lb_caps_suspend_file_rights(void)
{
	unsigned int which = 0;

	if (capng_get_caps_process())
		return 0;
	for (size_t i = 0; i < LB_ARRAY_SIZE(file_rights); i++)
		if (capng_have_capability(CAPNG_EFFECTIVE, file_rights[i]))
			which |= 1u << i;
	if (which)
		caps_change_file_rights(CAPNG_DROP, which);
	return which;
}

void lb_caps_resume_file_rights(unsigned int suspended)
{
	if (suspended && !capng_get_caps_process())
		caps_change_file_rights(CAPNG_ADD, suspended);
}
