"""Checks that three replicas compare their states on time, accuse only a wrong one, and rebuild it under faults.

Each step is an episode that begins and ends with a healthy cluster. ``ComparedNode`` checks every single comparison.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from itertools import count, islice

import trio
from msgspec.structs import replace

from harness.randomness import deck
from harness.simulation.cluster.machines import DATA_DIR
from harness.simulation.faults.file_damage import snapshots_of
from harness.simulation.runtime.scheduler import wait_out
from harness.simulation.workloads.state.bare_nodes import LATENCY_S, MAX_DURATION_S, Route, direct, eventually
from harness.simulation.workloads.state.compared_node import (
    PADDING,
    PERIOD_S,
    REBUILD,
    RESULT,
    SNAPSHOT_ENTRIES,
    TICK_S,
    VOTERS,
    Busy,
    ComparedNode,
    Conditions,
    Unreadable,
)
from harness.simulation.workloads.state.verdict import Steps, Violation, require, require_equal
from harness.simulation.workloads.workload import Workload
from impl.node import reasons
from impl.node.alarms import AlarmKind
from impl.node.integrity.comparison import (
    ASK_S,
    COMPARISON_KIND,
    DISPUTED,
    DIVERGED,
    OPERATOR_ATTEMPTS,
    SNAPSHOTS_DIFFER,
)
from impl.node.integrity.rebuild import CHUNK_KIND, FETCH_KIND
from impl.node.integrity.state_marker import UNVERIFIED, create_marker
from impl.node.service import NotDone, OutcomeUnknown
from impl.runtime.formats import FORMAT_6
from impl.transport.framing import Forward, WireMessage

PACE = "comparison-pace"

BUSY_RATIO = 50
IDLE_RATIO = 200
RESTART_RATIO = 20
WAIT_RATIO = 10
"""The promised pauses between comparisons, and the wait for a peer, as multiples of the time of an export."""

MIN_WAIT_S = 2.0

SLACK_S = 4 * TICK_S + 0.1
"""A node looks for a due round at every other tick, and a follower learns of a commit with the next heartbeat."""

SETTLE_S = 40.0

OUT_OF_SERVICE = AlarmKind("simulated", stops_service=True)


def _route(kinds: Sequence[int], alter: Callable[[Forward], Sequence[tuple[float, WireMessage]]]) -> Route:
    def route(message: WireMessage) -> Sequence[tuple[float, WireMessage]]:
        return alter(message) if isinstance(message, Forward) and message.kind in kinds else direct(message)

    return route


def _delaying(kind: int, *delays_s: float) -> Route:
    """Return a route on which one copy of each message of a kind arrives after each delay."""
    return _route([kind], lambda message: [(delay_s, message) for delay_s in delays_s])


def _delaying_digests(target: ComparedNode, delay_s: float) -> Route:
    def alter(message: Forward) -> Sequence[tuple[float, WireMessage]]:
        is_delayed = b"index_sum" in message.body and message.target == target.node_id
        return [(delay_s if is_delayed else LATENCY_S, message)]

    return _route([COMPARISON_KIND], alter)


class _Cluster:
    leader: ComparedNode
    follower: ComparedNode
    other: ComparedNode

    def __init__(self, workload: Workload, steps: Steps, nursery: trio.Nursery) -> None:
        self.random = workload.random
        self.steps = steps
        self.nodes = [ComparedNode(workload, steps, nursery, node_id, VOTERS) for node_id in VOTERS]
        for node in self.nodes:
            node.peers = {peer.node_id: peer for peer in self.nodes if peer is not node}

    async def settle(self) -> None:
        """End all faults, and wait until the cluster is healthy by itself. Then have a comparison confirm that."""
        for node in self.nodes:
            node.route = direct
            node.conditions = Conditions(node.conditions.was_damaged, node.conditions.unreadable_at)
            if node.process is None:
                node.start()

        deadline_s = trio.current_time() + SETTLE_S
        while True:
            problem = await wait_out(self._problem, deadline_s - trio.current_time())
            require(not problem, "damage-remains", f"{SETTLE_S:g} s after the last fault, {problem}")
            results = await self._try_to_compare(self.nodes[0])
            await trio.sleep(20 * LATENCY_S)
            if results == dict.fromkeys(VOTERS, "confirmed") and not self._problem():
                break
            require(trio.current_time() < deadline_s, RESULT, f"the comparison of a healthy cluster gives {results}")

        shuffled = self.random.sample(self.nodes, len(self.nodes))
        self.leader, self.follower, self.other = sorted(shuffled, key=lambda node: not node.raft.driver.core.leader)
        for node in self.nodes:
            node.conditions.was_damaged = False
            node.may_exit = False
            node.rebuilds = 0

    def _problem(self) -> str:
        cores = [node.raft.driver.core for node in self.nodes]
        leaders = [core.leader for core in cores if core.leader]
        if len(leaders) != 1 or leaders[0].transferring_to or len({core.leader_id for core in cores}) > 1:
            return "there is no leader"
        for node in self.nodes:
            for remains, text in (
                (node.is_wrong, "a wrong state"),
                (node.raft.alarms.details(), "an alarm"),
                (node.has_marker, "the file that marks its state as diverged"),
                (node.files_in("snapshots.fetched"), "a fetched snapshot"),
                (node.machine.views, "a view of its state"),
                (node.machine.applied_index < max(core.log.last_index for core in cores), "unapplied entries"),
                (node.raft.snapshotter.statistics().entries_since >= SNAPSHOT_ENTRIES, "a snapshot to take"),
            ):
                if remains:
                    return f"{node} still has {text}"
        return ""

    async def write(self, entries: int = 1) -> None:
        for _ in range(entries):
            node = max(self.nodes, key=lambda node: bool(node.process and node.raft.driver.core.leader))
            with suppress(NotDone, OutcomeUnknown):
                await node.request(partial(node.raft.execute, b"write", trio.current_time() + 0.5))

    async def _try_to_compare(self, node: ComparedNode) -> object:
        """Return the results of an operator's comparison by member, or the reason for its refusal."""
        self.steps.note(f"an operator asks {node} for a comparison")
        try:
            with trio.fail_after(SETTLE_S):
                return (await node.request(node.raft.compare)).members
        except NotDone as refusal:
            return refusal.reason
        except OutcomeUnknown:
            return None

    async def compare(self, node: ComparedNode, odd: dict[ComparedNode, str], wait_s: float = 0.0) -> None:
        """Require that a comparison waits for ``wait_s``, and confirms all members but the ``odd`` ones."""
        began_s = trio.current_time()
        promised = {member.node_id: odd.get(member, "confirmed") for member in self.nodes}
        require_equal(RESULT, f"the comparison on {node}", await self._try_to_compare(node), promised)
        _require_time("a comparison", trio.current_time() - began_s, wait_s)

    def damage(self, node: ComparedNode, unreadable_at: str = "") -> None:
        self.steps.note(f"the state of {node} becomes {'unreadable' if unreadable_at else 'wrong'}")
        node.conditions.was_damaged = True
        node.conditions.unreadable_at = unreadable_at
        if not unreadable_at:
            node.machine.content = replace(node.machine.content, error=node.node_id)

    async def slow_down(self, export_s: float) -> None:
        """Make each export take this long, and let all members find that out."""
        for node in self.nodes:
            node.conditions.export_s = export_s
        await self.compare(self.leader, {})
        await trio.sleep(20 * LATENCY_S)

    async def kill(self, node: ComparedNode) -> None:
        node.kill()
        await trio.sleep(20 * LATENCY_S)

    # --- the pace ----------------------------------------------------------------------------------------------------

    async def keep_pace(self, export_s: float, writes: Sequence[bool]) -> None:
        """Watch one periodic comparison for each item of ``writes``, which says whether a write precedes it."""
        leader = self.leader
        await self.write()
        await self.slow_down(export_s)
        idle_since_s = leader.full_readings[-1].ended_s
        for has_write in writes:
            previous = leader.full_readings[-1]
            if has_write:
                await self.write()
                pause_s = max(PERIOD_S, BUSY_RATIO * export_s)
            else:
                pause_s = max(PERIOD_S, IDLE_RATIO * export_s, previous.ended_s - idle_since_s)

            await trio.sleep_until(previous.ended_s + pause_s - 0.1)
            before = leader.raft.comparisons.statistics()
            last = leader.raft.comparisons.last()
            age_s = trio.current_time() - leader.readings[-1].ended_s
            _require_time("the reported interval", before.interval_s, pause_s, 0.05)
            _require_time("the reported age of the last comparison", before.age_s, age_s, 0.05)
            _require_time(
                "the age of the last comparison in the status", last.age_ms / 1000 if last else 0, age_s, 0.05
            )
            require_equal(RESULT, "the result in the status", last and last.result, "confirmed")

            await self._next_full_round(previous.ended_s, pause_s)
            spent_s = leader.raft.comparisons.statistics().seconds - before.seconds
            _require_time("the reported time of an export", spent_s, export_s, 0.01)
            if has_write:
                idle_since_s = leader.full_readings[-1].ended_s

    async def _next_full_round(self, since_s: float, pause_s: float) -> None:
        def begins_s() -> list[float]:
            return [reading.began_s for reading in self.leader.full_readings if reading.began_s > since_s]

        await eventually(begins_s, pause_s + 2 * SLACK_S, PACE, "the states are compared again")
        _require_time("the pause between two comparisons", begins_s()[0] - since_s, pause_s)

    async def check_after_restart(self) -> None:
        """A restarted node has its state compared once, as soon as the others may export theirs again."""
        export_s = 0.1
        await self.slow_down(export_s)
        await self.kill(self.follower)
        sent: list[Forward] = []

        def record(message: Forward) -> Sequence[tuple[float, WireMessage]]:
            sent.append(message)
            return direct(message)

        self.follower.route = _route([COMPARISON_KIND], record)
        self.follower.start()
        await self._next_full_round(self.leader.full_readings[-1].ended_s, RESTART_RATIO * export_s)
        await trio.sleep(RESTART_RATIO * export_s + SLACK_S)
        require_equal(PACE, "the comparisons after a restart", len(self.follower.full_readings), 1)
        require(len(sent) <= RESTART_RATIO * export_s / ASK_S, PACE, f"a restarted node asks {len(sent)} times")

    # --- an operator's comparisons -----------------------------------------------------------------------------------

    async def compare_amid_writes(self) -> None:
        for node in self.nodes:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self.write, SNAPSHOT_ENTRIES - 1)
                await trio.sleep(self.random.uniform(0, 0.01))
                await self.compare(node, {})
            await self.settle()

    async def compare_without_one(self) -> None:
        """A member that cannot take part says so at once, and is not accused."""
        absent = self.other
        asker = self.random.choice((self.leader, self.follower))
        for conditions in (Conditions(busy_at="open"), Conditions(method="another release's")):
            absent.conditions = conditions
            await self.compare(asker, {absent: "unconfirmed"})
        absent.conditions = Conditions(abandons=100)
        await self.compare(self.leader, {absent: "unconfirmed"}, (OPERATOR_ATTEMPTS - 1) * ASK_S)
        absent.conditions = Conditions(abandons=2)
        await self.compare(self.leader, {}, 2 * ASK_S)

        absent.raft.alarms.activate(OUT_OF_SERVICE, "")
        await self.compare(asker, {absent: "unconfirmed"})
        require_equal(RESULT, "a comparison out of service", await self._try_to_compare(absent), OUT_OF_SERVICE.name)
        await self.kill(absent)
        await self.compare(asker, {absent: "unconfirmed"})

    async def compare_with_busy_member(self) -> None:
        """A member that gets its results late, and so is still in two earlier rounds, is compared a little later."""
        self.leader.route = _delaying_digests(self.other, 2 * ASK_S)
        for _ in range(4):
            await self.compare(self.leader, {})

    async def wait_for_peers(self) -> None:
        """A member waits for a silent peer for a limited time, which grows if its peers have been late."""
        export_s = 0.1
        await self.slow_down(export_s)
        self.other.route = _delaying(COMPARISON_KIND)
        await self.compare(self.leader, {self.other: "unconfirmed"}, MIN_WAIT_S + WAIT_RATIO * export_s)
        await self.settle()

        for delay_s in (0.75 * MIN_WAIT_S, 2 * MIN_WAIT_S):
            self.follower.route = self.other.route = _delaying(COMPARISON_KIND, delay_s)
            await self.compare(self.leader, {}, delay_s)
        for node in (self.follower, self.other):
            node.route = direct
        await trio.sleep(2 * MIN_WAIT_S)  # until the delayed requests have arrived

    async def lose_requests(self) -> None:
        """A request that does not reach the leader in a readable form is repeated, and then refused."""
        await self.slow_down(0.1)  # so that no periodic round answers it
        self.follower.route = _route([COMPARISON_KIND], lambda message: direct(replace(message, body=b"\xc1")))
        began_s = trio.current_time()
        require_equal(RESULT, "an unanswered comparison", await self._try_to_compare(self.follower), reasons.NO_LEADER)
        _require_time("an unanswered comparison", trio.current_time() - began_s, MIN_WAIT_S + WAIT_RATIO * 0.1)

    async def lose_leader(self) -> None:
        await self.kill(self.leader)
        await self.kill(self.other)
        core = self.follower.raft.driver.core
        await eventually(lambda: not core.leader_id, SETTLE_S, "liveness", "a follower gives up its dead leader")
        began_s = trio.current_time()
        require_equal(RESULT, "a lone node's comparison", await self._try_to_compare(self.follower), reasons.NO_LEADER)
        _require_time("the refusal of a comparison", trio.current_time() - began_s, 0.0)

    async def overtake_round(self) -> None:
        """A snapshot's round ends before an earlier full one, which then counts only if it has found damage."""
        node = self.follower
        for odd in ({}, {node: "diverged"}):
            if odd:
                self.damage(node, "verify")
            self.leader.route = _delaying_digests(node, SLACK_S)
            await self.compare(self.leader, odd)
            self.leader.route = direct
            await self.write(SNAPSHOT_ENTRIES)
            await trio.sleep(SLACK_S + ASK_S)

    async def fail_export(self) -> None:
        """An error that is not damage stops the node, and does not count against its state."""
        node = self.follower
        node.may_exit = True
        node.conditions.busy_at = "export"
        await self.compare(self.leader, {node: "unconfirmed"}, MIN_WAIT_S)
        require(isinstance(node.exit_error, Busy), "survived-disk-error", f"{node} ignores a failed export")

    async def run_earlier_release(self) -> None:
        """Nothing is compared during an upgrade, and a mere suspicion then keeps no node out of service."""
        await self.kill(self.other)
        self.other.conditions.format = FORMAT_6 - 1
        self.other.start()
        await trio.sleep(SLACK_S)
        rounds = len(self.leader.readings)
        require_equal(RESULT, "a comparison", await self._try_to_compare(self.leader), reasons.EARLIER_RELEASE)
        await self.start_unverified()
        require_equal(PACE, "the comparisons during an upgrade", len(self.leader.readings) - rounds, 0)
        await self.kill(self.other)
        self.other.conditions = Conditions()
        self.other.start()
        await trio.sleep(SLACK_S)
        await self.kill(self.follower)  # it has kept its marker for a start after the upgrade

    async def start_unverified(self) -> None:
        node = self.follower
        await self.kill(node)
        node.conditions.was_damaged = True
        create_marker(node.disk, DATA_DIR, UNVERIFIED)
        node.start()
        await eventually(lambda: DIVERGED not in node.raft.alarms, 3 * SLACK_S, REBUILD, "an intact node serves again")
        require_equal(REBUILD, "the rebuilds of an intact state", node.rebuilds, 0)

    # --- states that differ ------------------------------------------------------------------------------------------

    async def diverge(self, unreadable_at: str, *, is_leader: bool = False, copies: int = 1) -> None:
        """Without further faults, a wrong state is rebuilt once and at once. Each chunk may arrive several times."""
        node = self.leader if is_leader else self.follower
        for peer in self.nodes:
            peer.route = _delaying(CHUNK_KIND, *(LATENCY_S * (1 + 2 * copy) for copy in range(copies)))
        self.damage(node, unreadable_at)
        await self.compare(self.other, {node: "diverged"})
        await eventually(lambda: node.rebuilds, SLACK_S, REBUILD, f"{node} is rebuilt")
        await eventually(lambda: DIVERGED not in node.raft.alarms, SLACK_S, REBUILD, f"{node} serves again")
        require_equal(REBUILD, f"the rebuilds of {node}", node.rebuilds, 1)

        # The state may be further by now: a diverged leader hands over, and its successor appends an entry.
        newest = node.raft.snapshotter.newest
        is_kept = newest is not None and newest.base.index >= node.rebuilt_index
        require(is_kept, REBUILD, f"{node} has no snapshot of entry {node.rebuilt_index}, from which it was rebuilt")

    async def restart_before_rebuild(self) -> None:
        node = self.follower
        node.route = _delaying(FETCH_KIND)
        self.damage(node)
        await self.compare(node, {node: "diverged"})
        await eventually(lambda: node.has_marker, SLACK_S, REBUILD, f"{node} records that it has diverged")
        await self.kill(node)
        node.route = direct
        node.start()
        await eventually(lambda: node.readings, 2 * SLACK_S, PACE, f"{node} is compared again")
        await eventually(lambda: node.rebuilds, SLACK_S, REBUILD, f"{node} is rebuilt")

    async def diverge_beside_damaged_snapshots(self) -> None:
        for peer in (self.leader, self.other):
            snapshot = await peer.request(peer.raft.snapshotter.take)
            await trio.sleep(20 * LATENCY_S)
            if snapshot is not None:
                peer.disk.flip_bit(snapshot.path, peer.disk.read_file(snapshot.path).index(PADDING), 0)
        self.damage(self.follower)
        await self.compare(self.leader, {self.follower: "diverged"})
        await eventually(lambda: self.follower.rebuilds, 2 * MIN_WAIT_S, REBUILD, "a peer sends a new snapshot")
        await self.write(SNAPSHOT_ENTRIES)  # replaces the other damaged snapshot

    async def lose_confirmation(self) -> None:
        """A rebuilt node that gets no comparison asks again, and does not rebuild its state again."""
        node = self.follower
        await self.slow_down(0.03)  # so that no periodic round confirms it
        node.route = _route([COMPARISON_KIND], lambda message: [] if node.rebuilds else direct(message))
        self.damage(node)
        await self.compare(self.leader, {node: "diverged"})
        await trio.sleep(2 * MIN_WAIT_S)
        require_equal(REBUILD, f"the rebuilds of {node}", node.rebuilds, 1)

    async def diverge_under(self, fault: Callable[[_Cluster, ComparedNode], Awaitable[None]]) -> None:
        node = self.random.choice(self.nodes)
        await self.write()
        self.damage(node)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(fault, self, node)
            await self._try_to_compare(self.leader)
        await eventually(lambda: not node.is_wrong, SETTLE_S, REBUILD, f"{node} is rebuilt")
        require(node.rebuilds <= 1, REBUILD, f"{node} is rebuilt again, which loses the state that it has set aside")

    async def _silent_source(self, node: ComparedNode) -> None:
        """The first peer that is asked for its snapshot never gets a request."""
        asked: list[int] = []

        def alter(message: Forward) -> Sequence[tuple[float, WireMessage]]:
            asked.append(message.target)
            return [] if message.target == asked[0] else direct(message)

        node.route = _route([FETCH_KIND], alter)

    async def _slow_chunks(self, node: ComparedNode) -> None:
        """The whole transfer takes longer than the wait for one chunk may, and writes go on."""
        for peer in self.nodes:
            peer.route = _delaying(CHUNK_KIND, 0.4 * MIN_WAIT_S)
        await trio.sleep(0.7 * MIN_WAIT_S)
        await self.write(SNAPSHOT_ENTRIES + 1)

    async def _bad_chunks(self, node: ComparedNode) -> None:
        """One chunk is malformed, and a later one has wrong data."""
        numbers = count()

        def alter(message: Forward) -> Sequence[tuple[float, WireMessage]]:
            bodies = {0: message.body[:-1], 2: message.body.replace(b"    ", b"  ? ")}
            return direct(replace(message, body=bodies.get(next(numbers), message.body)))

        for peer in self.nodes:
            peer.route = _route([CHUNK_KIND], alter)

    async def _full_disk(self, node: ComparedNode) -> None:
        node.disk.capacity_bytes = node.disk.used_bytes + self.random.choice((0, 500, 1300))
        rounds = len(node.full_readings)
        await trio.sleep(MIN_WAIT_S)
        node.disk.capacity_bytes = None
        require(len(node.full_readings) - rounds <= 5, PACE, f"{node} repeats its rebuild without a pause")

    async def _restart(self, node: ComparedNode) -> None:
        node.route = _delaying(FETCH_KIND, 0.05)
        await eventually(lambda: node.has_marker, PERIOD_S, REBUILD, f"{node} records that it has diverged")
        await trio.sleep(self.random.uniform(0, 0.1))
        await self.kill(node)
        node.start()

    async def _unreliable_messages(self, node: ComparedNode) -> None:
        def alter(message: Forward) -> Sequence[tuple[float, WireMessage]]:
            return self.random.choice(([], *[direct(message)] * 3))

        for peer in self.nodes:
            peer.route = _route([COMPARISON_KIND, FETCH_KIND, CHUNK_KIND], alter)
        async with trio.open_nursery() as nursery:
            for _ in range(15):
                nursery.start_soon(self._try_to_compare, self.random.choice(self.nodes))
                await self.write(3)
                await trio.sleep(0.25)
            for peer in self.nodes:
                peer.route = direct

    async def dispute(self) -> None:
        """Two voters that differ replace neither their states nor their logs, until the third decides."""
        pair = (self.leader, self.follower)
        self.other.conditions.abandons = 1000
        self.damage(self.random.choice(pair))
        await self.compare(self.leader, dict.fromkeys(pair, "disputed") | {self.other: "unconfirmed"})
        await self.kill(self.other)
        snapshots = [node.raft.snapshotter.newest for node in pair]
        await self.write(SNAPSHOT_ENTRIES)
        await eventually(lambda: all(DISPUTED in node.raft.alarms for node in pair), SLACK_S, RESULT, "both report it")
        await self._next_full_round(self.leader.full_readings[-1].ended_s, 1.0)
        await self.compare(self.follower, dict.fromkeys(pair, "disputed") | {self.other: "unconfirmed"})
        require_equal(RESULT, "the snapshots in a dispute", [node.raft.snapshotter.newest for node in pair], snapshots)

    async def break_without_majority(self) -> None:
        """A node that cannot read its state, and has no confirmed one to fetch, stops to rebuild it from its log."""
        node = self.follower
        await self.kill(self.other)
        node.may_exit = True
        self.damage(node, self.random.choice(("open", "export", "verify")))
        await self._try_to_compare(self.leader)
        await eventually(lambda: isinstance(node.exit_error, Unreadable), SLACK_S, REBUILD, f"{node} stops")

    async def export_other_bytes(self) -> None:
        """A node whose equal state gives other bytes stays in service, but stores the majority's snapshots."""
        node = self.random.choice(self.nodes)
        node.machine.content = replace(node.machine.content, layout=1)
        await self.compare(node, {})
        await trio.sleep(20 * LATENCY_S)
        alarmed = [str(member) for member in self.nodes if SNAPSHOTS_DIFFER in member.raft.alarms]
        require_equal(RESULT, "the nodes that report other bytes", alarmed, [str(node)])
        last = node.raft.comparisons.last()
        require_equal(RESULT, f"the result in the status of {node}", last and last.result, "unconfirmed")

        snapshotter = node.raft.snapshotter
        before = snapshotter.newest
        await self._silent_source(node)
        await self.write(SNAPSHOT_ENTRIES)
        await eventually(lambda: snapshotter.newest != before, SETTLE_S, REBUILD, f"{node} has a new snapshot")
        assert snapshotter.newest is not None
        require(not node.stored_content(snapshotter.newest).layout, "damage-spread", f"{node} stores its own bytes")
        await eventually(lambda: len(snapshots_of(node.disk)) == 1, SLACK_S, "leak", "older snapshots are removed")
        node.machine.content = replace(node.machine.content, layout=0)
        await self._try_to_compare(node)


