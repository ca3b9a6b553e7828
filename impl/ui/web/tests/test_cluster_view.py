"""The cluster view shows each node's state and logs the changes between polls."""

import pytest

from telegraft.impl.ui.web.tests.engine import Engine

OPEN = "() => { globalThis.shown = new cluster_view.ClusterView(new cluster.Cluster('http://n1')); }"
ROWS = "() => shown.rows.children.map((row) => row.children.slice(0, 2).map((cell) => cell.textContent))"
NOTES = "() => shown.events.children.map((line) => line.lastChild.textContent)"


class Cluster:
    """Three fake nodes, each with its own view of the configuration."""

    def __init__(self):
        self.asked = []
        self.faults = None  # as the harness tells them; None: there is no run
        self.faults_asked = 0
        self.health = None  # the leader's view; None: there is no leader
        self.silent = None  # the id of a node that takes requests and does not answer
        self.statuses = {node_id: self.status(node_id) for node_id in (1, 2, 3)}
        self.statuses[1]["role"] = "leader"

    @staticmethod
    def status(node_id, members=(1, 2, 3), configuration=0):
        return {
            "node_id": node_id,
            "membership": "voter",
            "role": "follower",
            "term": 1,
            "applied_index": 5,
            "configuration_index": configuration,
            "peers": {str(member): f"http://n{member}" for member in members},
        }

    def answer(self, request):
        if request["url"] == "/page/faults.json":
            self.faults_asked += 1
            return {"status": 200, "content": self.faults}
        if request["url"].endswith("/v1/cluster/health"):
            return {"status": 200 if self.health else 503, "content": self.health or {}}
        node_id = int(request["url"].removeprefix("http://n").partition("/")[0])
        self.asked.append(node_id)
        if node_id == self.silent:
            return {}
        status = self.statuses.get(node_id)
        return {"status": 200, "content": status} if status else {"isCut": True}


@pytest.fixture
def cluster():
    return Cluster()


@pytest.fixture
def page(cluster):
    page = Engine("cluster.js", "cluster_view.js", answer=cluster.answer)
    page.call(OPEN)
    page.run(2500)
    assert page.call(ROWS) == [["1", "leader"], ["2", "follower"], ["3", "follower"]]
    return page


def test_a_reelection_between_two_polls_is_logged(cluster, page):
    cluster.statuses[1]["term"] = 3
    page.run(2000)
    assert page.call(NOTES) == ["Node 1 is the leader in term 3.", "Node 1 is the leader in term 1."]


def test_a_removed_node_is_dropped_though_one_that_lags_still_names_it(cluster, page):
    cluster.statuses[1] |= {"configuration_index": 9, "peers": {"1": "http://n1", "2": "http://n2"}}
    del cluster.statuses[3]
    page.run(2000)
    cluster.asked.clear()
    page.run(3000)
    assert page.call(ROWS) == [["1", "leader"], ["2", "follower"]]
    assert page.call(NOTES).count("Node 3 was removed.") == 1
    assert set(cluster.asked) == {1, 2}


def test_a_node_that_is_added_is_shown_as_a_learner_until_it_has_a_vote(cluster, page):
    for node_id in (1, 4):
        cluster.statuses[node_id] = cluster.status(node_id, (1, 2, 3, 4), 9)
    cluster.statuses[4]["membership"] = "learner"
    page.run(3000)
    assert page.call(ROWS)[-1] == ["4", "learner"]
    cluster.statuses[4]["membership"] = "voter"
    page.run(2000)
    assert page.call(ROWS)[-1] == ["4", "follower"]


def test_a_cluster_behind_one_address_is_polled_only_there(cluster):
    for status in cluster.statuses.values():
        status["peers"] = dict.fromkeys("123", "http://n1")
    page = Engine("cluster.js", "cluster_view.js", answer=cluster.answer)
    page.call(OPEN)
    for node_id in (2, 3, 1):
        page.run(1000)
        cluster.statuses[1]["node_id"] = node_id
    assert page.call("() => shown.cluster.urls") == ["http://n1"]


