# SPDX-License-Identifier: MIT
"""
A real Kubernetes API server with etcd, RBAC and both address families. There is no kubelet and no
controller, so tests write EndpointSlices and Nodes themselves.
"""
import contextlib
import http.client
import json
import os
import shutil
import ssl

import pytest

from .certs import Authority
from .extras import extra
from .net import BACKEND, BACKEND_ADDR
from .process import PATIENCE, wait_until

HOST, PORT = BACKEND_ADDR[4], 6443
OWN_NAMESPACE = "layer4-lb"
NAMESPACES = ("default", "other", "n" * 63)
# These have the rights of the manifests. The last one has those of 56a4a95e, without Nodes.
TOKEN, NEXT_TOKEN, OUTSIDE_TOKEN = "first-secret", "next-secret", "outside-secret"
RELEASED_TOKEN = "released-secret"
_TOKENS = (f"admin,admin,0,system:masters\n{TOKEN},inside,1,lb-kube\n"
           f"{NEXT_TOKEN},inside,1,lb-kube\n{OUTSIDE_TOKEN},outside,2,lb-kube\n"
           f"{RELEASED_TOKEN},released,3,lb-kube\n")
_GROUPS = {"endpointslices": "discovery.k8s.io", "leases": "coordination.k8s.io",
           **dict.fromkeys(("clusterroles", "clusterrolebindings", "rolebindings"),
                           "rbac.authorization.k8s.io")}


def path_of(resource, name=None, namespace="default"):
    """Without a namespace, the path of a resource of the whole cluster."""
    root = f"/apis/{_GROUPS[resource]}/v1" if resource in _GROUPS else "/api/v1"
    return "/".join(filter(None, (root, namespace and f"namespaces/{namespace}", resource, name)))


class Api:
    """The server runs in the namespace of the backends. Its methods act as the administrator."""

    def __init__(self, net, folder):
        program = extra("kubernetes") / "bin/kube-apiserver"
        if not shutil.which("etcd"):
            pytest.skip("etcd is not installed")
        self.net, self.url = net, f"https://{HOST}:{PORT}"
        self.authority = Authority(folder)
        self.pair = self.authority.issue(HOST)
        self.tls = ssl.create_default_context(cafile=self.authority.cert)
        self.connection = http.client.HTTPSConnection(HOST, PORT, timeout=60 * PATIENCE,
                                                      context=self.tls)
        self.connection.auto_open = False  # it would connect outside the namespace
        (folder / "tokens.csv").write_text(_TOKENS)
        env = {"PATH": os.environ["PATH"], "GOGC": "300", "GOMAXPROCS": "1"}
        self.processes = [net.start(BACKEND, "etcd", [
            "etcd", f"--data-dir={folder}/etcd", "--unsafe-no-fsync"], folder, env)]
        self.processes.append(net.start(BACKEND, "apiserver", [
            program, "--etcd-servers=http://127.0.0.1:2379", f"--bind-address={HOST}",
            f"--advertise-address={HOST}", "--authorization-mode=RBAC",
            f"--tls-cert-file={self.pair.cert}", f"--tls-private-key-file={self.pair.key}",
            f"--token-auth-file={folder}/tokens.csv", "--endpoint-reconciler-type=none",
            "--service-cluster-ip-range=10.96.0.0/16,fd81:96::/112",
            "--enable-priority-and-fairness=false", "--service-account-issuer=test",
            f"--service-account-key-file={self.pair.cert}",
            f"--service-account-signing-key-file={self.pair.key}"], folder, env))
        try:
            wait_until(self._ready, 180, "the API server is ready", every=0.3)
            self._prepare()
        except BaseException:
            self.close()
            raise

    def _ready(self):
        for process in self.processes:
            assert process.alive(), process.stderr[-3000:]
        with contextlib.suppress(OSError, http.client.HTTPException):
            return all(self.ask("GET", path)[0] == 200
                       for path in ("/readyz", path_of("services", "kubernetes")))
        return False

    def _prepare(self):
        for name in (OWN_NAMESPACE, *NAMESPACES[1:]):
            self.create("namespaces", {"metadata": {"name": name}}, None)
        group = {"kind": "Group", "name": "lb-kube"}
        self._grant("services", group, None, {
            "services": "list watch", "endpointslices": "list watch", "services/status": "patch",
            "events": "create"})
        self._grant("leases", group, OWN_NAMESPACE, {"leases": "list watch create update delete"})
        self._grant("secrets", group, OWN_NAMESPACE, {"secrets": "get patch"})
        for user in ("inside", "outside"):
            self._grant(user, {"kind": "User", "name": user}, None, {"nodes": "list watch"})

    def _grant(self, name, subject, namespace, rights):
        self.create("clusterroles", {"metadata": {"name": name}, "rules": [
            {"apiGroups": [_GROUPS.get(resource, "")], "resources": [resource],
             "verbs": verbs.split()} for resource, verbs in rights.items()]}, None)
        self.create("rolebindings" if namespace else "clusterrolebindings", {
            "metadata": {"name": name}, "subjects": [subject],
            "roleRef": {"kind": "ClusterRole", "name": name}}, namespace)

    def ask(self, method, path, body=None):
        """Returns the status and the bytes of the answer."""
        kind = "merge-patch+json" if method == "PATCH" else "json"
        try:
            if not self.connection.sock:
                self.net.call(BACKEND, self.connection.connect)
            self.connection.request(method, path, body and json.dumps(body), {
                "Authorization": "Bearer admin", "Content-Type": f"application/{kind}"})
            answer = self.connection.getresponse()
            return answer.status, answer.read()
        except BaseException:
            self.connection.close()
            raise

    def call(self, method, path, body=None):
        """Makes a request that must succeed."""
        status, text = self.ask(method, path, body)
        assert status < 300, f"{method} {path}: {text.decode()}"
        return json.loads(text)

    def create(self, resource, body, namespace="default"):
        return self.call("POST", path_of(resource, None, namespace), body)

    def get(self, resource, name, namespace="default"):
        return self.call("GET", path_of(resource, name, namespace))

    def list(self, resource, namespace=None):
        return self.get(resource, None, namespace)["items"]

    def patch(self, resource, name, change, namespace="default"):
        return self.call("PATCH", path_of(resource, name, namespace), change)

    def delete(self, resource, name, namespace="default"):
        return self.call("DELETE", path_of(resource, name, namespace))

    def clear(self):
        """Deletes all that tests and lb-kube create."""
        for resource in ("services", "endpointslices", "events"):
            for namespace in NAMESPACES:
                self.call("DELETE", path_of(resource, None, namespace) +
                          "?fieldSelector=metadata.name!=kubernetes")
        self.delete("leases", None, OWN_NAMESPACE)
        self.delete("nodes", None, None)

    def close(self):
        self.connection.close()
        for process in reversed(self.processes):
            process.kill()
