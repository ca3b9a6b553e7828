"""Random runs of a cluster of real nodes: clients of the harness at work, faults, and the checker of linearizability.

Theory of operation
-------------------
A seed decides everything: what clients ask, of which node, how long they wait; which links are cut or slow, which nodes
lose their power and when it comes back, whose disk is slow or full, when the machine pauses; who joins, who is demoted
and promoted again, to whom leadership is handed over, how often snapshots are taken. The clients are those of the
harness (``harness.chat.workloads.chat``), but ask the nodes without a client library between them, so that each answer
is held against the specification as the node gave it. The messages between nodes are looked at as well: who voted for
whom and who leads in a term must not change, and a node that comes back from a power cut knows the terms in which it
voted.

At the end everything is mended. The cluster must come to rest, serve a write and a read through every node, hold the
same state everywhere, and the history must be linearizable.

``run(seed)`` raises ``Violation`` with the line that replays it. By hand::

    python -m impl.node.tests.campaign SEED [COUNT]
"""

from __future__ import annotations

import sys
import tempfile
from collections import Counter
from pathlib import Path
from random import Random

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
from impl.node.service import NotDone, OutcomeUnknown
from impl.raft.messages import AppendEntries, AppendEntriesResponse, RequestVote, RequestVoteResponse
from linearizability import Verdict, check
from linearizability.formats import jsonl

CHAOS_S = 5.0
"""Virtual seconds under faults: several elections."""

CLIENTS = 6
"""Enough that some wait in every state a node can be in."""

TIMEOUTS_S = (0.01, 0.1, 0.4, 1.0, 2.0)
"""Shorter than a slow disk's write up to longer than an election."""

REST_S = 2.5
"""After the repair: longer than any request may still be on its way."""

CONDITIONS = (
    LinkConditions(),
    LinkConditions(latency_s=(0.0005, 0.02), duplicated=0.02, noticed_s=(0.02, 0.3)),
    LinkConditions(latency_s=(0.001, 0.005), duplicated=0.1, noticed_s=(0.001, 1.0)),
)

