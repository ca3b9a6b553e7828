"""The web UI fails over between nodes, but never leaves a reverse proxy for them."""

import pytest

from telegraft.impl.ui.web.tests.engine import Engine

PEERS = {1: "http://127.0.0.1:8101", 2: "https://Node_2:443", 3: "http://[::1]:8103"}
LOG_IN = """(origin, peers) => {
  const nodes = new cluster.Cluster(origin);
  nodes.updateMembers({ node_id: 1, peers });
  const login = nodes.request("POST", "/v1/sessions", { body: { password: "secret" } });
  login.then(({ token }) => (globalThis.token = token));
}"""


def requests_of_login(origin):
    """Log in, with success at the fourth attempt, and return the requests."""
    statuses, requests = [502, 503, 504, 201], []

    def answer(request):
        requests.append(request)
        return {"status": statuses.pop(0), "content": {"token": "t"}}

    page = Engine("cluster.js", answer=answer)
    page.call(LOG_IN, origin, PEERS)
    page.run(5000)
    assert page.call("() => globalThis.token") == "t"
    return requests


@pytest.mark.parametrize("origin", ["https://chat.example.org", "http://127.0.0.1:8080", "https://127.0.0.1:8101"])
def test_a_page_from_a_proxy_retries_only_there(origin):
    requests = requests_of_login(origin)
    assert {request["url"] for request in requests} == {f"{origin}/v1/sessions"}
    assert len({request["headers"]["Idempotency-Key"] for request in requests}) == 1


@pytest.mark.parametrize("origin", [PEERS[1], "http://localhost:8101", "https://node_2"])
def test_a_page_from_a_node_fails_over(origin):
    assert f"{PEERS[3]}/v1/sessions" in {request["url"] for request in requests_of_login(origin)}


def test_requests_that_fail_together_all_move_to_the_next_node():
    urls = []

    def answer(request):
        urls.append(request["url"])
        return {"isCut": True} if request["url"] == "http://a/new" else {"status": 200, "content": {}}

    page = Engine("cluster.js", answer=answer)
    page.call("""() => {
      const nodes = new cluster.Cluster("http://a");
      nodes.urls.push("http://b", "http://c");
      nodes.urls.forEach(() => nodes.request("GET", "/new"));
    }""")
    page.run(1000)
    assert urls == 3 * ["http://a/new"] + 3 * ["http://b/new"]


def test_the_requests_of_a_session_end_with_it():
    tokens = []

    def answer(request):
        tokens.append(request["headers"].get("Authorization"))
        return {"isCut": True}

    page = Engine("cluster.js", answer=answer)
    request = "nodes.request('GET', '/v1/users/me', { timeout_ms: Infinity }).catch(() => {})"
    page.call(f"() => {{ globalThis.nodes = new cluster.Cluster('http://a'); nodes.token = 'old'; {request}; }}")
    page.run(1000)
    assert set(tokens) == {"Bearer old"}
    tokens.clear()
    page.call(f"() => {{ nodes.endSession(); nodes.token = 'new'; {request}; }}")
    page.run(10_000)
    assert set(tokens) == {"Bearer new"}


@pytest.mark.parametrize(
    ("response", "attempts"),
    [({"pieces": [*" " * 20, "7"], "ends": True, "delay_ms": 5000}, 2), ({"content": 7, "delay_ms": 8000}, 3)],
    ids=["keeps arriving", "long round trip"],
)
def test_requests_on_a_slow_link_succeed_and_learn_its_delay_once(response, attempts):
    def answer(request):
        requests.append(request)
        return {"status": 200, **response}

    requests = []
    page = Engine("cluster.js", answer=answer)
    page.call("""() => {
      const nodes = new cluster.Cluster("http://a");
      nodes.request("GET", "/1").then(() => nodes.request("GET", "/2")).then((value) => (globalThis.value = value));
    }""")
    page.run(300_000)
    assert (page.call("() => globalThis.value"), len(requests)) == (7, attempts)


@pytest.mark.parametrize(
    ("late_rounds", "timeout_ms"), [(1, 6000), (2, 12_000)], ids=["a node stalls", "the link becomes slow"]
)
def test_late_responses_on_a_fast_link_raise_the_timeout_only_if_they_go_on(late_rounds, timeout_ms):
    delay_ms = 0
    page = Engine("cluster.js", answer=lambda _: {"status": 200, "content": 7, "delay_ms": delay_ms})
    page.call("() => { globalThis.nodes = new cluster.Cluster('http://a'); nodes.request('GET', '/'); }")
    page.run(1000)

    delay_ms = 8000
    for _ in range(late_rounds):
        page.call(
            "() => { Promise.all([1, 2].map(() => nodes.request('GET', '/'))).then((all) => (nodes.all = all)); }"
        )
        page.run(30_000)
    assert page.call("() => [nodes.all, nodes.timeoutFor(6000)]") == [[7, 7], timeout_ms]