def test_faults_are_shown_while_active_and_logged_in_order_with_elections(cluster):
    begun = {"id": 4, "what": "kill -9 of <b>node 1</b>", "began_ms": 3100, "ended_ms": None}
    cluster.faults = [{"id": 3, "what": "SIGSTOP of node 2", "began_ms": -9000, "ended_ms": -7000}]
    page = Engine("cluster.js", "cluster_view.js", answer=cluster.answer)
    page.call(OPEN)
    under_way = "() => [shown.faults.hidden, ...shown.activeFaults.children.map((line) => line.textContent)]"
    page.run(2500)
    assert page.call(under_way) == [False, "None"]
    cluster.faults.append(begun)
    cluster.statuses[2] |= {"role": "leader", "term": 2}
    page.run(1000)
    assert page.call(under_way) == [False, "kill -9 of <b>node 1</b>, since 1970-01-01T00:00:03.100Z"]
    cluster.faults[1] = begun | {"ended_ms": 3900}
    page.run(2000)
    assert page.call(under_way) == [False, "None"]
    assert page.call(NOTES) == [
        "Healed: kill -9 of <b>node 1</b>.",
        "Fault: kill -9 of <b>node 1</b>.",
        "Node 2 is the leader in term 2.",
        "Node 1 is the leader in term 1.",
        "Healed: SIGSTOP of node 2.",
        "Fault: SIGSTOP of node 2.",
    ]
    cluster.faults = None  # the run is over, and the nodes go on
    page.run(1000)
    assert page.call(under_way)[0]


def test_the_time_of_a_write_is_that_of_the_latest_leader(cluster, page):
    shown = "() => !shown.writes.hidden && shown.writes.textContent"
    assert not page.call(shown)
    cluster.statuses[1]["write_ms"] = 900.4  # it does not know yet that it was replaced
    cluster.statuses[2] |= {"role": "leader", "term": 2, "write_ms": 4.2}
    page.run(1000)
    assert page.call(shown) == "Write latency: 4.2 ms"
    cluster.statuses[2]["write_ms"] = 123.4
    page.run(1000)
    assert page.call(shown) == "Write latency: 123 ms"


def test_a_silent_node_is_logged_as_unreachable_once(cluster, page):
    cluster.silent = 3
    page.run(5000)
    assert page.call(ROWS)[-1] == ["3", "unreachable"]
    assert page.call(NOTES).count("Node 3 is unreachable.") == 1


def test_distant_nodes_are_not_shown_as_unreachable(cluster):
    page = Engine("cluster_view.js", answer=lambda request: cluster.answer(request) | {"delay_ms": 1200})
    page.call(OPEN)
    page.run(10_000)
    assert page.call(ROWS) == [["1", "leader"], ["2", "follower"], ["3", "follower"]]


CELLS = """() => shown.rows.children.map(
  (row) => [row.getAttribute("className"), ...row.children.map((cell) => cell.textContent)]
)"""


def leaders_view(**third):
    member = {"role": "voter", "state": "healthy", "last_contact_ms": 40, "applied_index": 5, "version": "0.2.0"}
    return {"leader_id": 1, "members": [member | {"node_id": n} | (third if n == 3 else {}) for n in (1, 2, 3)]}


def test_a_node_that_only_the_browser_reaches_is_not_healthy(cluster, page):
    cluster.health = leaders_view(state="unreachable", last_contact_ms=30_000, version=None)
    page.run(2000)
    assert [row[3:8] for row in page.call(CELLS)[1:]] == [
        ["healthy", "1", "5", "0.0 s ago", "0.2.0"],
        ["unreachable", "1", "5", "30.0 s ago", "unknown"],
    ]
    assert page.call(CELLS)[2][0] == "gone"
    cluster.health = None
    cluster.statuses[2]["leader_id"] = 0
    page.run(2000)
    assert [row[3] for row in page.call(CELLS)] == ["unknown", "no leader", "unknown"]


def test_behind_one_address_all_members_are_shown(cluster):
    cluster.statuses[1]["peers"] = dict.fromkeys("123", "http://n1")
    cluster.health = leaders_view(state="unreachable")
    page = Engine("cluster.js", "cluster_view.js", answer=cluster.answer)
    page.call(OPEN)
    page.run(2500)
    assert [row[1:4] for row in page.call(CELLS)] == [
        ["1", "leader", "healthy"],
        ["2", "voter", "healthy"],
        ["3", "voter", "unreachable"],
    ]


