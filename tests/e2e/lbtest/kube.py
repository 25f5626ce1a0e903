# SPDX-License-Identifier: MIT
"""
What a test of lb-kube works with: nodes, Services and clients.

    with contextlib.closing(Cluster(folder)) as cluster, \\
            contextlib.closing(Kube(cluster, folder)) as kube:
        kube.node().start("--pool", POOL)
        web = kube.service("web", pods="ab")
        kube.wait_served("ab", web.address())
"""
import contextlib
import itertools
import signal

from . import kube_pods
from .kube_api import OWN_NAMESPACE, Api, path_of
from .kube_front import Front
from .kube_net import PODS, KubeNet, family_of
from .kube_node import SECONDS, Node
from .process import wait_until

CLASS = "layer4-lb"
BOTH = ("TCP/80", "UDP/80")


def wait(condition, what):
    return wait_until(condition, SECONDS, what, every=0.05)


def wait_equal(function, expected):
    wait(lambda: function() == expected, lambda: f"{function()} becomes {expected}")


def ports_of(*ports):
    """The `ports` of a Service, from numbers and texts like "UDP/53". The name is then udp53."""
    pairs = [("TCP", port) if isinstance(port, int) else port.split("/") for port in ports]
    return [{"name": f"{protocol.lower()}{number}", "protocol": protocol, "port": int(number)}
            for protocol, number in pairs]


def endpoint(pod, family=4, node="node-1", **conditions):
    """An entry of an EndpointSlice for one of PODS."""
    return {"addresses": [PODS[pod][family]], "conditions": conditions, "nodeName": node,
            "targetRef": {"kind": "Pod", "name": f"pod-{pod}"}}


def _prefixed(annotations):
    return {key if "/" in key else f"layer4-lb/{key}": value for key, value in annotations.items()}


class Service:
    """Creates a Service of our class with <pods> as endpoints. <spec> has further fields."""

    def __init__(self, api, name, ports=(80,), pods="a", families=(4,), namespace="default",
                 annotations=None, **spec):
        self.api, self.name, self.namespace = api, name, namespace
        self.ports, self.families, self.slices = ports_of(*ports), families, set()
        if pods:
            self.set_pods(pods)
        self.uid = api.create("services", {
            "metadata": {"name": name, "annotations": _prefixed(annotations or {})},
            "spec": {"type": "LoadBalancer", "loadBalancerClass": CLASS, "ports": self.ports,
                     "allocateLoadBalancerNodePorts": False,
                     "ipFamilies": [f"IPv{family}" for family in families],
                     "ipFamilyPolicy": "RequireDualStack" if families[1:] else "SingleStack",
                     **spec}}, namespace)["metadata"]["uid"]

    def set_slice(self, endpoints, family=4, name=None, ports=None):
        """Creates or replaces an EndpointSlice. By default all ports lead to port 8000."""
        name = name or f"{self.name}-{family}"
        body = {"metadata": {"name": name, "labels": {"kubernetes.io/service-name": self.name}},
                "addressType": f"IPv{family}" if family in (4, 6) else family,
                "endpoints": endpoints,
                "ports": ports or [{**port, "port": 8000} for port in self.ports]}
        if name in self.slices:
            self.api.patch("endpointslices", name, body, self.namespace)
        else:
            self.api.create("endpointslices", body, self.namespace)
        self.slices.add(name)

    def set_pods(self, pods, **how):
        for family in self.families:
            self.set_slice([endpoint(pod, family, **how) for pod in pods], family)

    def change(self, **spec):
        self.api.patch("services", self.name, {"spec": spec}, self.namespace)

    def annotate(self, annotations):
        """The value None removes an annotation."""
        self.api.patch("services", self.name, {"metadata": {"annotations": _prefixed(annotations)}},
                       self.namespace)

    def delete(self):
        self.api.delete("services", self.name, self.namespace)

    def read(self):
        return self.api.get("services", self.name, self.namespace)

    def ingress(self):
        return self.read()["status"]["loadBalancer"].get("ingress", [])

    def addresses(self):
        return {entry["ip"] for entry in self.ingress()}

    def address(self, family=4):
        """Waits for an address in the status."""
        return min(wait(lambda: [a for a in self.addresses() if family_of(a) == family],
                        f"{self.name} has an address of IPv{family}"))

    def granted(self):
        """The ports that the status lists without an error, as in {"TCP/80"}."""
        return {f"{port['protocol']}/{port['port']}" for entry in self.ingress()
                for port in entry.get("ports", []) if "error" not in port}

    def events(self):
        """
        [(reason, message)] of lb-kube, selected as `kubectl describe` does. A busy API server adds
        its own ClusterIPNotAllocated, if its cache gets a Service before its address.
        """
        selector = ",".join(f"involvedObject.{key}={value}" for key, value in (
            ("kind", "Service"), ("name", self.name), ("namespace", self.namespace),
            ("uid", self.uid)))
        path = f"{path_of('events', None, self.namespace)}?fieldSelector={selector}"
        return [(e["reason"], e["message"]) for e in self.api.call("GET", path)["items"]
                if e["source"].get("component") == "lb-kube"]

    def wait_event(self, reason, *words):
        """Waits for an Event whose message has all <words>."""
        wait(lambda: any(reason == why and all(word in message for word in words)
                         for why, message in self.events()),
             lambda: f"{self.name} has an Event {reason} with {words}: {self.events()}")


