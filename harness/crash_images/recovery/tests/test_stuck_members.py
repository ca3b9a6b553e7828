"""A member that stays up is blamed only if it is stuck, its peers serve, and nothing but a crash explains it."""

import math
import random
import time
from types import SimpleNamespace

import pytest
import trio

from telegraft.harness.checks.nodes.failed_restarts import Restarts
from telegraft.harness.checks.tests.support import VALID, check_of, merged, record
from telegraft.harness.cluster.network.links import Links
from telegraft.harness.cluster.network.proxy import Direction
from telegraft.harness.cluster.node import SupervisedNode
from telegraft.harness.crash_images.recovery import rejoining
from telegraft.harness.crash_images.unreadable_nodes import UnreadableNodes
from telegraft.harness.faults.action_log import BrokenCall
from telegraft.harness.faults.families.adapter_fault import AdapterFault
from telegraft.harness.report.page import write_report
from telegraft.harness.report.tests.fixtures import History
from telegraft.harness.report.tests.records import verdict_record
from telegraft.harness.run.tests.conclusion import set_course
from telegraft.harness.systems.clusters.system_cluster import SystemCluster
from telegraft.harness.systems.system import NotDone, Site
from telegraft.harness.systems.tests.table_system import Table
from telegraft.harness.verdict.findings import Stall
from telegraft.harness.verdict.tests.sample_findings import PARAMS, findings
from telegraft.harness.verdict.violations import REJOIN, FailedRestart, ranked
from telegraft.harness.workloads.workload import Request

PATIENCE_S = 1.0
EXITS = -1
NEVER = math.inf


class Node(SupervisedNode):
    """Has no process. ``delay`` returns the time from a start until it serves, or ``EXITS``."""

    ready_s = 0.0

    async def start(self):
        self.starts += 1
        delay_s = self.delay(self)
        self.crashed = "it exited" if delay_s == EXITS else ""
        self.ready_s = trio.current_time() + delay_s
        self.state = "down" if self.crashed else "up"
        with self.log_path.open("a") as log:
            log.write("ERROR the mark exists\nlistening\n")

    async def crash(self, cuts_power):
        self.state = "down"

    def has(self, name):
        return (self._directory / name).exists()


class Store(Table):
    patience_s = PATIENCE_S
    updates = 0
    hangs = False
    gives_up_s = 0

    async def ask(self, connection, f, key, value):
        await trio.sleep(0.01)
        node = self.nodes[connection]
        if node.state != "up" or trio.current_time() < node.ready_s or f in self.refuses:
            await trio.sleep(math.inf if self.hangs else self.gives_up_s)
            raise NotDone("status 503")
        self.updates += f == "write"


def stuck_if_marked(node):
    return NEVER if node.has("mark") else 0


@pytest.fixture
def crashed(tmp_path, monkeypatch):
    """Return a function that kills and restarts the ``victims`` of a cluster, and returns its check."""

    async def without_thread(function, *arguments, **options):  # the clock would jump while a thread works
        return function(*arguments)

    monkeypatch.setattr(trio.to_thread, "run_sync", without_thread)
    monkeypatch.setattr(rejoining, "SAMPLES", 4)

    async def crashed(delay=stuck_if_marked, victims=(3,), size=3, replies=1, **params):
        sites = {n: Site(n, tmp_path / str(n), {}, {}) for n in range(1, size + 1)}
        system = Store()
        system.nodes = {n: Node(n, site.log, list, directory=site.directory) for n, site in sites.items()}
        links = Links({(i, j, "peer"): ("", 0) for i in sites for j in sites})
        check = check_of(UnreadableNodes, SystemCluster(system.nodes, links, sites, sites), system, **params)
        record(check, tmp_path)
        run = check.run
        restarts = check._restarts = Restarts(run)
        set_course(run, workload=system.workload(), liveness="no progress", is_complete=True)

        for number, node in system.nodes.items():
            sites[number].directory.mkdir()
            node.delay = delay
            node.on_state_change = lambda state, node=node: (restarts.node_changed(node), check.node_changed(node))
            await node.start()
            run.recorder.replies_by_node[number] = replies
        for number in victims:
            await system.nodes[number].kill()
            (sites[number].directory / "mark").touch()
            await system.nodes[number].start()
        return check

    return crashed


