"""``cluster health``, ``member list`` and failover between URLs, against fake nodes in virtual time."""

import json
from pathlib import Path

import httpx2
import msgspec
import pytest
import trio
from trio.testing import MockClock
from typer.testing import CliRunner

from telegraft.impl.api.tests.fake_service import STATUS
from telegraft.impl.cli.app import app
from telegraft.impl.cli.cluster.health import SEE_LARGE_PACKETS
from telegraft.impl.cli.options import URL_VARIABLE
from telegraft.impl.client.http.connections import Transport
from telegraft.impl.http.header_formats import NOT_DONE

URLS = {n: f"http://node-{n}" for n in (1, 2, 3)}
HEALTH = {"state": "healthy", "reachable": True, "last_contact_ms": 40, "applied_index": 9, "version": "0.2.0"}


class Nodes:
    """Three nodes, of which the first leads while it has a majority."""

    def __init__(self):
        self.faults = {}  # node id -> "down", "hangs" or "cut off"
        self.heal_at_s = float("inf")
        self.needs_login = False
        self.urls = URLS  # those that the nodes know of each other
        self.on_change = lambda node_id: httpx2.Response(200, json={})
        self.changes = []  # the nodes that received one
        self.now_s = 0.0
        self.fenced = ()
        self.stalled = ()  # the nodes with that alarm, of which the leader has no report
        self.seen_as = {}  # node id -> the fields that differ in the leader's view
        self.refuses_view = False

    async def answer(self, request):
        node_id, path = int(request.url.host.removeprefix("node-")), request.url.path
        self.now_s = trio.current_time()
        if self.now_s >= self.heal_at_s:
            self.faults.clear()
        if self.faults.get(node_id) == "down":
            raise httpx2.ConnectError("") from ConnectionRefusedError()
        if self.faults.get(node_id) == "hangs":
            await trio.sleep(request.extensions["timeout"]["read"])
            raise httpx2.ReadTimeout("")
        leader = min(URLS.keys() - self.faults.keys()) if len(self.faults) < 2 and node_id not in self.faults else 0
        if path == "/v1/status":
            own = {"node_id": node_id, "incarnation": "1", "role": "leader" if leader == node_id else "follower"}
            own |= {"cluster": "tea", "url": URLS[node_id], "peers": self.urls | {node_id: URLS[node_id]}}
            if node_id in self.fenced:
                own |= {"alarms": {"fenced": ""}, "refuses_reads": "fenced"}
            if node_id in self.stalled:
                own |= {"alarms": {"link-stalled": "no large message"}, "refuses_reads": "link-stalled"}
            shared = {"leader_id": leader, "membership": "voter", "applied_index": 9, "commit_index": 9}
            return httpx2.Response(200, json=msgspec.to_builtins(STATUS) | own | shared)
        if not leader or self.refuses_view:
            return httpx2.Response(503, json={"type": NOT_DONE, "detail": "no leader", "reason": "no-leader"})
        if path != "/v1/cluster/health" and self.needs_login:
            return httpx2.Response(401, json={"detail": "log in", "reason": "session-needed"})
        if request.method != "GET":
            self.changes.append(node_id)
            return self.on_change(node_id)
        shared = {"cluster": "tea", "changing": False, "term": 3, "commit_index": 9, "configuration_index": 0}
        members = [self.member(one) for one in URLS]
        return httpx2.Response(200, json=shared | {"configuration_term": 0, "leader_id": leader, "members": members})

    def member(self, node_id):
        url = self.urls.get(node_id, "")
        member = {"node_id": node_id, "incarnation": "1", "peer": "", "url": url, "role": "voter"}
        down = {"state": "unreachable", "reachable": False, "last_contact_ms": 30_000, "behind": 1}
        health = HEALTH | (down if node_id in self.faults else {}) | self.seen_as.get(node_id, {})
        return member | {"match_index": 9, "behind": 0} | health


@pytest.fixture
def nodes(monkeypatch):
    nodes = Nodes()
    monkeypatch.setattr(Transport, "handle_async_request", lambda _, request: nodes.answer(request))
    run = trio.run
    monkeypatch.setattr(trio, "run", lambda main: run(main, clock=MockClock(autojump_threshold=0)))
    monkeypatch.setenv(URL_VARIABLE, URLS[2])
    return nodes


def run(command, **options):
    return CliRunner().invoke(app, command.split(), **options)


def states(result):
    return " ".join(member["state"] for member in json.loads(result.stdout)["members"])


