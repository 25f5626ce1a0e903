# SPDX-License-Identifier: MIT
"""lb-kube as a client of the API: pages, bookmarks, errors, credentials and outages."""
import json
import time

import pytest

from lbtest.certs import Authority
from lbtest.kube import endpoint, wait, wait_equal
from lbtest.kube_api import HOST, NEXT_TOKEN, TOKEN
from lbtest.kube_front import failure
from lbtest.kube_net import NODE_ADDR, PODS, POOL

ADDR = NODE_ADDR[1][4]
SLICES = "endpointslices"


def event(kind, body):
    return json.dumps({"type": kind, "object": body}).encode() + b"\n"


def once(front, verb, resource, *answers):
    """The next requests of this kind get <answers>."""
    left = list(answers)
    front.intercept = lambda r: (r.verb, r.resource) == (verb, resource) and left and left.pop(0)


@pytest.fixture
def front(kube):
    return kube.front()


@pytest.fixture
def web(kube, front):
    """A Service that a node behind the front serves."""
    service = kube.service("web")
    kube.node(front=front).start("--log-level", "debug")
    kube.wait_served("a", ADDR)
    return service


def test_lists_are_read_in_pages_and_anew_when_a_page_has_expired(kube, front):
    def small_pages(request):
        if request.verb == "list" and request.query["limit"]:
            request.query["limit"] = 2
        if "continue" in request.query and request.resource not in written:
            written[request.resource] = node.output.exists()
            return 410, failure(410, "Expired")
        return None
    node, written, front.intercept = kube.node(front=front), {}, small_pages
    for port in range(80, 87):
        kube.service(f"web{port}", [port])
    node.start()
    for port in range(80, 87):
        kube.wait_served("a", ADDR, port)
    assert written == {"services": False, SLICES: False}
    assert ["continue" in r.query for r in front.seen("list", SLICES)[:4]] == [False, True] * 2


def test_a_watch_goes_on_from_its_last_event_or_bookmark(kube, front, web):
    web.set_pods("b")
    kube.wait_served("b", ADDR)
    for bookmark in (False, True):
        watch, lists = front.watch(SLICES), len(front.seen("list", SLICES))
        assert watch.query["allowWatchBookmarks"] in ("1", "true")
        if bookmark:
            web.annotate({"example.org/note": "a newer version"})
        newest = web.read() if bookmark else kube.api.get(SLICES, "web-4")
        version = newest["metadata"]["resourceVersion"]
        watch.end(event("BOOKMARK", {"metadata": {"resourceVersion": version}}) * bookmark)
        wait(lambda watch=watch: front.watch(SLICES) is not watch, "the next watch begins")
        assert int(front.watch(SLICES).query["resourceVersion"]) >= int(version)
        assert len(front.seen("list", SLICES)) == lists
    web.set_pods("c")
    kube.wait_served("c", ADDR)


@pytest.mark.parametrize("how", ["event 410", "status 410", "no JSON"])
def test_after_a_failed_watch_a_new_list_replaces_everything(kube, front, web, how):
    watch, lists = front.watch(SLICES), len(front.seen("list", SLICES))
    watch.silent = True
    kube.api.delete(SLICES, "web-4")
    web.set_slice([endpoint("b")], name="new")
    if how == "status 410":
        once(front, "watch", SLICES, (410, failure(410, "Gone")))
    watch.end({"event 410": event("ERROR", failure(410, "Expired")), "no JSON": b"<html>\n",
               "status 410": event("BOOKMARK", {"metadata": {"resourceVersion": "1"}})}[how])
    kube.wait_served("b", ADDR)
    assert len(front.seen("list", SLICES)) > lists


@pytest.mark.parametrize("answer", [(200, {}), (200, b'{"items":['), (403, failure(403, "No"))],
                         ids=["no list", "cut off", "forbidden"])
def test_a_failed_list_removes_no_endpoint(kube, front, web, answer):
    before = kube.nodes[0].output.stat().st_mtime_ns
    watch = front.watch(SLICES)
    once(front, "list", SLICES, answer)
    watch.end(event("ERROR", failure(410, "Expired")))
    wait(lambda: front.watch(SLICES) is not watch, "the next watch begins")
    assert kube.nodes[0].output.stat().st_mtime_ns == before
    assert kube.served(web.address()) == "a"