def judged(check):
    return merged(check, VALID, Stall(check.run.course.liveness))


async def blamed(check):
    nodes = dict(check.cluster.nodes)
    await check.before_stop()
    assert check.cluster.nodes == nodes
    return [restart.node for restart in judged(check).violations]


@pytest.mark.parametrize("hangs", [False, True])
async def test_a_stuck_member_is_named_with_its_log_and_keeps_its_files(hangs, crashed, tmp_path, autojump_clock):
    check = await crashed()
    check.system.hangs = hangs
    check.run.time_scale = 0.01
    assert await blamed(check) == [3]
    violation = judged(check).violations[0]
    assert (violation.cannot, violation.error) == ("rejoin", "ERROR the mark exists")
    assert ("timed out" if hangs else "status 503") in violation.answer
    assert (tmp_path / "3/mark").exists()


async def test_the_report_names_the_member_and_where_to_look(crashed, tmp_path, autojump_clock):
    check = await crashed()
    await check.before_stop()
    found = findings(violations=judged(check).violations)
    verdict = verdict_record(PARAMS, found, run_dir="x", replay="y", duration_s=1)
    history = History()
    history.send(1, 2, 0, "hello", 1)
    page = write_report(history.write(tmp_path, **verdict)).read_text()
    assert verdict["anomaly"] == "failed-restart"
    for text in ("a node cannot rejoin after a kill", "3 cannot rejoin", "ERROR the mark exists", "3.recovery.txt"):
        assert text in page


@pytest.mark.parametrize(
    ("size", "victims", "found"), [(5, (4, 5), [4, 5]), (2, (2,), [2]), (5, (3, 4, 5), []), (4, (3, 4), [])]
)
async def test_members_are_blamed_only_while_a_majority_serves(size, victims, found, crashed, autojump_clock):
    check = await crashed(victims=victims, size=size)
    assert await blamed(check) == found
    assert ("No majority" in str(judged(check).liveness)) == (not found)


async def test_no_update_is_sent_while_members_are_watched(crashed, autojump_clock):
    updates = []

    def delay(node):
        if "recovery" in node.log_path.name:
            updates.append(check.system.updates)
        return stuck_if_marked(node)

    check = await crashed(delay, victims=(4, 5), size=5)
    await check.before_stop()
    assert updates == [3, 3]  # one through each peer, before the first wait


@pytest.mark.parametrize(
    ("refuses", "reason"), [(("read", "write"), "its peers do not serve either"), (("write",), "stopped accept")]
)
async def test_peers_must_serve_until_the_end(refuses, reason, crashed, autojump_clock):
    def delay(node):
        if node.starts > 2:
            check.system.refuses = refuses
        return stuck_if_marked(node)

    check = await crashed(delay)
    assert await blamed(check) == []
    assert reason in str(judged(check).liveness)


DELAYS = {
    "serves late": (lambda node: 0.5 if node.has("mark") else 0, "node 3 serves again"),
    "a restart helps": (lambda node: NEVER if node.starts == 2 else 0, "once more, and serves again"),
    "exits later": (lambda node: EXITS if node.starts == 3 else stuck_if_marked(node), "once more, and exits"),
    "no restart works": (lambda node: NEVER if node.starts > 1 else 0, "node 1 does not serve within 0.5 s"),
    "its own command": (lambda node: NEVER if node.starts > 1 and node.node_id == 3 else 0, "on new files either"),
    "always slow": (lambda node: 9 if node.node_id == 3 else 0, "in an empty directory either"),
    "all need nearly patience_s": (lambda node: stuck_if_marked(node) or 0.9 * (node.starts > 1), "too short"),
}


