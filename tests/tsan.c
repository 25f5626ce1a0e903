/* SPDX-License-Identifier: MIT */
/*
 * The only suppression of `make races`: the memory of BPF maps. The daemon of TSAN=1 is linked with
 * this file.
 *
 * BPF programs write that memory at any time, so its readers must expect changes anyway. For
 * example, a sweep looks at entries that another worker is zeroing. The programs also pass entries
 * from one thread to another, and ThreadSanitizer cannot see the order that this gives.
 */
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

void AnnotateBenignRaceSized(const char *file, int line, void *at, size_t bytes, const char *why);
__typeof__(mmap) __real_mmap, __wrap_mmap;

void *__wrap_mmap(void *at, size_t bytes, int protection, int flags, int fd, off_t offset)
{
	void *memory = __real_mmap(at, bytes, protection, flags, fd, offset);
	char path[32], kind[32] = "";

	if (memory == MAP_FAILED)
		return memory;
	snprintf(path, sizeof(path), "/proc/self/fd/%d", fd);
	if (readlink(path, kind, sizeof(kind) - 1) > 0 && !strcmp(kind, "anon_inode:bpf-map"))
		AnnotateBenignRaceSized(__FILE__, __LINE__, memory, bytes, "a BPF map");
	return memory;
}
