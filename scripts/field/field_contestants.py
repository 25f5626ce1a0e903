# SPDX-License-Identifier: MIT
"""Configures and starts the load balancers. layer4-lb always has the rights of its systemd unit."""

import ipaddress
import json
from pathlib import Path

import bench_hosts
from bench_net import BACKEND, LB, Program
from bench_tools import need
from field_net import MANY, Network
from field_plan import Service
from field_servers import HOST_NAME, PORT_WITH_HEADER, PORTS, START_SECONDS

OURS: dict[str, dict[str, object]] = {
    "auto": {},
    "early": {"graft": {"after_bytes": "32KiB"}},
    "returning": {"graft": {"after_bytes": "32KiB"}},
    "graft": {"acceleration": "graft"},
    "sockmap": {"acceleration": "sockmap"},
    "relay": {"acceleration": "relay"},
}
CONTESTANTS = (*OURS, "haproxy")

# Arguments: the package, the configuration. The package is installed in an overlay of this
# machine's root, which lives in memory and ends with the daemon. Its own unit says how it runs.
INSTALLED = r"""
mount -t tmpfs own /run
mkdir /run/upper /run/work /run/root
mount -t overlay overlay -o lowerdir=/,upperdir=/run/upper,workdir=/run/work /run/root
cd /run/root
mount -t tmpfs -o mode=755 run run
mount -t proc proc proc
mount -t sysfs sys sys
mount -t bpf -o mode=700 bpf sys/fs/bpf
mount --bind /dev dev
cp "$1" run/package.deb
chroot . dpkg --no-triggers --force-confnew --install /run/package.deb >&2
cp "$2" etc/layer4-lb/lb.yaml
unit() { sed -n "s/^$1=//p" lib/systemd/system/layer4-lb.service; }
user=$(unit User)
caps=-all,$(unit AmbientCapabilities | sed 's/CAP_/+/g' | tr 'A-Z ' 'a-z,')
mkdir run/layer4-lb
chroot . chown "$user" /run/layer4-lb /sys/fs/bpf
sysctl --quiet --pattern '^net\.' --load usr/lib/sysctl.d/*layer4-lb.conf
exec chroot . setpriv --reuid="$user" --regid="$user" --clear-groups --no-new-privs \
    --inh-caps="$caps" --ambient-caps="$caps" --bounding-set="$caps" $(unit ExecStart)
"""


def backends(net: Network, service: Service) -> list[str]:
    port = PORT_WITH_HEADER if service.rule == "proxy-out" else PORTS[service.program]
    if service.rule == "quiet":
        # There are so many that each gets less than one connection a second.
        many = ipaddress.ip_network(MANY)
        return [f"{many[n + 1]}:{port}" for n in range(1000 if service.program == "curl" else 100)]
    return [f"{'127.0.0.1' if service.rule == 'local' else net.addresses[BACKEND]}:{port}"]


def our_rule(net: Network, service: Service) -> dict[str, object]:
    rule: dict[str, object] = {"name": service.name, "listen": f"0.0.0.0:{service.port}",
                               "backends": backends(net, service)}
    if service.rule == "sni":
        rule["sni"] = [{"names": [HOST_NAME], "backends": rule.pop("backends")}]
    elif service.rule == "proxy-in":
        rule["accept_proxy_protocol"] = ["10.0.0.0/8"]
    elif service.rule == "proxy-out":
        rule["proxy_protocol"] = "v2"
    return rule


def haproxy_config(net: Network, services: list[Service]) -> str:
    lines = ["global", "nbthread 2", "maxconn 400", "log stdout format raw local0",
             "defaults", "mode tcp", "log global", "balance roundrobin", "option splice-auto",
             "timeout connect 5s", "timeout client 10m", "timeout server 10m",
             'log-format "rule=%f client=%ci:%cp state=%ts up=%U down=%B duration_ms=%Tt"']
    for service in services:
        lines += [f"listen {service.name}",
                  f"bind :{service.port}" + " accept-proxy" * (service.rule == "proxy-in")]
        if service.rule == "sni":
            lines += ["tcp-request inspect-delay 10s",
                      f"tcp-request content reject unless {{ req.ssl_sni {HOST_NAME} }}"]
        lines += [f"server s{number} {address}" + " send-proxy-v2" * (service.rule == "proxy-out")
                  for number, address in enumerate(backends(net, service))]
    return "\n".join(lines) + "\n"


def start(net: Network, contestant: str, services: list[Service], product: Path) -> Program:
    """Starts a contestant, which writes access.log. <product> is a build folder or a package."""
    config = Path(net.run_dir, "lb.conf")
    if contestant in OURS:
        config.write_text(json.dumps({**OURS[contestant], "workers": 2, "access_log": "stdout",
                                      "rules": [our_rule(net, s) for s in services]}, indent=1))
        argv = ["unshare", "--mount", "sh", "-ec"]
        if product.is_dir():
            argv += [bench_hosts.AS_SERVICE, "sh", str(product / "layer4-lb"), str(config),
                     bench_hosts.granted()]
        else:
            argv += [INSTALLED, "sh", str(product), str(config)]
    else:
        config.write_text(haproxy_config(net, services))
        argv = [need("haproxy", "haproxy"), "-db", "-f", str(config)]
    with Path(net.run_dir, "access.log").open("wb") as log:
        daemon = net.start(LB, argv, "lb", stdout=log.fileno())
    net.await_listen(daemon, [s.port for s in services], "ready" if contestant in OURS else None,
                     START_SECONDS)
    return daemon
