"""Runs seeded simulations of complete chat nodes under random faults, and checks their histories.

The seed determines the clients' requests, nodes and timeouts; partitions, slow links, power losses, slow or full disks
and pauses; membership changes, leadership transfers and the snapshot policy. The chat workload calls the nodes without
the client library, so each response is checked as the node gave it. Peer messages are checked too: a term has one
leader, a node has one vote per term, and a restarted node remembers the terms in which it voted.

At the end all faults are removed. The cluster must settle and serve a write and a read through every node, all replicas
must agree, and the history must be linearizable. A ``Violation`` names the command that replays the run::

    python -m harness.simulation.campaigns.full_nodes SEED [COUNT]
"""

from __future__ import annotations

import sys
import tempfile
from collections import Counter
from collections.abc import Awaitable, Callable
from pathlib import Path
from random import Random
from typing import Any

import structlog
import trio
import trio.testing

from harness.chat.oracle import chat_model
from harness.chat.oracle.commands import QUERIES
from harness.chat.oracle.history_records import reply_record
from harness.chat.workloads.chat import ChatWorkload
from harness.chat.workloads.client_calls import command_of, failed
from harness.recorder import Recorder
from harness.run.params import RunParams
from harness.run.recorded_calls import Completion
from harness.simulation.memory_cluster import MemoryCluster, run_in_virtual_time
from harness.simulation.memory_network import LinkConditions
from impl.chat.node.node import ChatNode
from impl.node.service import NotDone, OutcomeUnknown
from impl.raft.messages import AppendEntries, AppendEntriesResponse, RequestVote, RequestVoteResponse
from impl.transport.framing import WireMessage
from linearizability import Verdict, check
from linearizability.formats import jsonl

CHAOS_S = 5.0
"""Virtual seconds under faults: several elections."""

CLIENTS = 6
"""Enough that some wait in every state a node can be in."""

TIMEOUTS_S = (0.01, 0.1, 0.4, 1.0, 2.0)
"""Shorter than a slow disk's write up to longer than an election."""

REST_S = 2.5
"""The wait after the faults end: longer than any request can stay in flight."""

CONDITIONS = (
    LinkConditions(),
    LinkConditions(latency_s=(0.0005, 0.02), duplicated=0.02, noticed_s=(0.02, 0.3)),
    LinkConditions(latency_s=(0.001, 0.005), duplicated=0.1, noticed_s=(0.001, 1.0)),
)

SETTINGS: tuple[dict[str, Any], ...] = (
    {},
    {"snapshot_entries": 25, "keep_entries": 3},
    {"snapshot_entries": 60, "keep_entries": 0},
    {"snapshot_bytes": 3000, "keep_entries": 10},
)
"""How often nodes take snapshots, and how little of the log they keep."""

ADMIN_TIMEOUT_S = 1.0
JOINS = 2
"""How many nodes may join in one run."""


class Violation(AssertionError):
    """A client response or a peer message breaks a guarantee."""


class Votes:
    """Checks that observed messages show one leader per term, and one vote per node and term."""

    def __init__(self) -> None:
        self.terms: dict[int, int] = {}  # node -> the last term in which it voted or acknowledged
        self._votes: dict[tuple[int, int], int] = {}  # (node, term) -> candidate
        self._leaders: dict[int, int] = {}  # term -> node

    def observe(self, source: int, message: WireMessage) -> None:
        match message:
            case AppendEntries():
                if self._leaders.setdefault(message.term, source) != source:
                    raise Violation(f"two leaders: {self._leaders[message.term]} and {source} in term {message.term}")
                return
            case RequestVote(pre_vote=False):
                self._vote(source, message.term, source)
            case RequestVoteResponse(pre_vote=False, granted=True):
                self._vote(source, message.term, message.target)
            case AppendEntriesResponse(success=True):
                pass
            case _:
                return
        self.terms[source] = max(self.terms.get(source, 0), message.term)

    def _vote(self, voter: int, term: int, candidate: int) -> None:
        if self._votes.setdefault((voter, term), candidate) != candidate:
            raise Violation(f"two votes: {voter} for {self._votes[voter, term]} and {candidate} in term {term}")


