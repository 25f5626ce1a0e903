# SPDX-License-Identifier: MIT
"""docker-compose.yml and the recipes of docs/containers.md, under Docker 20.10 and 26."""
import re
import resource

import pytest
import yaml

from clients import IN_KERNEL, PINNED, RULES, Flow, close, hold, paths, rules
from lbtest.net import CLIENT, LB
from lbtest.process import ROOT, run

pytestmark = pytest.mark.xdist_group("docker")

MANUAL = (ROOT / "docs/containers.md").read_text()
ENGINES = {12: "Docker 20.10", 13: "Docker 26"}
COMPOSE = "env -C /srv/lb docker-compose"
CONTAINER = "$(docker ps -lq)"


@pytest.fixture(scope="module", params=ENGINES)
def engine(request, boot, image_root):
    with boot(request.param) as booted:
        booted.build_image(image_root)
        booted.lbctl = f"docker exec {CONTAINER} lbctl"
        yield booted


@pytest.fixture
def host(engine, pem):
    # Docker 20.10 keeps conntrack's entries when it publishes a port. A client with the port of an
    # earlier test's client would then come through docker-proxy, from another address.
    engine.net.flush_conntrack(LB)
    engine.write("/srv/lb/lb.yaml", {"rules": rules()})
    engine.write("/srv/lb/tls.pem", pem)
    yield engine
    engine.sh("docker ps -aq | xargs -r docker rm -f; rm -rf /sys/fs/bpf/layer4-lb*")
    engine.sh("docker volume ls -q | xargs -r docker volume rm")


def old_engine_keys():
    return yaml.safe_load(re.search(r"\*\*Docker 20\.10.*?```text\n(.*?)```", MANUAL, re.S)[1])


def compose_up(host):
    compose = yaml.safe_load((ROOT / "docker-compose.yml").read_text())
    service = compose["services"]["layer4-lb"]
    if host.release == 12:
        service.update(old_engine_keys())
    # The engine cannot give more than the tests have.
    service["ulimits"]["nofile"] = min(service["ulimits"]["nofile"],
                                       resource.getrlimit(resource.RLIMIT_NOFILE)[1])
    host.write("/srv/lb/docker-compose.yml", compose)
    start(host, f"{COMPOSE} up -d")


def start(host, command):
    host.sh(command)
    host.wait(f"{host.lbctl} ready", 30)


def docker_run(host, capabilities=None):
    """The manual's command, or the same with other options for capabilities."""
    command = re.search(r"^# docker run ((?:.*\\\n)*.*)", MANUAL, re.M)[1]
    if capabilities is None and host.release == 12:
        capabilities = " --cap-add ".join(["--cap-drop ALL", *old_engine_keys()["cap_add"]])
    if capabilities is not None:
        command = capabilities + " " + re.sub(r"--cap-\w+ \w+", "", command)
    return f"cd /srv/lb; docker run -d {command}"


def inspect(host, field):
    return host.sh(f"docker inspect -f '{{{{.{field}}}}}' {CONTAINER}")


def test_the_next_container_adopts_the_flows_in_the_kernel(host, event):
    compose_up(host)
    first = inspect(host, "Id")
    with event(host, f"{ENGINES[host.release]}: new container", keeps=PINNED, gap=True):
        start(host, f"{COMPOSE} up -d --force-recreate")
    assert inspect(host, "Id") != first
    with event(host, f"{ENGINES[host.release]}: crash", keeps=PINNED, gap=True):
        start(host, f"kill -KILL {inspect(host, 'State.Pid')}")
    assert inspect(host, "RestartCount") == "1"
    host.wait("docker ps | grep -F '(healthy)'")


@pytest.mark.parametrize("recipe", ["compose", "manual"])
def test_the_next_container_keeps_the_changes_made_with_lbctl(host, recipe):
    for command in "ban 192.0.2.1", "bans | grep 192.0.2.1":
        if recipe == "compose":
            compose_up(host)
        else:
            start(host, docker_run(host))
        host.sh(f"{host.lbctl} {command}")
        host.sh(f"docker rm -f {CONTAINER}")


def test_a_file_that_an_editor_has_replaced_reaches_the_container(host, event):
    compose_up(host)
    with event(host, f"{ENGINES[host.release]}: reload", keeps=RULES):
        host.write("/srv/lb/new", {"rules": [
            *rules(), {**rules()[0], "name": "added", "listen": "0.0.0.0:800"}]})
        host.sh(f"mv /srv/lb/new /srv/lb/lb.yaml; {COMPOSE} kill -s HUP")
        host.wait(f"{host.lbctl} status | grep ^added")


def test_flows_in_the_kernel_outlive_down_until_they_are_unloaded(host):
    compose_up(host)
    flows = hold(host, IN_KERNEL)
    host.sh(f"{COMPOSE} stop")
    assert inspect(host, "State.ExitCode") == "0"
    host.sh(f"{COMPOSE} down")
    for flow in flows:
        flow.ask()
    host.sh(f"{COMPOSE} run --rm layer4-lb --unload")
    assert not host.pins()
    with pytest.raises(ConnectionResetError):
        flows[0].ask()
    close(flows)


def test_sigterm_drains_the_compose_service_and_ends_it_for_good(host):
    compose_up(host)
    flows = hold(host)
    host.sh(f"{COMPOSE} kill -s TERM")
    host.wait(f"docker logs {CONTAINER} 2>&1 | grep 'stopped after'")
    host.wait('[ -z "$(docker ps -q)" ]', 20)
    assert inspect(host, "RestartCount") == "0"
    assert not host.pins()
    close(flows)


@pytest.mark.parametrize("recipe", ["manual", "published", "privileged", "root"])
def test_a_recipe_takes_every_path_and_sigterm_leaves_nothing(host, recipe):
    ports = " ".join(f"-p {rule.port}:{rule.port}/{rule.protocol}" for rule in RULES.values())
    start(host, {"manual": docker_run(host),
                 "published": docker_run(host).replace("--network host", ports),
                 "privileged": docker_run(host, "--privileged"),
                 "root": docker_run(host).replace("--read-only", "--read-only -u 0:0")}[recipe])
    close(hold(host))
    assert host.pins()
    permitted = host.sh(f"grep CapPrm /proc/{inspect(host, 'State.Pid')}/status").split()[1]
    assert "chown" not in run("capsh", f"--decode={permitted}").stdout
    host.sh(f"docker kill -s TERM {CONTAINER}")
    assert host.sh(f"docker wait {CONTAINER}") == "0"
    assert not host.pins()


def test_without_capabilities_flows_take_relay(host):
    start(host, docker_run(host, "--cap-drop ALL --cap-add NET_BIND_SERVICE"))
    flows = [host.net.call(CLIENT, Flow, name) for name in RULES]
    assert list(paths(host).values()) == ["relay"] * len(RULES)
    close(flows)


def test_the_bill_of_materials_lists_the_files_of_the_image(image_root):
    root = image_root.with_suffix("")
    run(ROOT / "scripts/packaging/image-sbom", "--check",
        root / "usr/share/doc/layer4-lb/sbom.spdx.json", root)
