/* SPDX-License-Identifier: MIT */
/*
 * clock.so, for LD_PRELOAD: puts CLOCK_MONOTONIC forward by as many hours as the first byte of file
 * $LB_CLOCK_FILE says. The second byte puts the time of day that OpenSSL reads forward, in minutes.
 * Timers of the kernel go on as they are.
 */
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

#define HOUR_S 3600

static const volatile uint8_t *hours, *minutes;

__attribute__((constructor)) static void open_clock(void)
{
	const char *path = getenv("LB_CLOCK_FILE");
	int fd = path ? open(path, O_RDONLY | O_CLOEXEC) : -1;
	void *found = mmap(NULL, 2, PROT_READ, MAP_SHARED, fd, 0);

	if (found == MAP_FAILED)
		abort();
	close(fd);
	hours = found;
	minutes = hours + 1;
}

int clock_gettime(clockid_t id, struct timespec *tp)
{
	int r = (int)syscall(SYS_clock_gettime, id, tp);

	if (!r && id == CLOCK_MONOTONIC && hours)
		tp->tv_sec += *hours * HOUR_S;
	return r;
}

int gettimeofday(struct timeval *tv, void *tz)
{
	int r = (int)syscall(SYS_gettimeofday, tv, tz);

	if (!r && minutes)
		tv->tv_sec += *minutes * 60;
	return r;
}

time_t time(time_t *timer)
{
	struct timeval now = {0};

	gettimeofday(&now, NULL);
	if (timer)
		*timer = now.tv_sec;
	return now.tv_sec;
}
