# SPDX-License-Identifier: MIT
"""
Makes the load balancer's namespace resemble a server in production: a firewall with rules like
those of Docker and ufw, and a daemon with the user and the rights of the systemd unit.

This module must never change the machine itself. Rules go into a namespace of the benchmark, and
mounts into a mount namespace that ends with the daemon.
"""

import os
import re

import bench_net
import bench_tools
from bench_net import Net

UNIT = os.path.join(bench_net.ROOT, "systemd", "layer4-lb.service")
USER = 65534  # nobody

# For iptables-restore. Docker has one container with a published port. ufw denies incoming
# connections, limits SSH, and allows the web ports and then the {ports} of the load balancer.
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
-A ufw-user-input -p tcp --dport {ports} -j ACCEPT
-A ufw-user-input -p udp --dport {ports} -j ACCEPT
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
-A DOCKER-FORWARD -o docker0 -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
-A DOCKER-FORWARD -o docker0 -j DOCKER
-A DOCKER-FORWARD -i docker0 -j ACCEPT
-A DOCKER -d 172.17.0.2/32 ! -i docker0 -p tcp --dport 3000 -j ACCEPT
-A DOCKER ! -i docker0 -j DROP
COMMIT
"""

# Arguments: program, configuration, capabilities. The daemon gets copies of the first two,
# because its user may not be able to enter the folders that they are in.
AS_SERVICE = f"""
mount -t tmpfs -o mode=755 run /run
install -d -o {USER} /run/layer4-lb
install -m 755 "$1" /run/layer4-lb/layer4-lb
install -m 644 "$2" /run/layer4-lb/lb.yaml
mount -t bpf -o mode=700 bpf /sys/fs/bpf
chown {USER} /sys/fs/bpf
exec setpriv --reuid={USER} --regid={USER} --clear-groups --no-new-privs --inh-caps="-all,$3" \
    --ambient-caps="$3" --bounding-set="-all,$3" \
    /run/layer4-lb/layer4-lb --config /run/layer4-lb/lb.yaml
"""


def raise_firewall(net: Net, rules: str) -> None:
    path = os.path.join(net.run_dir, "firewall.rules")
    with open(path, "w", encoding="ascii") as file:
        file.write(rules)
    net.run(bench_net.LB, [bench_tools.need("iptables-restore", "iptables"), path], 10)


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
