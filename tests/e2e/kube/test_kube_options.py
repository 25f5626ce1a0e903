# SPDX-License-Identifier: MIT
"""The command line of lb-kube, and the rights that it needs."""
from lbtest.kube_api import HOST, PORT
from lbtest.kube_net import POOL
from lbtest.kube_node import LB_KUBE, SECONDS

NO_CAPABILITIES = ("setpriv", "--bounding-set=-all", "--inh-caps=-all", "--")
WRONG = {
    "--address": ("", "node-1", "10.81.0.1:80", "0.0.0.0"),
    "--pool": ("junk", "10.81.9.0/33", "10.81.9.9-10.81.9.1", "10.81.9.1-fd81:9::1", "10.81.9.1-",
               "127.0.0.0/24"),
    "--server": (f"http://{HOST}:{PORT}", HOST),
    "--reserved-ports": ("ssh", "65536", "90-80"),
    "--table": ("0", "254", "255", "-1", "x"),
    "--cluster-port": ("0", "x"),
    "--listen-port": ("65536",),
    "--cluster-secret": ("key",),
    "--announcer": ("/run/folder",),
    "--class": ("", "a b"),
    "--namespace": ("", "a/b"),
    "--log-level": ("loud",),
    "--unknown": ("1",),
}


def ended(node, *options, **how):
    """The exit code and the log of an lb-kube that ends by itself."""
    code = node.spawn(*options, **how).process.wait(SECONDS)
    return code, node.processes.pop().stderr


def test_a_wrong_option_is_named_and_nothing_is_done(kube):
    front = kube.front()
    node = kube.node(front=front)
    for option, values in WRONG.items():
        for value in values:
            code, log = ended(node, option, value)
            assert code == 2 and option in log, (option, value, log)
    for words in (["stray"], ["--pool"]):
        assert ended(node, *words)[0] == 2
    assert not front.requests and not node.output.exists()


def test_help_and_version_need_no_other_option(kube):
    node = kube.node()
    text = node.run(LB_KUBE, "--help").stdout
    assert [option for option in WRONG if option not in text] == ["--unknown"]
    assert node.run(LB_KUBE, "--version").stdout.startswith("lb-kube ")


def test_in_a_pod_the_server_comes_from_the_environment(kube):
    node = kube.node()
    node.server = None
    code, log = ended(node)
    assert code == 2 and "--server" in log
    node.start("--pool", "", wrap=("env", f"KUBERNETES_SERVICE_HOST={HOST}",
                                   f"KUBERNETES_SERVICE_PORT={PORT}"))
    kube.settle()


def test_a_second_process_with_the_same_output_ends(kube):
    node = kube.node().start()
    code, log = ended(node)
    assert code == 3 and str(node.output) in log
    kube.settle()


def test_only_a_pool_needs_a_capability(kube):
    node = kube.node()
    code, log = ended(node, "--pool", POOL, wrap=NO_CAPABILITIES)
    assert code == 3 and "CAP_NET_ADMIN" in log
    node.start(wrap=NO_CAPABILITIES)
    kube.settle()