@pytest.mark.long
@pytest.mark.parametrize("needs_login", [False, True])
@pytest.mark.parametrize(
    ("faults", "code", "expected"),
    [
        ({}, 0, "healthy healthy healthy"),
        ({3: "down"}, 1, "healthy healthy unreachable"),
        ({3: "hangs"}, 1, "healthy healthy unreachable"),
        ({1: "down", 3: "hangs"}, 3, "unreachable no-leader unreachable"),
        ({2: "down"}, 3, ""),
        ({2: "hangs"}, 3, ""),
    ],
)
def test_exit_code_reflects_the_cluster_health(nodes, needs_login, faults, code, expected):
    nodes.faults = faults
    nodes.needs_login = needs_login
    result = run("cluster health --json --deadline 5")
    assert (result.exit_code, states(result)) == (code, expected)
    assert nodes.now_s <= 5
    result = run("cluster health")
    assert result.exit_code == code
    assert {0: "healthy: ", 1: "degraded: node 3: unreachable", 3: "unavailable: no "}[code] in result.stdout


def test_asking_a_partitioned_node_still_finds_the_leader(nodes):
    nodes.faults = {2: "cut off"}
    for command, code in (("cluster health", 1), ("member list", 0)):
        result = run(f"{command} --json")
        assert (result.exit_code, states(result)) == (code, "healthy unreachable healthy")


@pytest.mark.parametrize(("wait_s", "code"), [(10, 1), (60, 0)])
def test_waiting_ends_at_health_or_at_the_limit(nodes, wait_s, code):
    nodes.faults, nodes.heal_at_s = {3: "down"}, 20
    assert run(f"cluster health --wait {wait_s}").exit_code == code
    assert nodes.now_s == pytest.approx(min(wait_s, 20), abs=0.5)


@pytest.mark.parametrize("options", ["--wait -1", "--wait nan", "--deadline 0", "--cluster node-1", "--cluster ,"])
def test_usage_errors_exit_with_2(nodes, options):
    assert run(f"cluster health {options}").exit_code == 2


def test_a_dead_member_is_not_listed_as_0_behind(nodes):
    nodes.faults = {3: "down"}
    row = "contact 30.0 s ago applied 9 version 0.2.0"
    assert f"3 voter ? behind unreachable {row}" in " ".join(run("member list").stdout.split())
    assert json.loads(run("member list --json").stdout)["members"][2]["behind"] == 1


def test_safety_copies_are_named_without_changing_the_verdict(nodes, monkeypatch):
    copy = {"name": "set-aside/log-1", "cause": "log-repair", "size_bytes": 1234, "expires": True}
    monkeypatch.setitem(HEALTH, "safety_copies", [copy])
    result = run("cluster health")
    assert result.exit_code == 0
    assert "node 3, safety copy set-aside/log-1: 1,234 bytes from the repair of a damaged log" in result.stdout


def test_members_are_listed_without_a_leader(nodes):
    nodes.faults = {1: "down", 3: "down"}
    result = run("member list --json")
    assert (result.exit_code, states(result)) == (1, "unreachable no-leader unreachable")
    assert "0 behind" not in run("member list").stdout


@pytest.mark.long
@pytest.mark.parametrize("fault", ["down", "hangs", "cut off"])
@pytest.mark.parametrize("command", ["member remove 1", "auth register ann"])
@pytest.mark.parametrize("given", ["--cluster {1} --cluster {2}", "--cluster {1},{2}/,", ""])
def test_commands_fail_over_to_the_next_url(nodes, fault, command, given, monkeypatch):
    monkeypatch.setenv(URL_VARIABLE, f"{URLS[3]}" if given else f"{URLS[1]}, {URLS[2]}")
    nodes.faults = {1: fault}
    result = run(f"{command} {given.format('', *URLS.values())}", input="a long password\n")
    assert (result.exit_code, nodes.changes) == (0, [2])
    assert nodes.now_s < 1


@pytest.mark.parametrize(("error", "code", "changes"), [(httpx2.ConnectError, 0, [1, 2]), (httpx2.ReadError, 1, [1])])
def test_change_fails_over_only_if_it_was_not_sent(nodes, error, code, changes):
    def fail_at_first(node_id):
        if node_id == 1:
            nodes.faults[1] = "down"
            raise error("")
        return httpx2.Response(200, json={})

    nodes.on_change = fail_at_first
    result = run(f"auth register ann --cluster {URLS[1]},{URLS[2]}", input="a long password\n")
    assert (result.exit_code, nodes.changes) == (code, changes)


