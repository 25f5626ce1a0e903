# SPDX-License-Identifier: MIT
"""
Makes the load balancer's namespace resemble a server in production: a firewall with rules like
those of Docker and ufw, and a daemon with the user and the rights of the systemd unit.

This module must never change the machine itself. Rules go into a namespace of the benchmark, and
mounts into a mount namespace that ends with the daemon.
"""

import os
import re
import secrets

import bench_net
import bench_peers
from bench_net import Net, Program

UNIT = os.path.join(bench_net.ROOT, "systemd", "layer4-lb.service")
USER = 65534  # nobody
KEY = secrets.token_hex(32)  # of the clusters of this run
KEY_FILE = "/run/layer4-lb/cluster.key"  # as the daemon sees it

# For iptables-restore. Docker has one container with a published port. ufw denies incoming
# connections, limits SSH, and allows the web ports and then those of the load balancer. The router
# `direct` is allowed in DOCKER-USER, the first chain that a forwarded packet meets.
RULES = """\
*raw
-A PREROUTING -d 172.17.0.2/32 ! -i docker0 -j DROP
COMMIT
*nat
-N DOCKER
-A PREROUTING -m addrtype --dst-type LOCAL -j DOCKER
-A OUTPUT ! -d 127.0.0.0/8 -m addrtype --dst-type LOCAL -j DOCKER
-A POSTROUTING -s 172.17.0.0/16 ! -o docker0 -j MASQUERADE
-A DOCKER -i docker0 -j RETURN
-A DOCKER ! -i docker0 -p tcp --dport 3000 -j DNAT --to-destination 172.17.0.2:3000
COMMIT
*filter
-P INPUT DROP
-P FORWARD DROP
-P OUTPUT ACCEPT
-N DOCKER
-N DOCKER-USER
-N DOCKER-FORWARD
-N ufw-before-logging-input
-N ufw-before-input
-N ufw-not-local
-N ufw-user-input
-N ufw-after-input
-N ufw-before-logging-output
-N ufw-before-output
-N ufw-user-output
-N ufw-after-output
-N ufw-track-output
-A INPUT -j ufw-before-logging-input
-A INPUT -j ufw-before-input
-A INPUT -j ufw-after-input
-A ufw-before-input -i lo -j ACCEPT
-A ufw-before-input -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
-A ufw-before-input -m conntrack --ctstate INVALID -j DROP
-A ufw-before-input -p icmp --icmp-type destination-unreachable -j ACCEPT
-A ufw-before-input -p icmp --icmp-type time-exceeded -j ACCEPT
-A ufw-before-input -p icmp --icmp-type parameter-problem -j ACCEPT
-A ufw-before-input -p icmp --icmp-type echo-request -j ACCEPT
-A ufw-before-input -p udp --sport 67 --dport 68 -j ACCEPT
-A ufw-before-input -j ufw-not-local
-A ufw-before-input -d 224.0.0.251/32 -p udp --dport 5353 -j ACCEPT
-A ufw-before-input -d 239.255.255.250/32 -p udp --dport 1900 -j ACCEPT
-A ufw-before-input -j ufw-user-input
-A ufw-not-local -m addrtype --dst-type LOCAL -j RETURN
-A ufw-not-local -m addrtype --dst-type MULTICAST -j RETURN
-A ufw-not-local -m addrtype --dst-type BROADCAST -j RETURN
-A ufw-not-local -j DROP
-A ufw-user-input -p tcp --dport 22 -m conntrack --ctstate NEW -m recent --set
-A ufw-user-input -p tcp --dport 22 -m conntrack --ctstate NEW \
-m recent --update --seconds 30 --hitcount 6 -j REJECT
-A ufw-user-input -p tcp --dport 22 -j ACCEPT
-A ufw-user-input -p tcp -m multiport --dports 80,443 -j ACCEPT
-A ufw-user-input -p tcp -m multiport --dports {listeners} -j ACCEPT
-A ufw-after-input -p tcp -m multiport --dports 139,445 -j DROP
-A OUTPUT -j ufw-before-logging-output
-A OUTPUT -j ufw-before-output
-A OUTPUT -j ufw-after-output
-A OUTPUT -j ufw-track-output
-A ufw-before-output -o lo -j ACCEPT
-A ufw-before-output -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
-A ufw-before-output -j ufw-user-output
-A ufw-track-output -p tcp -m conntrack --ctstate NEW -j ACCEPT
-A ufw-track-output -p udp -m conntrack --ctstate NEW -j ACCEPT
-A FORWARD -j DOCKER-USER
-A FORWARD -j DOCKER-FORWARD
-A DOCKER-USER -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
-A DOCKER-USER -d {backend}/32 -p tcp -m multiport --dports {backends} -j ACCEPT
-A DOCKER-FORWARD -o docker0 -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
-A DOCKER-FORWARD -o docker0 -j DOCKER
-A DOCKER-FORWARD -i docker0 -j ACCEPT
-A DOCKER -d 172.17.0.2/32 ! -i docker0 -p tcp --dport 3000 -j ACCEPT
-A DOCKER ! -i docker0 -j DROP
COMMIT
""".format(backend=bench_net.BACKEND_ADDR,
           listeners=",".join(str(port) for port, _ in bench_peers.SERVICES.values()),
           backends=",".join(str(port) for _, port in bench_peers.SERVICES.values()))

