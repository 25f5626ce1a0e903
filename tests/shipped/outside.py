# SPDX-License-Identifier: MIT
"""lb-kube.service on a host that is no node. That host also runs the API server."""
import contextlib
import json
import shutil

import node
from clients import BACKEND_PORT
from lbtest.net import BACKEND_ADDR
from lbtest.process import ROOT, wait_until

ADDRESS = "10.81.9.1"
SECRET = "-n layer4-lb secret lb-kube-outside"


def start_api(host):
    """The only controller is the one that fills in tokens."""
    node.make_credentials(host)
    node.configure(host, 1)
    node.service(host, "etcd", "--data-dir=/run/etcd")
    node.service(host, "kube-apiserver", f"""--etcd-servers=http://127.0.0.1:2379 \
        --advertise-address={node.ADDRESS} --service-cluster-ip-range={node.SERVICES} \
        --authorization-mode=RBAC --token-auth-file=/etc/kubernetes/tokens \
        --tls-cert-file={node.CERT} --tls-private-key-file={node.KEY} \
        --service-account-key-file={node.CERT} --service-account-signing-key-file={node.KEY} \
        --service-account-issuer=test""")
    host.wait("kubectl get --raw /readyz")
    node.service(host, "kube-controller-manager", f"""--kubeconfig={node.ACCESS} \
        --leader-elect=false --controllers=serviceaccount-token --secure-port=0 \
        --root-ca-file={node.CERT} --service-account-private-key-file={node.KEY}""")


def fetch_token(host):
    host.sh("kubectl apply -k /mnt/outside")
    host.wait(f"""kubectl get {SECRET} -o jsonpath='{{.data.token}}' | base64 -d >/etc/lb-kube/new
        test -s /etc/lb-kube/new; mv /etc/lb-kube/{{new,token}}""")


def rotate_token(host):
    """Returns when the API server refuses the old token."""
    host.sh(f"""cp /etc/lb-kube/token /run/old-token; kubectl delete {SECRET}
        kubectl delete -n layer4-lb serviceaccount lb-kube-outside""")
    fetch_token(host)
    host.wait("kubectl --token=$(cat /run/old-token) get services 2>&1 | grep 'be logged in'")


def set_up(host):
    """Does what the guide says."""
    shutil.copytree(ROOT / "deploy/kube/outside", host.folder / "outside")
    host.sh("install -d -m 0750 -g lb-kube /etc/lb-kube")
    fetch_token(host)
    host.sh(rf"kubectl get {SECRET} -o jsonpath='{{.data.ca\.crt}}' | base64 -d "
            ">/etc/lb-kube/ca.crt")
    host.write("/etc/default/lb-kube", f'LB_KUBE_OPTIONS="--server https://{node.ADDRESS}:6443 '
               f'--address {node.ADDRESS} --pool {ADDRESS}"\n')
    host.write("/etc/layer4-lb/lb.yaml", {"include": "/run/lb-kube/*.yaml", "rules": [
        {"name": "lb-kube", "listen": "127.0.0.1:9092", "backends": ["127.0.0.1:9091"]}]})
    host.sh("systemctl enable --now lb-kube layer4-lb")


def assert_echoes(client):
    client.sendall(b"x")
    assert client.recv(1) == b"x"


def expose(host, port):
    """Creates a Service in front of the backend, and returns a connection through it."""
    def connect():
        with contextlib.suppress(OSError):
            return host.net.connect(ADDRESS, port, 1)
        return None
    name = f"echo-{port}"
    host.sh("kubectl create -f -", json.dumps({"apiVersion": "v1", "kind": "List", "items": [
        {"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4",
         "metadata": {"name": name, "labels": {"kubernetes.io/service-name": name}},
         "ports": [{"port": BACKEND_PORT}], "endpoints": [{"addresses": [BACKEND_ADDR[4]]}]},
        {"apiVersion": "v1", "kind": "Service", "metadata": {"name": name},
         "spec": {"type": "LoadBalancer", "loadBalancerClass": "layer4-lb",
                  "loadBalancerIP": ADDRESS, "ports": [{"port": port}]}}]}))
    host.wait(f"lbctl backends | grep {name}")
    client = wait_until(connect, 30, lambda: host.sh("journalctl -u lb-kube"), every=0.1)
    client.settimeout(20)
    assert_echoes(client)
    return client


@contextlib.contextmanager
def reloading(host):
    """Reloads as often as lb-kube does in a busy cluster."""
    host.sh("systemd-run -u reloading sh -c 'while sleep 0.05; do lbctl reload; done'")
    yield
    host.sh("systemctl stop reloading")
