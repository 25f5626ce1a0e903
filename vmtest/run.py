#!/usr/bin/python3
# SPDX-License-Identifier: MIT
"""
Tests the finished build in a virtual machine, on other kernels: those that Debian 12 offers. The
guest's root file system is that of this host, read-only under an overlay in memory, so the guest
runs the same build. Its network cards lead only to each other. Prints the output of the guest
and, for each kernel, the closing line `N passed, N failed, N skipped`. Needs root. Without
/dev/kvm, qemu emulates the processor, which takes long.

    make vmtest                                             both kernels
    make vmtest VMTEST_ARGS='--kernel 6.1 -k integrity'     one kernel, other end-to-end tests
    make vmtest VMTEST_ARGS='--kernel 6.12 --command "scripts/test --bpf --built -k xdp"'
"""
import argparse
import lzma
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
BUILD = (ROOT / os.environ.get("LB_BUILD", "build")).resolve()
STORE = BUILD / "vmtest"
# kernel series -> Debian package that depends on the newest kernel of this series
KERNELS = {"6.1": "linux-image-amd64", "6.12": "linux-image-6.12-amd64"}
# Modules that init needs to mount the root file system. The kernel loads all others on demand.
EARLY = ("virtio_pci", "9pnet_virtio", "9p", "overlay")
# The tests with two hundred connections are left out. They move 8 GB over each forwarding path,
# which takes an emulated processor a quarter of an hour.
E2E = ("(integrity or test_same_host.py or qdisc or test_udp_situations.py "
       "or test_udp_situations_packets.py or wide_range) and not two_hundred and not test_xdp")
# Tests of forwarding at XDP. They run over the cards, without the variants that are marked `long`.
XDP = "test_xdp.py or test_xdp_integrity"
# Those that need bonds, VLANs or libxdp's dispatcher, which many hosts' kernels lack.
XDP_HOSTS = ("test_xdp_cards and (bond or vlan) or test_xdp_attach and (test_a_firewall_sees "
             "or test_a_later_program or test_the_hook_joins or test_two_instances)")
# The guest's cards. Each entry is a pair that a hub of qemu joins (tests/e2e/lbtest/cards.py). A
# hub has no offloads and one queue, which XDP then shares with the kernel.
CARDS = ("virtio-net-pci,rx_queue_size=1024",) * 2 + ("e1000",)
# The cards of vmtest/field, in its order. Offloads need taps, which a bridge joins in a network
# namespace that ends with qemu.
FIELD = "vmtest/field"
FIELD_CARDS = ("virtio-net-pci",) * 3 + ("e1000e",) + ("vmxnet3",) * 2
SWITCH = f"""
ip link add switch up type bridge
for number in $(seq 0 {len(FIELD_CARDS) - 1}); do
    ip tuntap add tap$number mode tap vnet_hdr
    ip link set tap$number master switch txqueuelen 10000 up
done
exec "$@"
"""
# The rows of tests/core.txt that compare the forwarding paths behind firewalls and filters.
HOSTS = " or ".join(re.findall(r"^test_same_hosts\.py::\w+(\[\w+-)",
                               (ROOT / "tests/core.txt").read_text(), re.M))
# Those with bonds, VLANs and ipvlan, which many hosts' kernels lack, and with joined segments.
DEVICES = "stacked_ or joined_"
# Tests of kTLS: TLS streams must arrive unchanged when the kernel encrypts them. They run on one
# processor, because several emulated ones wait for each other and are slower.
KTLS = ("test_ktls or (tls and not both and (what_a_client_sent or slow_reader or any_way_to_send "
        "or answer_comes)) or (tls_both and (half_closes_before or stalled_goes_on)) "
        "or (tls_cut and all_that) or (urgent and to_tls)")
# For --short: one case each of kTLS, a VLAN and a bond, which CI's own kernel may lack.
SHORT = ("encrypted_by_the_kernel_arrives_unchanged[3000000-1.3]", "[stacked_vlan-auto]",
         "[stacked_bond-auto]")
# --short leaves out these tests of the daemon's own tables. Each of their cases loads the programs
# anew, which takes an emulated processor a second.
RELOADING = ("bpf/graft_descriptors", "bpf/graft_foreign", "bpf/graft_home", "bpf/graft_inherit",
             "bpf/graft_table", "bpf/xdp_hops")
SHORT_FILES = "test_ktls.py test_same_hosts.py"  # an emulated pytest needs minutes to read all
# On arm64: one stream in both directions on each forwarding path.
ARM64 = "every_size_arrives_whole and both-1048576"
# Time limit until the guest runs its first command. Under KVM it is 20 s, emulated it is 200 s.
BOOT_SECONDS = 20
# Time limit of each command.
SECONDS = {"kvm": 1800, "tcg": 10800}
# LB_PATIENCE, the factor for time limits of tests. An emulated processor is ten to twenty times as
# slow as a real one.
PATIENCE = {"kvm": 2, "tcg": 8}
FIRST_WORD = "vmtest: + "  # the guest prints this before each command