class Cluster:
    """The network, the API server and the pods, which tests share."""

    def __init__(self, folder):
        with contextlib.ExitStack() as stack:
            self.net = stack.enter_context(contextlib.closing(KubeNet()))
            self.api = stack.enter_context(contextlib.closing(Api(self.net, folder)))
            self.pods = stack.enter_context(contextlib.closing(kube_pods.Pods(self.net)))
            self.close = stack.pop_all().close


class Kube:
    """One test's use of a Cluster."""

    def __init__(self, cluster, folder):
        self.net, self.api, self.pods, self.folder = cluster.net, cluster.api, cluster.pods, folder
        self.nodes, self.stack = [], contextlib.ExitStack()
        self.close, self.spare_ports = self.stack.close, itertools.count(7000)
        for undo in (self.api.clear, self.pods.sick.clear, self.pods.checks.clear):
            self.stack.callback(undo)

    def keep(self, thing):
        """Closes <thing> after the test."""
        return self.stack.enter_context(contextlib.closing(thing))

    def front(self, pair=None):
        return self.keep(Front(self.api, pair))

    def node(self, number=1, front=None, **config):
        self.nodes.append(self.keep(Node(self.api, self.folder, number, config)))
        self.nodes[-1].server = (front or self.api).url
        return self.nodes[-1]

    def service(self, *args, **keys):
        return Service(self.api, *args, **keys)

    def route_through(self, node):
        self.stack.callback(self.net.route_through, 1)
        self.net.route_through(node)

    def leases(self):
        return {lease["metadata"]["name"]: lease["spec"]
                for lease in self.api.list("leases", OWN_NAMESPACE)}

    def writer(self):
        return self.leases().get(CLASS, {}).get("holderIdentity")

    def connect(self, *where, **how):
        return self.keep(kube_pods.connect(self.net, *where, **how))

    def ask(self, *where, **how):
        """The Answer to a new client, or None if it is refused."""
        with contextlib.suppress(ConnectionError), \
                kube_pods.connect(self.net, *where, **how) as sock:
            return kube_pods.ask(sock)
        return None

    def served(self, *where, clients=8, **how):
        """The pods that answer new clients, as in "ab". A refusal adds "-", and silence is "?"."""
        try:
            answers = [self.ask(*where, **how) for _ in range(clients)]
        except OSError:
            return "?"
        return "".join(sorted({answer.pod if answer else "-" for answer in answers}))

    def admits(self, *where, **how):
        """Whether a client is served. Access lists leave the others without any answer."""
        return self.served(*where, clients=1, seconds=0.2, **how) not in ("-", "?")

    def wait_served(self, pods, *where, **how):
        wait_equal(lambda: self.served(*where, seconds=0.5, **how), pods)

    def settle(self, *services):
        """
        Waits until <services> have a status, and then until a new Service works. Watches keep the
        order of changes, so all earlier ones are in force by then.
        """
        for service in services:
            wait(service.ingress, f"{service.name} has a status")
        port = next(self.spare_ports)
        self.wait_served("d", self.service(f"last-{port}", [port], "d").address(), port, clients=1)

    def all_events(self, *services):
        """
        The Events of <services>, for a test that expects none. lb-kube reports for each Service in
        turn, so theirs come before the second one of a new Service.
        """
        port = next(self.spare_ports)
        last = self.service(f"last-{port}", [port], None, annotations={"one": "", "two": ""})
        wait(lambda: last.events()[1:], f"{last.name} has two Events")
        return [event for service in services for event in service.events()]

    def finish(self):
        """Each lb-kube must end well, unless the test has killed it."""
        for node in self.nodes:
            if node.processes and node.process.popen.returncode != -signal.SIGKILL:
                node.stop()