@pytest.mark.parametrize("name", DELAYS)
async def test_a_member_that_rejoins_or_fails_a_control_is_no_violation(name, crashed, autojump_clock):
    delay, reason = DELAYS[name]
    check = await crashed(delay)
    assert await blamed(check) == []
    assert reason in str(judged(check).liveness)


async def test_the_control_misses_as_many_updates_as_the_member(crashed, autojump_clock):
    def delay(node):
        return 9 if node.has("mark") or (node.node_id == 3 and node.starts > 1 and check.system.updates > 30) else 0

    check = await crashed(delay)
    check.run.recorder.ledger.updates += 30
    assert await blamed(check) == []
    assert "on new files either" in str(judged(check).liveness)


async def test_a_member_is_not_blamed_if_the_control_cannot_miss_as_many_updates(crashed, autojump_clock):
    check = await crashed()
    check.run.recorder.ledger.updates += 10**6
    assert await blamed(check) == []
    assert "of 1,000,000 updates" in str(judged(check).liveness)


@pytest.mark.parametrize("joins_once", [False, True])
async def test_all_peers_are_the_control_if_an_empty_member_is_refused(joins_once, crashed, autojump_clock):
    def delay(node):
        if node.log_path.name == "3.control.txt":
            return EXITS
        return NEVER if joins_once and node.node_id > 1 and node.starts > 1 else stuck_if_marked(node)

    assert await blamed(await crashed(delay)) == ([] if joins_once else [3])


@pytest.mark.parametrize("sign", ["changes its file state", "logs new messages", "receives new data"])
async def test_a_member_that_catches_up_is_neither_blamed_nor_restarted(sign, crashed, tmp_path, autojump_clock):
    async def catch_up():
        for step in range(100):
            await trio.sleep(0.6 * PATIENCE_S)
            if "file" in sign:
                (tmp_path / "3/state").write_bytes(bytes([0, step]))
            elif "logs" in sign:
                with node.log_path.open("a") as log:
                    log.write(f"applied {step}\n")
            else:
                check.cluster.links.routes[1, 3, "peer"].taps[Direction.FORWARD](None, bytes([step]))

    check = await crashed()
    node = check.cluster.nodes[3]
    async with trio.open_nursery() as nursery:
        nursery.start_soon(catch_up)
        assert await blamed(check) == []
        nursery.cancel_scope.cancel()
    assert sign in str(judged(check).liveness)
    assert node.state == "up"


def hit_by(family):
    return lambda check: check.run.recorder.nemesis(family, {"phase": "start", "nodes": [3], "description": family})


def step_clock_and_lose_power(check):
    check.cluster.nodes[3].clock = object()
    check._restarts.has_only_crashed = lambda node: True  # as it is for a node that has lost files


EXCUSES = {
    "damaged": lambda check: setattr(check.cluster.nodes[3], "may_exit", True),
    "clock": step_clock_and_lose_power,
    "served since": lambda check: check.run.recorder.replies_by_node.update([3]),
    "not healed": lambda check: setattr(check.run, "nemesis", SimpleNamespace(problems=["a link stays cut"])),
    "no time": lambda check: setattr(check, "_deadline", time.time()),
    "removed": hit_by("leave"),
    "disk full": hit_by("disk-full"),
    "disk failing": hit_by("disk-failing"),
}


@pytest.mark.parametrize("name", [*EXCUSES, "never served"])
async def test_a_member_is_not_examined_if_something_else_may_explain_it(name, crashed, autojump_clock):
    check = await crashed(replies=int(name in EXCUSES), adapter_faults=(AdapterFault("leave", "leave"),))
    EXCUSES.get(name, id)(check)
    assert await blamed(check) == []
    assert check.cluster.nodes[3].state == "up"


def note_call(check, node, outcome="ok", **failure):
    request = Request("read", "key", None).recorded
    value = {"reply": None} if outcome == "ok" else {"method": "ask", "detail": "status 503", "timed_out": False}
    check.run.recorder.invoke(0, "read", request)
    check.run.recorder.complete(0, outcome, value | {"request": request, "node": node} | failure)