# --- the kernel -----------------------------------------------------------------------------------


def output_of(*command: str, cwd: Path | None = None) -> str:
    done = subprocess.run(command, cwd=cwd, capture_output=True, text=True, check=False)
    if done.returncode:
        sys.exit(f"vmtest: {' '.join(command)}: {done.stderr.strip() or done.returncode}")
    return done.stdout


def package_of(name: str) -> str:
    """Returns the package of the newest kernel that apt knows for the metapackage <name>."""
    depends = re.search(r"Depends: (linux-image-\S+)", output_of("apt-cache", "depends", name))
    if not depends:
        sys.exit(f"vmtest: apt knows no {name}: apt-get update")
    return depends.group(1)


def unpack(package: str) -> Path:
    """
    Downloads and unpacks a package, without installing it. Returns the folder. A folder with this
    name is always complete.
    """
    folder = STORE / package
    if folder.exists():
        return folder
    work = Path(tempfile.mkdtemp(prefix="unpack", dir=STORE))
    try:
        print(f"vmtest: fetching {package}", flush=True)
        output_of("apt-get", "download", "-qq", package, cwd=work)
        archive, = work.glob("*.deb")
        output_of("dpkg-deb", "-x", str(archive), str(work / "root"))
        (work / "root").rename(folder)
    finally:
        shutil.rmtree(work)
    return folder


class Kernel:
    """The one kernel in the folder <root>, and the folder <system> with the programs for it."""

    def __init__(self, root: Path, system: Path) -> None:
        self.root, self.system = root, system
        self.modules, = (self.root / "lib/modules").iterdir()
        self.release = self.modules.name
        self.image = self.root / "boot" / f"vmlinuz-{self.release}"
        if not (self.modules / "modules.dep").exists():
            output_of("depmod", "-b", str(root), self.release)

    def early_modules(self) -> list[Path]:
        """
        Returns the files of the modules in EARLY and of those they depend on, in loading order.
        """
        shown = [line for module in EARLY for line in output_of(
            "modprobe", "-d", str(self.root), "-S", self.release, "--show-depends",
            module).splitlines()]
        # `builtin NAME` is a part of the kernel that has no file.
        paths = [line.split()[1] for line in shown if line.startswith("insmod ")]
        return list(dict.fromkeys(Path(p) for p in paths))


def pack_initramfs(kernel: Kernel, target: Path) -> None:
    """Writes an initramfs (a cpio archive) with busybox, init and the early modules to <target>."""
    with tempfile.TemporaryDirectory(dir=STORE) as name:
        work = Path(name)
        for folder in ("bin", "dev", "proc", "modules"):
            (work / folder).mkdir()
        shutil.copy(kernel.system / "bin/busybox", work / "bin/busybox")
        shutil.copy(ROOT / "vmtest/init", work / "init")
        for number, path in enumerate(kernel.early_modules()):
            code = path.read_bytes()
            if path.suffix == ".xz":
                code = lzma.decompress(code)
            (work / "modules" / f"{number:02}-{path.name.split('.')[0]}.ko").write_bytes(code)
        names = "\0".join(str(p.relative_to(work)) for p in sorted(work.rglob("*")))
        with open(target, "wb") as archive:
            subprocess.run(["cpio", "--quiet", "-0", "-o", "-H", "newc"], cwd=work, check=True,
                           input=names.encode(), stdout=archive)


# --- the machine ----------------------------------------------------------------------------------


def card_options() -> Iterator[str]:
    for hub, model in enumerate(CARDS):
        for end in range(2):
            name = f"card{hub}{end}"
            yield from ("-netdev", f"hubport,id={name},hubid={hub}", "-device",
                        f"{model},netdev={name},mac=02:00:00:00:{hub:02x}:{end:02x},romfile=")


def field_card_options() -> Iterator[str]:
    for n, model in enumerate(FIELD_CARDS):
        yield from ("-netdev", f"tap,id=tap{n},ifname=tap{n},script=no,downscript=no", "-device",
                    f"{model},netdev=tap{n},mac=02:00:00:01:{n:02x}:{n:02x},romfile=")


