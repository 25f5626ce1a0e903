# SPDX-License-Identifier: MIT
"""The state of the host: pins, memory, file descriptors."""
import contextlib
import ctypes
import os
import re
import shutil
import subprocess
import time
import timeit
from pathlib import Path

from .process import run

BPFFS = Path("/sys/fs/bpf")


def mount_bpffs():
    """Mounts a BPF file system, which pins need. It stays mounted, which does no harm."""
    if not os.path.ismount(BPFFS):
        run("mount", "-t", "bpf", "bpf", BPFFS, check=False)
    return os.path.ismount(BPFFS)


def remove_instance(name):
    """Removes the pins and the lock file that a killed daemon has left."""
    for path in (BPFFS / f"layer4-lb-{name}", Path(f"/run/layer4-lb-{name}")):
        if path.is_symlink():
            path.unlink()
        else:
            shutil.rmtree(path, ignore_errors=True)


def remove_stale_instances(prefix):
    """Removes what instances <prefix><pid>n.. have left whose test run has ended."""
    for path in (*BPFFS.glob(f"layer4-lb-{prefix}*"), *Path("/run").glob(f"layer4-lb-{prefix}*")):
        run_of = re.fullmatch(rf"layer4-lb-({prefix}(\d+)n\d+)", path.name)
        if run_of and not Path(f"/proc/{run_of.group(2)}").exists():
            remove_instance(run_of.group(1))


def has_landlock():
    """Whether landlock_create_ruleset(2), 444 on every architecture, tells a version."""
    return ctypes.CDLL(None).syscall(444, None, 0, 1) > 0


TCP_MEM = Path("/proc/sys/net/ipv4/tcp_mem")


@contextlib.contextmanager
def tcp_memory(*pages):
    """
    Sets net.ipv4.tcp_mem while the context lasts. The setting is the whole host's, so a guard
    process restores it: at the end, and also when this process is killed, because then the pipe
    that the guard reads from closes.
    """
    # In a session of its own, the guard survives a signal to our process group.
    guard = subprocess.Popen(
        ["sh", "-c", 'was=$(cat "$0"); echo ready; read -r _; echo "$was" > "$0"', TCP_MEM],
        stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True)
    try:
        assert guard.stdout.readline() == b"ready\n"
        TCP_MEM.write_text(" ".join(map(str, pages)))
        yield
    finally:
        guard.stdin.close()
        guard.wait(20)
        guard.stdout.close()


def process_fds(pid):
    """{"pipe": n, "other": n}: the daemon may pool pipes, but no other descriptors."""
    count = {"pipe": 0, "other": 0}
    for fd in Path(f"/proc/{pid}/fd").iterdir():
        try:
            count["pipe" if os.readlink(fd).startswith("pipe:") else "other"] += 1
        except FileNotFoundError:
            pass
    return count


def process_rss(pid):
    """The resident memory of a process, in bytes."""
    status = Path(f"/proc/{pid}/status").read_text()
    return int(re.search(r"VmRSS:\s+(\d+) kB", status).group(1)) * 1024


def slowness():
    """A factor for limits on CPU time: above 1 where a fixed sum takes more than 0.1 s."""
    return max(1, timeit.timeit("sum(range(10 ** 7))", number=1, timer=time.thread_time) / 0.1)


def process_cpu(pid):
    """Seconds of CPU that a process has used, user and system."""
    fields = Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def memory():
    """
    Bytes that the kernel uses: in total, in unreclaimable slabs, in TCP buffers. Pages of processes
    and files do not count, so a compiler may run meanwhile.
    """
    page = os.sysconf("SC_PAGE_SIZE")
    info = {name: int(size) * 1024 for name, size in
            re.findall(r"^(\w+):\s+(\d+) kB", Path("/proc/meminfo").read_text(), re.M)}
    # MemFree lacks the free pages that each CPU keeps for itself.
    kept = re.findall(r"^ +count: +(\d+)", Path("/proc/zoneinfo").read_text(), re.M)
    other = sum(info[name] for name in ("MemFree", "Active", "Inactive", "SReclaimable"))
    tcp = re.search(r"^TCP:.* mem (\d+)", Path("/proc/net/sockstat").read_text(), re.M)
    return {"used": info["MemTotal"] - other - sum(map(int, kept)) * page,
            "slab": info["SUnreclaim"], "tcp": int(tcp.group(1)) * page}


def lasting_memory():
    """
    The least of memory() during a second. With free page reporting, a virtual machine takes up to
    128 MiB from its free lists while its host discards them (mm/page_reporting.c). That takes tens
    of milliseconds, every two seconds.
    """
    readings = []
    for _ in range(20):
        readings.append(memory())
        time.sleep(0.05)
    return {kind: min(reading[kind] for reading in readings) for kind in readings[0]}
