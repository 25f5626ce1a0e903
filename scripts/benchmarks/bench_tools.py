# SPDX-License-Identifier: MIT
"""Finds the programs that the benchmarks run, and helps their command lines."""

import argparse
import glob
import os
import resource
import shutil
import signal
import subprocess
import sys
from collections.abc import Callable, Iterable
from typing import NoReturn

from bench_net import ROOT, Net, Program

BUILD = os.path.join(ROOT, os.environ.get("LB_BUILD", "build"))
FAILURES = (RuntimeError, OSError, subprocess.SubprocessError)


class Unavailable(Exception):
    """Something cannot be measured on this machine. The text is the reason."""


def need(program: str, package: str) -> str:
    path = shutil.which(program) or shutil.which(program, path="/usr/sbin:/sbin")
    if not path:
        raise Unavailable(f"{program} is not installed (Debian package {package})")
    return path


def built(name: str) -> str:
    """Returns the path of a program of this project."""
    path = os.path.join(BUILD, name)
    if not os.access(path, os.X_OK):
        raise Unavailable(f"{path} is not built")
    return path


def one_of(known: Iterable[str]) -> Callable[[str], list[str]]:
    def names_in(text: str) -> list[str]:
        names = [name for name in text.split(",") if name]
        for name in names:
            if name not in known:
                raise argparse.ArgumentTypeError(f"{name!r} is none of: {', '.join(known)}")
        return names
    return names_in


def run_main(main: Callable[[], int]) -> NoReturn:
    """Runs a benchmark. Errors and signals end it through its `with` blocks, which clean up."""
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda got, _frame: sys.exit(128 + got))
    hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    try:
        sys.exit(main())
    except (Unavailable, *FAILURES) as error:
        sys.exit(f"bench: {error}")


def start_nginx(net: Net, role: str, label: str, text: str) -> Program:
    """
    Starts nginx with a prefix of its own, so that it shares no pid file or relative path with
    another nginx.
    """
    prefix = os.path.join(os.path.abspath(net.run_dir), label)
    os.makedirs(prefix, exist_ok=True)
    path = os.path.join(prefix, "nginx.conf")
    with open(path, "w", encoding="ascii") as conf:
        conf.write(text)
    argv = [need("nginx", "nginx"), "-p", prefix, "-e", "stderr", "-c", path]
    return net.start(role, argv, label)


def trixie_haproxy(root: str) -> list[str]:
    """Returns the command for HAProxy 3.0 of Debian 13, and installs it in <root> if necessary."""
    if not os.path.exists(os.path.join(root, ".complete")):
        bootstrap_trixie(root)
    loader = glob.glob(f"{glob.escape(root)}/usr/lib/*-linux-gnu*/ld-linux*.so.*")[0]
    return [loader, "--library-path", os.path.dirname(loader), f"{root}/usr/sbin/haproxy"]


def bootstrap_trixie(root: str) -> None:
    debootstrap = need("debootstrap", "debootstrap")
    mirror = debian_mirror()
    if os.path.exists(root):
        raise Unavailable(f"{root} exists and is no finished root folder: remove it to try again")
    print(f"Installing Debian 13 with HAProxy 3.0 in {root} (once, about 250 MB)", flush=True)
    os.makedirs(os.path.dirname(root), exist_ok=True)
    part = f"{root}.part-{os.getpid()}"
    # debootstrap runs in a mount namespace of its own, so its mounts end with it. Removing the
    # folder later can then remove nothing outside of it.
    done = subprocess.run(["unshare", "--mount", debootstrap, "--variant=minbase",
                           "--include=haproxy", "trixie", part, mirror],
                          env={**os.environ, **apt_proxy()}, check=False,
                          capture_output=True, text=True)
    if done.returncode:
        said = (done.stdout + done.stderr).strip().splitlines()
        shutil.rmtree(part, ignore_errors=True)
        raise Unavailable("debootstrap of trixie failed: " + " / ".join(said[-2:]))
    with open(os.path.join(part, ".complete"), "w", encoding="ascii"):
        pass
    os.rename(part, root)


def debian_mirror() -> str:
    """Returns the URL of the Debian archive that apt uses on this machine."""
    done = subprocess.run(["apt-get", "indextargets", "--format", "$(REPO_URI)",
                           "Created-By: Packages", "Origin: Debian", "Label: Debian"],
                          capture_output=True, text=True, check=False)
    found = done.stdout.split()
    if not found:
        raise Unavailable("apt knows no Debian mirror on this machine (apt-get update?)")
    return found[0]


def apt_proxy() -> dict[str, str]:
    """
    Returns apt's proxy as an environment variable for debootstrap, which does not read apt's
    configuration.
    """
    done = subprocess.run(["apt-config", "shell", "proxy", "Acquire::http::Proxy"],
                          capture_output=True, text=True, check=False)
    value = done.stdout.strip().partition("=")[2].strip("'")
    return {"http_proxy": value} if value and value != "DIRECT" else {}