@pytest.mark.parametrize("peer_url", ["http://n1", "http://internal"], ids=["advertised", "not advertised"])
def test_behind_a_proxy_the_view_does_not_depend_on_which_node_responds(cluster, peer_url):
    cluster.health = leaders_view(state="unreachable") | {"term": 1}
    common = {"peers": dict.fromkeys("123", peer_url), "leader_id": 1}
    leader, follower = cluster.statuses[1] | common | {"write_ms": 4.2}, cluster.statuses[2] | common
    cluster.statuses[1] = leader
    page = Engine("cluster.js", "cluster_view.js", answer=cluster.answer)
    page.call(OPEN)
    page.run(2500)
    for cluster.statuses[1] in (follower, leader, follower):
        page.run(1000)
        assert [[*row[1:5], row[-1]] for row in page.call(CELLS)] == [
            ["1", "leader", "healthy", "1", ""],
            ["2", "voter", "healthy", "1", ""],
            ["3", "voter", "unreachable", "", ""],
        ]
        assert page.call("() => !shown.writes.hidden && shown.writes.textContent") == "Write latency: 4.2 ms"
    cluster.health["leader_id"] = 2
    page.run(2000)
    assert page.call("() => shown.writes.hidden")


def test_behind_a_proxy_elections_are_logged_and_no_node_is_blamed_for_a_502(cluster):
    follower = cluster.status(2, members=(2, 3)) | {"leader_id": 3, "term": 2}
    responses = [{"status": 200, "content": follower}] * 2 + [{"status": 502, "content": {}}]

    def answer(request):
        return responses.pop(0) if request["url"].endswith("/v1/status") and responses else {"isCut": True}

    page = Engine("cluster.js", "cluster_view.js", answer=answer)
    page.call(OPEN)
    page.run(5000)
    assert page.call(NOTES) == ["http://n1 is unreachable.", "Node 3 is the leader in term 2."]
    assert page.call(ROWS) == [["http://n1", "unreachable"]]


def test_without_a_run_no_faults_are_shown_and_none_are_asked_for_again(cluster, page):
    page.run(5000)
    assert page.call("() => shown.faults.hidden")
    assert cluster.faults_asked == 1


def test_the_login_form_links_to_the_cluster_view():
    page = Engine("main.js", answer=lambda request: {})
    page.run(5000)
    assert page.call("() => document.body.querySelectorAll('a').map((link) => link.href)") == ["#nodes"]


def test_a_node_that_the_browser_blocks_is_not_reported_as_down(cluster, page):
    cluster.statuses[1] = cluster.status(1, (1, 2, 3, 4), 9)
    page.call("() => { shown.cluster.blocked.add('http://n4'); }")
    page.run(3000)
    assert page.call(ROWS)[-1] == ["4", "reload to see it"]
    assert "Node 4 is unreachable." not in page.call(NOTES)


@pytest.mark.parametrize("is_served", [True, False])
def test_the_page_offers_to_load_itself_again_when_a_node_is_blocked(is_served):
    status = {"node_id": 1, "peers": {"1": "http://a", "4": "http://n4"}}

    def answer(request):
        return {"status": 200, "content": status} if is_served or request["url"] != "/livez" else {"isCut": True}

    page = Engine("main.js", answer=answer)
    page.run(5000)
    buttons = "() => document.body.querySelectorAll('button').map((one) => one.textContent)"
    before = page.call(buttons)
    for uri in ("http://n4/v1/status", "http://n4/v1/events", "http://n44/"):
        page.call("(blockedURI) => document['on securitypolicyviolation']({ blockedURI })", uri)
    assert page.call(buttons) == [*before, "Reload", "Later"]
    page.call("""() => {
      location.reload = () => { globalThis.isReloaded = true; };
      document.body.querySelectorAll("button").find((one) => one.textContent === "Reload")["on click"]();
    }""")
    page.run(1000)
    assert page.call("() => globalThis.isReloaded ?? false") == is_served