@pytest.mark.parametrize("verb", ["list", "PATCH"])
def test_status_429_delays_the_next_request(kube, front, verb):
    once(front, verb, "services", (429, failure(429, "TooManyRequests"), {"Retry-After": 2}))
    kube.service("web")
    kube.node(front=front).start()
    kube.wait_served("a", ADDR)
    first, second, *_ = front.seen(verb, "services")
    assert second.time - first.time > 1.9


def test_a_failed_event_or_status_is_written_again(kube, front, web):
    once(front, "PATCH", "services", (500, failure(500, "InternalError")))
    kube.settle()
    once(front, "POST", "events", (500, failure(500, "InternalError")))
    web.annotate({"unknown": "1"})
    web.wait_event("InvalidAnnotation")
    assert len(kube.all_events(web)) == 1


def test_a_new_token_is_used_and_no_token_is_shown(kube, front, web):
    node = kube.nodes[0]
    front.intercept = lambda r: r.token != NEXT_TOKEN and (401, failure(401, "Unauthorized"))
    front.watch(SLICES).end()
    wait(lambda: "Unauthorized" in node.log or " 401" in node.log, "lb-kube logs the refusal")
    node.put("token", NEXT_TOKEN + "\n")
    web.set_pods("b")
    kube.wait_served("b", ADDR)
    kube.settle()
    for text in (node.log, node.output.read_text(), node.daemon.log):
        assert TOKEN not in text and NEXT_TOKEN not in text


def test_a_watch_that_hangs_is_given_up(kube, front, web):
    def work():
        return kube.writer(), front.seen("list", "services"), front.seen("PATCH", "services")
    before = work()
    front.watch(SLICES).silent = True
    web.set_pods("b")
    wait_equal(lambda: kube.nodes[0].backends("default.web.tcp80"), [f"{PODS['b'][4]}:8000"])
    kube.wait_served("b", ADDR)
    # Meanwhile the other watches have ended and gone on as usual.
    assert work() == before


@pytest.mark.parametrize("seconds", [1, pytest.param(40, marks=pytest.mark.long)])
def test_traffic_goes_on_while_the_api_is_away(kube, front, seconds):
    node = kube.node(front=front).start("--pool", POOL)
    service, gone = kube.service("web", pods="ab"), kube.service("gone")
    address = service.address()
    wait_equal(node.attracted, {address, gone.address()})
    kube.wait_served("ab", address)

    def stays_unchanged(before, end):
        while time.monotonic() < end:
            assert kube.served(address) == "ab"
            assert (node.output.read_text(), node.attracted()) == before
            time.sleep(0.2)
    before = node.output.read_text(), node.attracted()
    with front.away():
        service.set_pods("bc")
        gone.delete()
        stays_unchanged(before, time.monotonic() + seconds)
        node.process.kill()
        node.spawn("--pool", POOL)
        stays_unchanged(before, time.monotonic() + 2.5)
    kube.wait_served("bc", address)
    wait_equal(node.attracted, {address})


def test_a_new_pod_waits_until_it_knows_the_endpoints(kube, front):
    front.intercept = lambda r: r.resource == SLICES and (503, failure(503, "ServiceUnavailable"))
    node = kube.node(front=front)
    node.output.parent.rmdir()
    node.spawn()
    wait(lambda: front.seen("list", SLICES)[1:], "lb-kube tries again")
    assert node.probe() == 1 and not node.output.exists()
    front.intercept = lambda request: None
    wait_equal(node.probe, 0)
    node.daemon.start()
    kube.settle()


@pytest.mark.parametrize("wrong", ["authority", "name"])
def test_a_server_with_a_wrong_certificate_gets_no_request(kube, folder, wrong):
    authority = Authority(folder) if wrong == "authority" else kube.api.authority
    server = kube.front(authority.issue(HOST if wrong == "authority" else "other.example"))
    node = kube.node(front=server).spawn()
    wait(lambda: "certificate" in node.log, "lb-kube says what is wrong")
    assert not server.requests and node.probe() == 1
    if wrong == "authority":
        node.put("ca.crt", authority.cert.read_text())
        node.wait_ready()


def test_a_redirect_is_not_followed(kube, front):
    other = kube.front()
    once(front, "list", "services", (307, b"", {"Location": f"{other.url}/api/v1/services"}))
    kube.node(front=front).start()
    assert not other.requests