@pytest.mark.parametrize("command", ["member list", "transfer", "backup a.backup", "doctor", "auth sessions"])
def test_if_no_url_works_each_is_named_with_its_cause(nodes, command, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    nodes.faults = {1: "down", 2: "hangs"}
    result = run(f"{command} --cluster {URLS[1]},{URLS[2]}")
    assert result.exit_code == 1
    assert f"{URLS[1]} does not respond: the connection was refused" in result.stderr
    assert f"{URLS[2]} does not respond within 15 s" in result.stderr


@pytest.mark.parametrize("fenced", [(), (1,), (1, 3)])
def test_a_recovery_is_the_action_only_without_an_intact_majority(nodes, fenced):
    nodes.faults, nodes.fenced = {1: "cut off", 3: "cut off"}, fenced
    assert ("Action: recover" in run("cluster health").stdout) == (len(fenced) == 2)


def test_commands_prefer_a_node_that_is_in_service(nodes):
    nodes.fenced = (2,)
    assert run(f"member remove 1 --cluster {URLS[2]},{URLS[3]}").exit_code == 0
    assert nodes.changes == [3]


@pytest.mark.parametrize(("start_s", "code"), [(5, 0), (60, 1)])
def test_adding_a_node_waits_briefly_for_its_start(nodes, start_s, code):
    nodes.faults, nodes.heal_at_s = {3: "down"}, start_s
    result = run(f"member add {URLS[3]}")
    assert result.exit_code == code, result.output


def test_two_healthy_voters_get_a_warning(nodes, monkeypatch):
    assert "two voters" not in run("cluster health").stderr
    monkeypatch.delitem(URLS, 3)
    result = run("cluster health")
    assert (result.exit_code, "two voters" in result.stderr) == (0, True)


ALL_URLS = f"--cluster {','.join(URLS.values())}"


def headline(result):
    return next(line for line in result.stdout.splitlines() if line.startswith(("degraded:", "unavailable:")))


@pytest.mark.parametrize("command", ["cluster health", "member list"])
@pytest.mark.parametrize(
    ("seen_as", "state"),
    [
        ({"state": "unreachable", "reachable": False}, "unreachable"),
        ({"state": "lagging"}, "out-of-service"),
        ({"applied_index": None}, "out-of-service"),
    ],
)
def test_alarm_that_has_not_reached_the_leader_is_shown(nodes, command, seen_as, state):
    nodes.stalled, nodes.seen_as = (3,), {3: seen_as}
    group = json.loads(run(f"{command} --json").stdout)
    assert (group["status"], group["members"][2]["state"]) == ("degraded", state)
    assert "node 3, link-stalled: no large message" in group["detail"]


@pytest.mark.parametrize("urls", [{}, URLS | {3: "http://node-4"}], ids=["unknown", "not reachable from here"])
def test_alarm_is_found_at_a_given_url_that_the_leader_does_not_list(nodes, urls):
    nodes.urls, nodes.stalled, nodes.faults = urls, (3,), {4: "down"}
    nodes.seen_as = {3: {"state": "unreachable", "reachable": False}}
    assert "node 3, link-stalled" in run(f"cluster health {ALL_URLS}").stdout


@pytest.mark.parametrize("fault", ["cut off", "down", "hangs"])
def test_only_a_member_that_responds_to_the_command_is_referred_to_the_links(nodes, fault):
    nodes.faults = {3: fault}
    _, *lines = json.loads(run("cluster health --json").stdout)["detail"].splitlines()
    assert [SEE_LARGE_PACKETS in line for line in lines] == ([True] if fault == "cut off" else [])


def test_the_cited_section_on_links_exists():
    page = Path(__file__).resolve().parents[4] / "docs/operations/deployment.md"
    _, title, _ = SEE_LARGE_PACKETS.split('"')
    assert f"## {title}\n" in page.read_text()


@pytest.mark.parametrize("stalled", [(1,), (1, 2, 3)])
@pytest.mark.parametrize("has_leader", [False, True])
def test_headline_blames_the_links_if_they_stall_the_cluster(nodes, stalled, has_leader):
    nodes.stalled, nodes.refuses_view = stalled, True
    nodes.faults = {} if has_leader else dict.fromkeys(URLS, "cut off")
    line = headline(run("cluster health"))
    assert SEE_LARGE_PACKETS in line
    assert ("Start them" in line, "recover" in line, "no leader" in line) == (False, False, not has_leader)


@pytest.mark.parametrize(("fault", "stalled"), [("down", ()), ("down", (2,)), ("cut off", ())])
def test_headline_says_to_start_the_voters_only_if_they_do_not_respond(nodes, fault, stalled):
    nodes.faults, nodes.stalled = {1: fault, 3: fault}, stalled
    assert ("Start them" in headline(run("cluster health"))) == (fault == "down")