class Machine:
    """
    One boot of the virtual machine. It ends by itself, at a time limit of lines(), or with this
    process.
    """

    # Each machine has two serial lines: the kernel's console, and the one that this program reads.
    QEMU = {"kvm": "qemu-system-x86_64 -accel kvm -cpu host -serial stdio",
            "tcg": "qemu-system-x86_64 -accel tcg,thread=multi -cpu Westmere -serial stdio",
            "arm64": "qemu-system-aarch64 -accel tcg,thread=multi -machine virt -cpu cortex-a72 "
                     "-chardev stdio,id=line -device pci-serial,chardev=line"}

    def __init__(self, kernel: Kernel, accelerator: str, work: Path,
                 options: argparse.Namespace) -> None:
        script = work / "commands"
        environment = f"LB_BUILD={BUILD} LB_PATIENCE={PATIENCE[accelerator]}"
        script.write_text("".join(f"{environment} {c}\n" for c in options.command))
        pack_initramfs(kernel, work / "initramfs")
        console, line = ("ttyAMA0", "ttyS0") if options.arm64 else ("ttyS0", "ttyS1")
        qemu, *machine = self.QEMU["arm64" if options.arm64 else accelerator].split()
        arguments = {"VMTEST_TREE": ROOT, "VMTEST_MODULES": kernel.modules,
                     "VMTEST_COMMANDS": script, "VMTEST_SYSTEM": kernel.system, "VMTEST_LINE": line}
        # These protections are slow under emulation. `mitigations=off` would change the verifier.
        append = " ".join([f"console={console} quiet panic=-1 oops=panic init_on_alloc=0 pti=off",
                           "spectre_v2=off mds=off",
                           *(f"{key}={value}" for key, value in arguments.items())])
        self.console = work / "console"
        switch = []
        if any(FIELD in command for command in options.command):
            switch = ["unshare", "--net", "sh", "-ec", SWITCH, "sh"]
            machine += field_card_options()
        self.child = subprocess.Popen(
            [*switch, qemu, "-serial", f"file:{self.console}", *machine, "-smp", str(options.cpus),
             "-m", "4G", "-nodefaults", "-no-user-config", "-display", "none", "-no-reboot",
             "-kernel", kernel.image, "-initrd", work / "initramfs", "-append", append,
             "-virtfs", "local,path=/,mount_tag=host,security_model=none,readonly=on,"
             "multidevs=remap", *([] if options.arm64 else card_options())],
            stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
            errors="replace", preexec_fn=die_with_parent)

    def lines(self, boot_seconds: int, seconds: int) -> Iterator[str]:
        """
        Yields the lines that the guest prints, until it ends. An alarm kills a guest that needs
        more than <boot_seconds> until its first command, or more than <seconds> for one command.
        """
        signal.signal(signal.SIGALRM, lambda *_: self.child.kill())
        signal.alarm(boot_seconds)
        assert self.child.stdout
        for line in self.child.stdout:
            if line.startswith(FIRST_WORD):
                signal.alarm(seconds)
            if "is not connected to host network" not in line:  # qemu says so of each hub
                yield line.rstrip()
        signal.alarm(0)

    def last_words(self) -> str:
        return self.console.read_text(errors="replace")[-3000:] if self.console.exists() else ""

    def end(self) -> None:
        signal.alarm(0)
        if self.child.poll() is None:
            self.child.kill()
        self.child.wait()


def die_with_parent() -> None:
    import ctypes
    ctypes.CDLL(None).prctl(1, signal.SIGKILL, 0, 0, 0)  # PR_SET_PDEATHSIG


def run_once(kernel: Kernel, accelerator: str, options: argparse.Namespace,
             boot_seconds: int) -> list[str]:
    """Boots the guest once and prints its lines as they come. Returns all of them."""
    with tempfile.TemporaryDirectory(prefix="boot", dir=STORE) as work:
        machine = Machine(kernel, accelerator, Path(work), options)
        said = []
        try:
            for line in machine.lines(boot_seconds, SECONDS[accelerator]):
                said.append(line)
                print(line, flush=True)
        finally:
            machine.end()
        if "vmtest: end" not in said and (started(said) or accelerator != "kvm"):
            print(f"vmtest: {kernel.release}: the guest did not end well; its console:\n"
                  f"{machine.last_words()}", flush=True)
    return said


def started(said: list[str]) -> bool:
    return any(line.startswith(FIRST_WORD) for line in said)


# --- results --------------------------------------------------------------------------------------


def count(said: list[str], commands: list[str]) -> list[int]:
    """
    Returns [passed, failed, skipped]. A command without a closing line counts as a failure, and so
    does a guest that did not reach its end.
    """
    total = [0, 0, 0]
    for line in said:
        closing = re.fullmatch(r"(\d+) passed, (\d+) failed, (\d+) skipped", line)
        if closing:
            total = [a + int(b) for a, b in zip(total, closing.groups())]
    ends = [int(line.split()[-1]) for line in said if re.fullmatch(r"vmtest: exit \d+", line)]
    closings = sum(bool(re.fullmatch(r"\d+ passed, .* skipped", line)) for line in said)
    lost = len(commands) - min(len(ends), closings)
    if lost or ("vmtest: end" not in said) or (any(ends) and not total[1]):
        total[1] += max(1, lost)
    return total


