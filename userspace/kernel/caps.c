/* SPDX-License-Identifier: MIT */
/*
 * caps: decides which rights the daemon keeps for the rest of its life. It must never report
 * success while more is left than was asked for.
 */
#include "kernel/caps.h"

#include <errno.h>
#include <stdbool.h>
#include <stdint.h>
#include <sys/prctl.h>

#include <cap-ng.h>

#include "base/cleanup.h"

#define BIT(cap) (1ull << (cap))
#define FOR_BPF  (BIT(CAP_BPF) | BIT(CAP_PERFMON))
/* A reload may bring a listener below 1024. */
#define USUAL (FOR_BPF | BIT(CAP_NET_ADMIN) | BIT(CAP_NET_BIND_SERVICE))

/* Chooses the capabilities to keep from the permitted set, whether or not they are effective. */
static uint64_t caps_choose(void)
{
	uint64_t have = 0;

	for (unsigned int cap = 0; cap <= CAP_LAST_CAP; cap++)
		if (capng_have_capability(CAPNG_PERMITTED, cap))
			have |= BIT(cap);
	/* Tables grow and programs are loaded after the start too. All need CAP_NET_ADMIN. */
	if ((have & FOR_BPF) != FOR_BPF && have & BIT(CAP_NET_ADMIN))
		return have & (USUAL | BIT(CAP_SYS_ADMIN));
	return have & USUAL;
}

static int caps_update(capng_act_t act, capng_type_t sets, uint64_t caps)
{
	for (unsigned int cap = 0; cap <= CAP_LAST_CAP; cap++)
		if (caps & BIT(cap) && capng_update(act, sets, cap))
			return -EINVAL;
	return 0;
}

void lb_caps_raise(void)
{
	if (capng_get_caps_process())
		return;
	/* A failure is ignored here, because the probe reports missing capabilities. */
	(void)caps_update(CAPNG_ADD, CAPNG_EFFECTIVE, caps_choose());
	(void)!capng_apply(CAPNG_SELECT_CAPS);
}

/*
 * Checks with the kernel that nothing else is left. libcap-ng reports partial success in too many
 * ways to rely on it.
 */
static int caps_verify(uint64_t kept, bool bounding)
{
	if (capng_get_caps_process())
		return -EPERM;
	for (unsigned int cap = 0; cap <= CAP_LAST_CAP; cap++) {
		if (kept & BIT(cap))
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
	uint64_t kept;
	bool bounding;
	int r;

	/* From here on an exec gains nothing, whatever the bounding set says. */
	if (prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0))
		return -errno;
	if (capng_get_caps_process())
		return -EPERM;
	/* Only with CAP_SETPCAP can the bounding set be cut; without it there was little to cut. */
	bounding = capng_have_capability(CAPNG_EFFECTIVE, CAP_SETPCAP);
	kept = caps_choose();
	capng_clear(CAPNG_SELECT_ALL);
	r = caps_update(CAPNG_ADD, CAPNG_EFFECTIVE | CAPNG_PERMITTED | CAPNG_BOUNDING_SET, kept);
	if (r)
		return r;
	if (capng_apply(bounding ? CAPNG_SELECT_ALL : CAPNG_SELECT_CAPS | CAPNG_SELECT_AMBIENT))
		return -EPERM;
	return caps_verify(kept, bounding);
}

void lb_caps_drop_all(void)
{
	capng_clear(CAPNG_SELECT_CAPS);
	(void)capng_apply(CAPNG_SELECT_CAPS);
}

void lb_caps_pass_on(bool on)
{
	if (capng_get_caps_process())
		return;
	(void)caps_update(on ? CAPNG_ADD : CAPNG_DROP, CAPNG_INHERITABLE | CAPNG_AMBIENT,
			  caps_choose());
	/* A failure is ignored here, because the new program reports missing capabilities. */
	(void)!capng_apply(CAPNG_SELECT_CAPS | CAPNG_SELECT_AMBIENT);
}

static const unsigned int file_rights[] = {CAP_DAC_OVERRIDE, CAP_DAC_READ_SEARCH};

static void caps_change_file_rights(capng_act_t act, unsigned int which)
{
	for (size_t i = 0; i < LB_ARRAY_SIZE(file_rights); i++)
		if (which & 1u << i)
			(void)capng_update(act, CAPNG_EFFECTIVE, file_rights[i]);
	(void)!capng_apply(CAPNG_SELECT_CAPS);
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