SETTINGS = (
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
    """What clients were told, or what nodes said to each other, cannot be."""


class Votes:
    """What nodes have said to each other that binds them."""

    def __init__(self):
        self.terms = {}  # node -> the last term in which it has bound itself
        self._votes = {}  # (node, term) -> candidate
        self._leaders = {}  # term -> node

    def hear(self, source, message):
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

    def _vote(self, voter, term, candidate):
        if self._votes.setdefault((voter, term), candidate) != candidate:
            raise Violation(f"two votes: {voter} for {self._votes[voter, term]} and {candidate} in term {term}")


class Campaign:
    """One run."""

    def __init__(self, seed):
        self.seed = seed
        self.random = Random(seed)
        self.count = self.random.choice((3, 3, 3, 5))
        self.ids = list(range(1, self.count + 1))
        """Of all nodes that were ever started: founders, and those that joined."""
        self.votes = Votes()
        self.events = Counter()
        self.journal = []
        self.trace = []
        """What was sent: when, by which node, and the frame."""
        self.digest = ""
        """Of the state that all nodes held at the end."""
        self._calls = Random(f"calls of {seed}")
        self._paused_s = 0.0
        self._is_calm = True  # before and after the faults

    def run(self, folder):
        """Raises ``Violation``, also for whatever ends a node."""
        try:
            run_in_virtual_time(lambda clock: self._run(clock, folder), self.seed)
            self._judge(folder / "history.jsonl")
        except Exception as error:
            first = error
            while isinstance(first, BaseExceptionGroup):
                first = first.exceptions[0]
            violation = first if isinstance(first, Violation) else Violation(f"a node ended: {first!r}")
            violation.add_note(f"replay: .venv/bin/python -m impl.node.tests.campaign {self.seed}")
            violation.add_note("last actions:\n  " + "\n  ".join(self.journal[-12:]))
            raise violation from error

    async def _run(self, clock, folder):
        self._clock = clock
        conditions, settings = self.random.choice(CONDITIONS), self.random.choice(SETTINGS)
        memory = MemoryCluster(folder, self.count, self.seed, conditions=conditions, **settings)
        params = RunParams(seed=self.seed, nodes=self.count, clients=CLIENTS, chats=2, rate_per_client=50)
        with (folder / "history.jsonl").open("wb") as history:
            async with memory.running() as cluster:
                self._cluster = cluster
                cluster.observe_send = self._overhear
                recorder = Recorder(history, lanes=CLIENTS, clock_ns=lambda: int(trio.current_time() * 1e9))
                workload = ChatWorkload(params, recorder, lambda _: self)
                await workload.set_up()
                self._is_calm = False
                cluster.observe_timestamp = self._pause_at_stamp
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(workload.run)
                    await self._break_things(until_s=trio.current_time() + CHAOS_S)
                    workload.stop()
                await self._mend()
                if missing := await workload.wait_for_progress() or await workload.read_everything():
                    raise Violation(f"no recovery: {missing}")
                await cluster.settled()
                digests = cluster.digests()
        if len(set(digests.values())) != 1:
            raise Violation(f"replicas differ: {digests}")
        self.digest = digests[1]

    def _overhear(self, source, message, frame):
        self.trace.append((trio.current_time(), source, frame))
        self.votes.hear(source, message)

    def _judge(self, history):
        result = check(chat_model(), jsonl.read(history).operations)
        if result.verdict is not Verdict.VALID:
            raise Violation(f"not linearizable: {result.reason}")

    # --- clients -----------------------------------------------------------------------------------------------------

    async def call(self, f, request, *, node, timeout_s):
        """One attempt at one node; see ``harness.run.recorded_calls.Caller``."""
        if not self._is_calm:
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

    def _pause_at_stamp(self, node_id):
        """Sometimes the machine pauses just when a write has arrived: its time may be up before it is proposed."""
        if self.random.random() < 0.02:
            pause_s = self.random.choice((0.02, 0.2, 1.0))
            self._note(f"the machine pauses for {pause_s} s")
            self._paused_s += pause_s
            self._clock.jump(pause_s)

    def _note(self, words):
        self.journal.append(f"{trio.current_time():.3f} {words}")

    def _victim(self):
        leaders = [node_id for node_id, node in self._cluster.nodes.items() if node.status().role == "leader"]
        if leaders and self.random.random() < 0.5:
            return self.random.choice(leaders)
        return self.random.choice(self.ids)

    async def _break_things(self, until_s):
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

    async def _cut_off(self, victim):
        self._cluster.isolate(victim)

    async def _cut_group(self, victim):
        others = [node_id for node_id in self.ids if node_id != victim]
        self._cluster.partition({victim, *self.random.sample(others, self.count // 2 - 1)})

    async def _cut_one_way(self, victim):
        outward = self.random.random() < 0.5
        self._cluster.cuts |= {
            ends for ends in self._cluster.links if ends[not outward] == victim and self.random.random() < 0.7
        }

    async def _slow_link(self, victim):
        for ends, link in self._cluster.links.items():
            if victim in ends:
                link.extra_s = self.random.choice((0.0, 0.05, 0.2))

    async def _lose_link(self, victim):
        for node_id, node in self._cluster.nodes.items():
            if node_id != victim:
                node.raft.on_loss(victim)

    async def _slow_disk(self, victim):
        self._cluster.disk_speeds[victim].delay_s = self.random.choice((0.005, 0.03, 0.15, 0.8))

    async def _full_disk(self, victim):
        self._cluster.disks[victim].capacity_bytes = 0

    async def _power_cut(self, victim):
        if victim in self._cluster.nodes:
            await self._cluster.crash(victim)

    async def _power_blink(self, victim):
        await self._power_cut(victim)
        await self._start(victim)

    async def _power_cut_of_all(self, _):
        for victim in self.ids:
            await self._power_cut(victim)
        await self._start(0)

    async def _stop(self, victim):
        if victim in self._cluster.nodes:
            await self._cluster.stop(victim)

    async def _start(self, _):
        for node_id in self.ids:
            if node_id not in self._cluster.nodes:
                self._cluster.disk_speeds[node_id].delay_s = 0.0
                self._cluster.disks[node_id].capacity_bytes = None
                term, bound = (await self._cluster.start(node_id)).status().term, self.votes.terms.get(node_id, 0)
                if term < bound:
                    raise Violation(f"forgotten term: node {node_id} comes back in {term}, and has voted in {bound}")

    async def _transfer(self, victim):
        self._operate(lambda node: node.transfer(victim, timeout_s=ADMIN_TIMEOUT_S))

    async def _join(self, _):
        if len(self.ids) < self.count + JOINS:
            node_id = self.ids[-1] + 1
            self._cluster.format(node_id)
            self.ids.append(node_id)
            await self._start(node_id)
            self._change(add=[node_id])

    async def _demote(self, victim):
        self._change(demote=[victim])

    async def _promote(self, victim):
        self._change(promote=[victim])

    def _change(self, **changes):
        self._operate(lambda node: self._cluster.change(**changes, through=node, timeout_s=ADMIN_TIMEOUT_S))

    def _operate(self, work):
        """An operator asks some node for something, and is content with whatever comes of it."""
        asked = self.random.choice(self.ids)

        async def operate():
            if asked in self._cluster.nodes:
                try:
                    await self._cluster.while_up(asked, lambda: work(self._cluster.nodes[asked]))
                    self.events["change done"] += 1
                except (NotDone, OutcomeUnknown, KeyError):  # the node that is to be added may be down
                    self.events["change not done"] += 1

        self._cluster.nursery.start_soon(operate)

    async def _heal(self, _):
        self._cluster.cuts.clear()
        for link in self._cluster.links.values():
            link.extra_s = 0.0
        for speed in self._cluster.disk_speeds.values():
            speed.delay_s = 0.0
        for disk in self._cluster.disks.values():
            disk.capacity_bytes = None

    # --- the end -----------------------------------------------------------------------------------------------------

    async def _mend(self):
        self._note("everything is mended")
        self._is_calm = True
        self._cluster.observe_timestamp = None
        await self._heal(0)
        await self._start(0)
        await trio.sleep(REST_S)
        try:
            await self._make_all_voters()
            await self._cluster.settled()
        except trio.TooSlowError as error:
            status = [node.status() for node in self._cluster.nodes.values()]
            raise Violation(f"no recovery: the cluster does not come to rest: {status}") from error

    async def _make_all_voters(self):
        """Every node that joined or was demoted is a voter in the end: every change of the group can be undone."""
        with trio.fail_after(30):
            while True:
                try:
                    view = await (await self._cluster.leader()).cluster(timeout_s=ADMIN_TIMEOUT_S)
                    roles = {one.node_id: one.role for one in view.members}
                    missing = [node_id for node_id in self.ids if roles.get(node_id) != "voter"]
                    if not missing:
                        return
                    await self._cluster.change(**{"promote" if missing[0] in roles else "add": missing[:1]})
                except (NotDone, OutcomeUnknown):
                    await trio.sleep(0.1)


def run(seed):
    """One run in a folder of its own. Raises ``Violation``."""
    campaign = Campaign(seed)
    with tempfile.TemporaryDirectory() as folder:
        campaign.run(Path(folder))
    return campaign


def main(first, count):
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(40))
    for seed in range(first, first + count):
        campaign = run(seed)
        print(seed, campaign.count, dict(campaign.events))


if __name__ == "__main__":
    main(int(sys.argv[1]), int(sys.argv[2]) if len(sys.argv) > 2 else 1)