def kernels(options: argparse.Namespace) -> Iterator[Kernel]:
    if options.arm64:
        yield Kernel(options.arm64, options.arm64)
        return
    for name in options.kernel:
        yield Kernel(unpack(package_of(KERNELS[name])), Path("/"))


def test_kernel(kernel: Kernel, options: argparse.Namespace) -> list[int]:
    for accelerator in ["kvm", "tcg"] if os.access("/dev/kvm", os.W_OK) else ["tcg"]:
        if accelerator not in options.accelerators:
            continue
        began = time.monotonic()
        said = run_once(kernel, accelerator, options,
                        BOOT_SECONDS if accelerator == "kvm" else 10 * BOOT_SECONDS)
        if accelerator == "kvm" and not started(said):
            print("vmtest: /dev/kvm does not boot this kernel; emulating", flush=True)
            options.accelerators = ["tcg"]
            continue
        total = count(said, options.command)
        print(f"\nvmtest: Linux {kernel.release}, {accelerator}, "
              f"{time.monotonic() - began:.0f} s\n"
              "{} passed, {} failed, {} skipped".format(*total), flush=True)
        return total
    return [0, 1, 0]


def commands_for(options: argparse.Namespace) -> list[str]:
    def e2e(default: str) -> str:
        return f"scripts/test --e2e --built -k '{options.k or default}'"
    programs = "vmtest/deliver-at-once scripts/test --unit --bpf --built"
    files = "-o 'python_files=test_xdp*.py'"
    xdp = [f"LB_DRIVER=virtio_net {e2e(XDP)} -- -vv -m 'not long' {files}",
           *([] if options.k else [f"{e2e(XDP_HOSTS)} -- -vv {files}"])]
    if options.short:
        listed = int(os.environ.get("LB_LISTED_SKIPS") == "1")
        # A case that is skipped, or no longer found, fails.
        all_pass = f'1; END {{ exit $0 != "{len(SHORT)} passed, 0 failed, 0 skipped" }}'
        return [f"LB_LISTED_SKIPS={listed} LB_HISTORIES=400 LB_CASES=1000 vmtest/deliver-at-once "
                f"scripts/test --bpf --built -k 'not ({' or '.join(RELOADING)})'",
                f"scripts/test --e2e --built -k '{' or '.join(SHORT)}' -- "
                f"-o 'python_files={SHORT_FILES}' | awk '{all_pass}'"]
    if options.ktls:
        return [e2e(KTLS)]
    if options.xdp:
        return xdp
    if options.field:
        return [FIELD]
    if options.arm64:
        return [programs, e2e(ARM64)]
    return [programs, e2e(f"({E2E}) or (test_same_hosts and ({HOSTS} or {DEVICES}))"),
            *([] if options.k else [*xdp, FIELD])]


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__.strip(),
                                     formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--kernel", choices=KERNELS, action="append",
                        help="kernel to test; default: all of them")
    parser.add_argument("-k", metavar="EXPR", help=f"end-to-end tests to run, as in pytest [{E2E}]")
    parser.add_argument("--short", action="store_true",
                        help="run most BPF tests and one case each of kTLS, VLANs and bonds, on "
                        "the oldest kernel with one processor")
    parser.add_argument("--ktls", action="store_true",
                        help="run only the end-to-end tests of kTLS, on one processor")
    parser.add_argument("--xdp", action="store_true",
                        help="run only the end-to-end tests of XDP, over virtio cards")
    parser.add_argument("--field", action="store_true",
                        help="run only transfers of `make field`, over virtio, e1000e and vmxnet3")
    parser.add_argument("--command", action="append",
                        help="run this instead of the suites; it must print the closing line")
    parser.add_argument("--cpus", type=int, help="number of processors of the guest [all]")
    parser.add_argument("--emulate", action="store_true",
                        help="emulate the processor without trying /dev/kvm")
    parser.add_argument("--arm64", type=Path, metavar="DIR",
                        help="boot the arm64 system in DIR; `make vmtest-arm64` makes it")
    options = parser.parse_args()
    options.accelerators = ["tcg"] if options.emulate or options.arm64 else ["kvm", "tcg"]
    options.cpus = options.cpus or (1 if options.ktls or options.short else os.cpu_count())
    options.kernel = options.kernel or list(KERNELS)[:1 if options.short else None]
    options.command = options.command or commands_for(options)
    return options


def main() -> None:
    options = parse_options()
    if os.geteuid():
        sys.exit("vmtest: needs root: the guest reads this root file system")
    # On SIGTERM, exit through the clean-up code: it ends the guest and removes its folder.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    STORE.mkdir(parents=True, exist_ok=True)
    totals = [test_kernel(kernel, options) for kernel in kernels(options)]
    sys.exit(any(total[1] for total in totals))


if __name__ == "__main__":
    main()