async def refusing(crashed, *, delay=lambda node: 0, served=(1, 2, 3), fault="partition", **failure):
    """Return the check of a cluster whose node 3 has turned its clients away since a fault, but was never killed."""
    check = await crashed(delay, victims=(), adapter_faults=(AdapterFault("leave", "leave"),))
    for node in served:
        note_call(check, node)
    if fault:
        hit_by(fault)(check)
    note_call(check, 3, "fail", **failure)
    check.cluster.nodes[3].ready_s = NEVER
    return check


@pytest.mark.parametrize("is_cured", [True, False])
async def test_a_member_that_refuses_after_a_fault_is_blamed(is_cured, crashed, tmp_path, autojump_clock):
    check = await refusing(crashed, delay=stuck_if_marked)
    if not is_cured:
        (tmp_path / "3/mark").touch()
    assert await blamed(check) == [3]
    [violation] = judged(check).violations
    assert (violation.anomaly, violation.is_cured) == ("refusing-member", is_cured)
    assert "status 503" in violation.answer


async def test_a_member_that_refuses_after_a_kill_is_blamed_although_another_restart_helps(crashed, autojump_clock):
    check = await refusing(crashed, delay=lambda node: NEVER if node.starts == 2 else 0)
    await check.cluster.nodes[3].kill()
    await check.cluster.nodes[3].start()
    assert await blamed(check) == [3]


def break_call(node):
    return lambda check: check.run.actions.broken_calls.append(BrokenCall("drain", node, 0, NEVER))


NO_REFUSALS = {
    "no fault": ({"fault": ""}, id),
    "it never served": ({"served": (1, 2)}, id),
    "only it served": ({"served": (3,)}, id),
    "the last call timed out": ({"timed_out": True}, id),
    "its client timed out": ({"detail": "TimeoutError: timed out"}, id),
    "its client gives up": ({}, lambda check: vars(check.system).update(gives_up_s=0.6, patience_s=4)),
    "a rate limit": ({"detail": "status 429"}, id),
    "too large a reply": ({"is_beyond_limit": True}, id),
    "it served again": ({}, lambda check: note_call(check, 3)),
    "it hangs": ({}, lambda check: setattr(check.system, "hangs", True)),
    "it serves in time": ({}, lambda check: setattr(check.cluster.nodes[3], "ready_s", trio.current_time() + 0.8)),
    "its peers refuse": ({}, lambda check: setattr(check.system, "refuses", ("read", "write"))),
    "an action broke off": ({}, break_call(3)),
    **{name: ({}, excuse) for name, excuse in EXCUSES.items() if name != "served since"},
}


@pytest.mark.parametrize("name", NO_REFUSALS)
async def test_a_member_is_not_blamed_for_refusing_without_full_evidence(name, crashed, autojump_clock):
    options, change = NO_REFUSALS[name]
    check = await refusing(crashed, **options)
    change(check)
    assert await blamed(check) == []


@pytest.mark.parametrize("has_healed", [True, False])
async def test_a_later_call_that_failed_excuses_a_member_only_if_it_met_a_fault(has_healed, crashed, autojump_clock):
    check = await refusing(crashed)
    if has_healed:
        check.run.recorder.nemesis("partition", {"phase": "end", "nodes": [3], "description": "partition"})
    break_call(2)(check)
    check.run.actions.broken_calls.append(BrokenCall("drain", 3, 10**6, NEVER))
    assert await blamed(check) == ([3] if has_healed else [])


async def test_an_old_error_of_a_peer_does_not_hide_a_stuck_member(crashed, autojump_clock):
    check = await crashed()
    for node in (1, 2):
        note_call(check, node)
    hit_by("kill")(check)
    note_call(check, 2, "fail")
    assert await blamed(check) == [3]


async def test_a_node_that_has_exited_is_started_again_while_its_peers_run(crashed, autojump_clock):
    peers = []

    def delay(node):
        if node.node_id == 4 and node.starts == 3:
            peers.append(check.cluster.nodes[1].state)
        return EXITS if node.node_id == 4 and node.has("mark") else stuck_if_marked(node)

    check = await crashed(delay, victims=(4, 5), size=5)
    check.cluster.has_taken_port = lambda number: False
    assert await blamed(check) == [5]
    await check._restarts.start_again()
    assert peers == ["up"]
    assert check.cluster.nodes[4].starts == 3