# Arguments: program, configuration, capabilities, a cluster's key. The daemon gets copies of the
# first two, because its user may not be able to enter the folders that they are in.
AS_SERVICE = f"""
mount -t tmpfs -o mode=755 run /run
install -d -o {USER} /run/layer4-lb
install -m 755 "$1" /run/layer4-lb/layer4-lb
install -m 644 "$2" /run/layer4-lb/lb.yaml
echo "$4" | install -m 600 -o {USER} /dev/stdin {KEY_FILE}
mount -t bpf -o mode=700 bpf /sys/fs/bpf
chown {USER} /sys/fs/bpf
exec setpriv --reuid={USER} --regid={USER} --clear-groups --no-new-privs --inh-caps="-all,$3" \
    --ambient-caps="$3" --bounding-set="-all,$3" \
    /run/layer4-lb/layer4-lb --config /run/layer4-lb/lb.yaml
"""


def raise_firewall(net: Net) -> None:
    path = os.path.join(net.run_dir, "firewall.rules")
    with open(path, "w", encoding="ascii") as rules:
        rules.write(RULES)
    net.run(bench_net.LB, [bench_peers.need("iptables-restore", "iptables"), path], 10)


def allow_udp(net: Net, port: int) -> None:
    net.run(bench_net.LB, ["iptables", "-A", "ufw-user-input", "-p", "udp", "--dport", str(port),
                           "-j", "ACCEPT"], 10)


def tracked(net: Net) -> int:
    """
    Returns the number of conntrack entries behind the firewall. Raises RuntimeError if the table is
    nearly full: the kernel then evicts entries and drops SYNs, and that would be measured.
    """
    keys = ["net.netfilter.nf_conntrack_count", "net.netfilter.nf_conntrack_max"]
    count, most = map(int, net.run(bench_net.LB, ["sysctl", "-n", *keys], 10).split())
    if count > 0.9 * most:
        raise RuntimeError(f"conntrack has {count} of {most} entries: raise {keys[1]}")
    return count


def capabilities() -> list[str]:
    """Returns the capabilities that the systemd unit grants, such as CAP_BPF."""
    with open(UNIT, encoding="utf-8") as unit:
        return " ".join(re.findall(r"^AmbientCapabilities=(.*)", unit.read(), re.M)).split()


def granted() -> str:
    """Returns the same in the words of setpriv."""
    return ",".join("+" + name.removeprefix("CAP_").lower() for name in capabilities())


def start_as_service(net: Net, peer: bench_peers.Peer) -> Program:
    """Starts a path of layer4-lb without root, and waits until it listens."""
    proc = net.start(peer.role, ["unshare", "--mount", "sh", "-ec", AS_SERVICE, "sh",
                                 peer.options.program, peer.write_config(net), granted(), KEY],
                     peer.key)
    peer.await_ready(net, proc)
    return proc


def start(net: Net, peer: bench_peers.Peer) -> Program | None:
    """Starts any path: layer4-lb as the service, and the others as they start themselves."""
    return start_as_service(net, peer) if peer.ours else peer.start(net)


def service_folder(net: Net, peer: bench_peers.Peer) -> str:
    """Returns the folder with the files of a running service, which is in its mount namespace."""
    daemon = next(proc for proc in net.started if proc.label == peer.key)
    return f"/proc/{daemon.pid}/root/run/layer4-lb"


def lbctl(net: Net, peer: bench_peers.Peer, *words: str) -> str:
    return bench_net.must([os.path.join(os.path.dirname(peer.options.program), "lbctl"),
                           "--socket", f"{service_folder(net, peer)}/admin.sock", *words])


def reload_service(net: Net, peer: bench_peers.Peer, text: str) -> None:
    with open(f"{service_folder(net, peer)}/lb.yaml", "w", encoding="ascii") as conf:
        conf.write(text)
    lbctl(net, peer, "reload")