class Campaign:
    """One seeded simulation of a cluster of complete chat nodes, with clients and random faults."""

    def __init__(self, seed: int) -> None:
        self.seed = seed
        self.random = Random(seed)
        self.count = self.random.choice((3, 3, 3, 5))
        self.ids = list(range(1, self.count + 1))
        """The ids of all nodes that were ever started."""
        self.votes = Votes()
        self.events: Counter[str] = Counter()
        self.journal: list[str] = []
        self.trace: list[tuple[float, int, bytes]] = []
        """The time, sender and bytes of each sent frame."""
        self.digest = ""
        """The digest of the final state."""
        self._calls = Random(f"calls of {seed}")
        self._paused_s = 0.0
        self._is_fault_free = True  # before and after the faults

    def run(self, folder: Path) -> None:
        """Run the simulation. Raises ``Violation``, also if a node crashes."""
        try:
            run_in_virtual_time(lambda clock: self._run(clock, folder), self.seed)
            self._check_history(folder / "history.jsonl")
        except Exception as error:
            first: BaseException = error
            while isinstance(first, BaseExceptionGroup):
                first = first.exceptions[0]
            violation = first if isinstance(first, Violation) else Violation(f"a node ended: {first!r}")
            violation.add_note(f"replay: .venv/bin/python -m harness.simulation.campaigns.full_nodes {self.seed}")
            violation.add_note("last actions:\n  " + "\n  ".join(self.journal[-12:]))
            raise violation from error

    async def _run(self, clock: trio.testing.MockClock, folder: Path) -> None:
        self._clock = clock
        conditions, settings = self.random.choice(CONDITIONS), self.random.choice(SETTINGS)
        memory = MemoryCluster(folder, self.count, self.seed, conditions=conditions, **settings)
        params = RunParams(seed=self.seed, nodes=self.count, clients=CLIENTS, chats=2, rate_per_client=50)
        with (folder / "history.jsonl").open("wb") as history:
            async with memory.running() as cluster:
                self._cluster = cluster
                cluster.observe_send = self._observe
                recorder = Recorder(history, lanes=CLIENTS, clock_ns=lambda: int(trio.current_time() * 1e9))
                workload = ChatWorkload(params, recorder, lambda _: self)
                await workload.set_up()
                self._is_fault_free = False
                cluster.observe_timestamp = self._pause_at_stamp
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(workload.run)
                    await self._inject_faults(until_s=trio.current_time() + CHAOS_S)
                    workload.stop()
                await self._recover()
                if missing := await workload.wait_for_progress() or await workload.read_everything():
                    raise Violation(f"no recovery: {missing}")
                await cluster.settled()
                digests = cluster.digests()
        if len(set(digests.values())) != 1:
            raise Violation(f"replicas differ: {digests}")
        self.digest = digests[1]

    def _observe(self, source: int, message: WireMessage, frame: bytes) -> None:
        self.trace.append((trio.current_time(), source, frame))
        self.votes.observe(source, message)

    def _check_history(self, history: Path) -> None:
        result = check(chat_model(), jsonl.read(history).operations)
        if result.verdict is not Verdict.VALID:
            raise Violation(f"not linearizable: {result.reason}")

    # --- clients -----------------------------------------------------------------------------------------------------

    async def call(self, f: str, request: dict[str, Any], *, node: int | None, timeout_s: float) -> Completion:
        """Send a client operation to one node, without retries. Implements ``harness.run.recorded_calls.Caller``."""
        if not self._is_fault_free:
            node = node or self._calls.choice(self.ids)
            timeout_s = self._calls.choice(TIMEOUTS_S)
        node = node or 1
        if node not in self._cluster.nodes:
            return failed("fail", request, "down", "", 1, node)
        deadline, paused_s = trio.current_time() + timeout_s, self._paused_s
        try:
            reply = await self._cluster.request(node, command_of(f, request), timeout_s)
            completion = Completion("ok", {"request": request, "reply": reply_record(reply)})
        except NotDone as error:
            completion = failed("fail", request, error.reason, error.detail, 1, node)
        except OutcomeUnknown as error:
            if f in QUERIES and "has ended" not in error.detail:
                raise Violation(f"unknown query: a read ended with {error.detail!r}") from error
            completion = failed("info", request, "unknown", error.detail, 1, node)
        late_s = trio.current_time() - deadline - (self._paused_s - paused_s)
        if late_s > 1e-6:
            raise Violation(f"late: a request ended {late_s:.6f} s after its deadline")
        self.events[f"{f} {completion.outcome}"] += 1
        return completion

    # --- faults ------------------------------------------------------------------------------------------------------

    def _pause_at_stamp(self, node_id: int) -> None:
        """Sometimes advance the clock as a node timestamps a write, so the write may expire before it is proposed."""
        if self.random.random() < 0.02:
            pause_s = self.random.choice((0.02, 0.2, 1.0))
            self._note(f"the machine pauses for {pause_s} s")
            self._paused_s += pause_s
            self._clock.jump(pause_s)

    def _note(self, action: str) -> None:
        self.journal.append(f"{trio.current_time():.3f} {action}")

    def _victim(self) -> int:
        leaders = [node_id for node_id, node in self._cluster.nodes.items() if node.status().role == "leader"]
        if leaders and self.random.random() < 0.5:
            return self.random.choice(leaders)
        return self.random.choice(self.ids)

    async def _inject_faults(self, until_s: float) -> None:
        actions = (
            *(self._cut_off, self._cut_group, self._cut_one_way, self._slow_link, self._slow_disk, self._lose_link),
            *(self._power_cut, self._power_cut, self._power_blink, self._stop, self._power_cut_of_all),
            *(self._full_disk, self._transfer, self._join, self._demote, self._promote, self._promote),
            *(self._heal, self._heal, self._start, self._start),
        )
        while trio.current_time() < until_s:
            await trio.sleep(self.random.uniform(0.02, 0.4))
            action = self.random.choice(actions)
            victim = self._victim()
            self._note(f"{action.__name__[1:]} {victim}")
            self.events[action.__name__[1:]] += 1
            await action(victim)

    async def _cut_off(self, victim: int) -> None:
        self._cluster.isolate(victim)

    async def _cut_group(self, victim: int) -> None:
        others = [node_id for node_id in self.ids if node_id != victim]
        self._cluster.partition({victim, *self.random.sample(others, self.count // 2 - 1)})

    async def _cut_one_way(self, victim: int) -> None:
        outward = self.random.random() < 0.5
        self._cluster.cuts |= {
            ends for ends in self._cluster.links if ends[not outward] == victim and self.random.random() < 0.7
        }

    async def _slow_link(self, victim: int) -> None:
        for ends, link in self._cluster.links.items():
            if victim in ends:
                link.extra_s = self.random.choice((0.0, 0.05, 0.2))

    async def _lose_link(self, victim: int) -> None:
        for node_id, node in self._cluster.nodes.items():
            if node_id != victim:
                node.raft.on_loss(victim)

    async def _slow_disk(self, victim: int) -> None:
        self._cluster.disk_speeds[victim].delay_s = self.random.choice((0.005, 0.03, 0.15, 0.8))

    async def _full_disk(self, victim: int) -> None:
        self._cluster.disks[victim].capacity_bytes = 0

    async def _power_cut(self, victim: int) -> None:
        if victim in self._cluster.nodes:
            await self._cluster.crash(victim)

    async def _power_blink(self, victim: int) -> None:
        await self._power_cut(victim)
        await self._start(victim)

    async def _power_cut_of_all(self, _: int) -> None:
        for victim in self.ids:
            await self._power_cut(victim)
        await self._start(0)

    async def _stop(self, victim: int) -> None:
        if victim in self._cluster.nodes:
            await self._cluster.stop(victim)

    async def _start(self, _: int) -> None:
        for node_id in self.ids:
            if node_id not in self._cluster.nodes:
                self._cluster.disk_speeds[node_id].delay_s = 0.0
                self._cluster.disks[node_id].capacity_bytes = None
                term, bound = (await self._cluster.start(node_id)).status().term, self.votes.terms.get(node_id, 0)
                if term < bound:
                    raise Violation(f"forgotten term: node {node_id} comes back in {term}, and has voted in {bound}")

    async def _transfer(self, victim: int) -> None:
        self._operate(lambda node: node.transfer(victim, timeout_s=ADMIN_TIMEOUT_S))

    async def _join(self, _: int) -> None:
        if len(self.ids) < self.count + JOINS:
            node_id = self.ids[-1] + 1
            self._cluster.format(node_id)
            self.ids.append(node_id)
            await self._start(node_id)
            self._change(add=[node_id])

    async def _demote(self, victim: int) -> None:
        self._change(demote=[victim])

    async def _promote(self, victim: int) -> None:
        self._change(promote=[victim])

    def _change(self, **changes: Any) -> None:
        self._operate(lambda node: self._cluster.change(**changes, through=node, timeout_s=ADMIN_TIMEOUT_S))

    def _operate(self, work: Callable[[ChatNode], Awaitable[object]]) -> None:
        """Start an administrative request at a random node, and accept any outcome."""
        asked = self.random.choice(self.ids)

        async def operate() -> None:
            if asked in self._cluster.nodes:
                try:
                    await self._cluster.while_up(asked, lambda: work(self._cluster.nodes[asked]))
                    self.events["change done"] += 1
                except (NotDone, OutcomeUnknown, KeyError):  # the node that is to be added may be down
                    self.events["change not done"] += 1

        self._cluster.nursery.start_soon(operate)

    async def _heal(self, _: int) -> None:
        self._cluster.cuts.clear()
        for link in self._cluster.links.values():
            link.extra_s = 0.0
        for speed in self._cluster.disk_speeds.values():
            speed.delay_s = 0.0
        for disk in self._cluster.disks.values():
            disk.capacity_bytes = None

    # --- the end -----------------------------------------------------------------------------------------------------

    async def _recover(self) -> None:
        self._note("all faults are removed")
        self._is_fault_free = True
        self._cluster.observe_timestamp = None
        await self._heal(0)
        await self._start(0)
        await trio.sleep(REST_S)
        try:
            await self._make_all_voters()
            await self._cluster.settled()
        except trio.TooSlowError as error:
            status = [node.status() for node in self._cluster.nodes.values()]
            raise Violation(f"no recovery: the cluster does not settle: {status}") from error

    async def _make_all_voters(self) -> None:
        """Promote every added or demoted node, to show that each membership change can be undone."""
        with trio.fail_after(30):
            while True:
                try:
                    view = await (await self._cluster.leader()).cluster(timeout_s=ADMIN_TIMEOUT_S)
                    roles = {one.node_id: one.role for one in view.members}
                    missing = [node_id for node_id in self.ids if roles.get(node_id) != "voter"]
                    if not missing:
                        return
                    change: dict[str, Any] = {"promote" if missing[0] in roles else "add": missing[:1]}
                    await self._cluster.change(**change)
                except (NotDone, OutcomeUnknown):
                    await trio.sleep(0.1)


def run(seed: int) -> Campaign:
    """Run the simulation of complete chat nodes for one seed, in a temporary folder. Raises ``Violation``."""
    campaign = Campaign(seed)
    with tempfile.TemporaryDirectory() as folder:
        campaign.run(Path(folder))
    return campaign


def main(first: int, count: int) -> None:
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(40))
    for seed in range(first, first + count):
        campaign = run(seed)
        print(seed, campaign.count, dict(campaign.events))


if __name__ == "__main__":
    main(int(sys.argv[1]), int(sys.argv[2]) if len(sys.argv) > 2 else 1)