def test_a_stuck_member_is_named_before_a_node_that_has_exited():
    exited, stuck = (
        FailedRestart(node=1, name="node 1", cannot=verb, lost="", error="") for verb in ("restart", REJOIN)
    )
    assert ranked([exited, stuck]) == ranked([stuck, exited]) == [stuck, exited]


BEHAVIORS = {
    "stuck": stuck_if_marked,
    "refuses to be empty": lambda node: EXITS if "control" in node.log_path.name else stuck_if_marked(node),
    "serves late": lambda node: 0.5 if node.has("mark") else 0,
    "a restart helps": lambda node: NEVER if node.starts == 2 else 0,
    "exits later": lambda node: EXITS if node.starts == 3 else stuck_if_marked(node),
    "never restarts": lambda node: NEVER if node.starts > 1 else 0,
    "damaged": stuck_if_marked,
    "hit by a full disk": stuck_if_marked,
}
"""How a member that was killed may behave. A peer that was not may also be one that never restarts."""

EXCUSED = ("damaged", "hit by a full disk")


def members_to_blame(size, victims, peers):
    """The oracle. ``victims`` and ``peers`` say how each member behaves."""
    serving = [number for number, kind in peers.items() if kind in ("healthy", "never restarts")]
    if 2 * len(serving) <= size and (size, len(serving)) != (2, 1):
        return []
    restart = [peers[number] == "healthy" for number in serving]
    has_proof = {"stuck": restart[0], "refuses to be empty": all(restart)}
    return [number for number, kind in sorted(victims.items()) if has_proof.get(kind)]


def draw_members(size, rng):
    """The victims are mostly the largest minority, or one more or less."""
    count = min(max((size - 1) // 2 + rng.choice([-1, 0, 0, 0, 1]), 1), size)
    kinds = [*BEHAVIORS, "stuck", "stuck", "stuck", "refuses to be empty"]
    victims = {number: rng.choice(kinds) for number in rng.sample(range(1, size + 1), count)}
    peers = {number: "healthy" for number in range(1, size + 1) if number not in victims}
    if peers and rng.random() < 0.5:
        peers[rng.choice([*peers])] = rng.choice(["never restarts", "never restarts", "down", "silent"])
    return victims, peers


def clusters():
    rng = random.Random(1)
    for size in (1, 2, 3, 4, 5, 6, 7):
        for _ in range(2 * size):
            yield size, *draw_members(size, rng)

    # Any one of several stuck members may have an excuse, and any one peer may fail its control.
    healthy = dict.fromkeys((2, 3, 5), "healthy")
    for other in BEHAVIORS:
        yield 5, {1: other, 4: "stuck"}, healthy
        yield 5, {1: "stuck", 4: other}, healthy
    for peer in healthy:
        yield 5, {1: "refuses to be empty", 4: "stuck"}, healthy | {peer: "never restarts"}


@pytest.mark.long
@pytest.mark.parametrize(("size", "victims", "peers"), list(clusters()))
async def test_exactly_the_members_with_full_evidence_are_blamed(size, victims, peers, crashed, autojump_clock):
    kinds = victims | peers
    check = await crashed(lambda node: BEHAVIORS.get(kinds[node.node_id], stuck_if_marked)(node), victims, size)
    for number, kind in kinds.items():
        node = check.cluster.nodes[number]
        node.may_exit = kind == "damaged"
        if kind == "hit by a full disk":
            check.run.recorder.nemesis("disk-full", {"phase": "start", "nodes": [number], "description": "disk"})
        elif kind == "down":
            node.state = "down"
        elif kind == "silent":
            node.ready_s = NEVER
    assert await blamed(check) == members_to_blame(size, victims, peers)
    assert all(check.cluster.nodes[number].state == "up" for number, kind in victims.items() if kind in EXCUSED)