def _require_time(what: str, actual_s: float, promised_s: float, slack_s: float = SLACK_S) -> None:
    if not promised_s - min(slack_s, 0.05) <= actual_s <= promised_s + slack_s:
        raise Violation(PACE, f"{what}: {actual_s:.2f} s, but expected {promised_s:.2f} s")


EPISODES: tuple[Callable[[_Cluster], Awaitable[None]], ...] = (
    partial(_Cluster.keep_pace, export_s=0.0, writes=(True, False, False, False)),
    partial(_Cluster.keep_pace, export_s=0.025, writes=(False,)),
    partial(_Cluster.keep_pace, export_s=0.09, writes=(True,)),
    _Cluster.check_after_restart,
    _Cluster.compare_amid_writes,
    _Cluster.compare_without_one,
    _Cluster.compare_with_busy_member,
    _Cluster.wait_for_peers,
    _Cluster.lose_requests,
    _Cluster.run_earlier_release,
    _Cluster.start_unverified,
    partial(_Cluster.diverge, unreadable_at="", is_leader=True),
    partial(_Cluster.diverge, unreadable_at="", copies=2),
    *(partial(_Cluster.diverge, unreadable_at=moment) for moment in ("open", "export", "verify")),
    *(
        partial(_Cluster.diverge_under, fault=fault)
        for fault in (
            _Cluster._silent_source,
            _Cluster._slow_chunks,
            _Cluster._bad_chunks,
            _Cluster._full_disk,
            _Cluster._restart,
            _Cluster._unreliable_messages,
        )
    ),
    _Cluster.lose_leader,
    _Cluster.overtake_round,
    _Cluster.fail_export,
    _Cluster.restart_before_rebuild,
    _Cluster.diverge_beside_damaged_snapshots,
    _Cluster.lose_confirmation,
    _Cluster.dispute,
    _Cluster.break_without_majority,
    _Cluster.export_other_bytes,
)


async def run(workload: Workload) -> None:
    steps = Steps(workload)
    with steps.judging():
        async with trio.open_nursery() as nursery:
            cluster = _Cluster(workload, steps, nursery)
            await cluster.settle()
            for episode in islice(deck(workload.random, EPISODES), workload.steps):
                if trio.current_time() > MAX_DURATION_S:
                    break
                await episode(cluster)
                await cluster.settle()
            for node in cluster.nodes:
                node.kill()
