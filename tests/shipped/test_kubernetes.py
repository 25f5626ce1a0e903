# SPDX-License-Identifier: MIT
"""The manifests of deploy/k8s on a real node. Only rules and a certificate are added to them."""
import contextlib
import http.client
import json
import re
import shutil
import time

import pytest
import yaml

import node
from clients import PINNED, rules
from lbtest.net import CLIENT
from lbtest.process import PATIENCE, ROOT, wait_until

pytestmark = pytest.mark.xdist_group("kubernetes")

KUBECTL = "kubectl -n layer4-lb"
WEB = """
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {clusterIP: None, selector: {app: web}, ports: [{name: http, port: 8000}]}
"""


@pytest.fixture(scope="module")
def cluster(boot, image_root, pem):
    with boot(13) as booted:
        node.start(booted, image_root)
        node.start_dns(booted)
        path = shutil.copytree(ROOT / "deploy", booted.folder / "deploy") / "k8s/configmap.yaml"
        manifest = yaml.safe_load(path.read_text())
        config = yaml.safe_load(manifest["data"]["lb.yaml"])
        config["rules"] += rules()
        manifest["data"] = {"lb.yaml": json.dumps(config), "tls.pem": pem}
        path.write_text(json.dumps(manifest))

        booted.sh("kubectl apply -f -", WEB)
        for name in ("one", "two"):
            booted.sh(f"kubectl run {name} --image=web:1 --labels=app=web --command -- "
                      f"lb-demo-backend --name {name} --http 0.0.0.0:8000")
        booted.sh("kubectl wait --for=condition=Ready --timeout=90s pods --all")
        manual = (ROOT / "docs/containers.md").read_text()
        steps = re.search(r"\$ kubectl create namespace[^`]*", manual)[0]
        booted.sh("cd /mnt\n" + steps.replace("$ ", ""))
        yield booted


@pytest.fixture
def host(cluster):
    settle(cluster, 1)
    return cluster


def pods(host):
    return host.sh(f"{KUBECTL} get pods -o name").split()


def settle(host, count):
    """Waits until just <count> pods are left, and ready. lbctl then asks the one that serves."""
    wait_until(lambda: len(pods(host)) == count, 90, f"{count} pods are left", every=0.5)
    host.sh(f"{KUBECTL} wait --for=condition=Ready --timeout=90s pods --all")
    commands = [f"{KUBECTL} exec {pod} -- lbctl" for pod in pods(host)]
    host.lbctl, = [lbctl for lbctl in commands if " serving for " in host.sh(f"{lbctl} status")]


def update(host, kind):
    before = pods(host)
    host.sh(f"""{KUBECTL} set image {kind}/layer4-lb layer4-lb=layer4-lb:next
        {KUBECTL} rollout status --timeout=90s {kind}/layer4-lb
        {KUBECTL} wait --for=delete --timeout=90s {' '.join(before)}""")
    settle(host, len(before))


def get(host, port, path):
    def ask():
        with contextlib.closing(http.client.HTTPConnection(node.ADDRESS, port, 20)) as connection:
            connection.request("GET", path)
            response = connection.getresponse()
            response.read()
            assert response.status == 200
            return response
    return host.net.call(CLIENT, ask)


def wait_served_by(host, names):
    wait_until(lambda: {get(host, 8080, "/").headers["X-Backend"] for _ in range(10)} == names,
               60, f"the clients go to {names}", every=0.05)


def test_the_sample_follows_its_pods(host):
    wait_served_by(host, {"one", "two"})
    for label, names in (("other", {"one"}), ("web", {"one", "two"})):
        host.sh(f"kubectl label --overwrite pod/two app={label}")
        began = time.monotonic()
        wait_served_by(host, names)
        took = time.monotonic() - began
        print(f"the sample has followed after {took:.2f} s")
        # This includes the time of Kubernetes, but is far below the answers' time to live.
        assert took < 5 * PATIENCE
    host.wait(f"{KUBECTL} logs daemonset/layer4-lb | grep 'rule=web .*carrier=nat '")


def test_flows_outlive_a_rolling_update(host, event):
    with event(host, "Kubernetes: rolling update"):
        update(host, "daemonset")
    get(host, 9091, "/readyz")
    wait_served_by(host, {"one", "two"})


def test_flows_in_the_kernel_outlive_a_crash(host, event):
    with event(host, "Kubernetes: crash", keeps=PINNED, gap=True):
        host.sh("kill -KILL $(pidof layer4-lb)")
        host.wait(f"{host.lbctl} ready")


def test_flows_outlive_an_update_of_a_deployment_with_both_pods_on_one_node(host, event):
    """This test is the last one, because it removes the DaemonSet."""
    host.sh(f"{KUBECTL} delete --cascade=foreground daemonset/layer4-lb")
    assert not host.pins()
    host.sh(f"cd /mnt/deploy/k8s; {KUBECTL} apply -f deployment.yaml -f poddisruptionbudget.yaml")
    settle(host, 2)
    with event(host, "Kubernetes: update of the Deployment"):
        update(host, "deployment")
