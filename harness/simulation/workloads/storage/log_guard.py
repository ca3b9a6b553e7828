"""Drives a log guard with a real core, among scripted peers, through restarts, rollbacks and a full disk.

Its marks claim only what is durable, and keep up. It is fenced exactly when a peer or its own file shows a loss, stores
the fence before it asks for reports, and stays fenced until every voter has answered this very fence and its log has
caught up. A current leader with another history fences it for good.
"""

from __future__ import annotations

from collections.abc import Callable
from types import SimpleNamespace
from typing import Any, TypeVar

import msgspec
import trio
from msgspec.msgpack import decode, encode
from msgspec.structs import replace

from harness.simulation.checks.stored_log import LogState, Record
from harness.simulation.workloads.storage.promises import require, require_equal
from harness.simulation.workloads.storage.rig import DIRECTORY, POWER_LOSS, Rig
from impl.node.alarms import Alarms
from impl.node.integrity import log_guard
from impl.node.integrity.log_guard import FENCED_PERIOD_S, MARK_PERIOD_S, LogGuard
from impl.raft import Core, Settings
from impl.raft.configuration import initial_configuration
from impl.raft.divergence import Landmark, landmark_of
from impl.raft.events import Event, Persist, Persisted, Receive
from impl.raft.fence import LogReport
from impl.raft.messages import AppendEntries, Base, Entry, InstallSnapshot, Message, RequestVote
from impl.runtime import formats
from impl.storage.integrity_file import Integrity, IntegrityFile, Mark
from impl.transport.framing import Hello, Lineage

T = TypeVar("T")

PEERS = (2, 3)
EPISODES = 9
DISK_S = 0.001
PROMPT_S = 10 * DISK_S
EVERYONE = initial_configuration((1, *PEERS))


async def run_round(rig: Rig) -> None:
    for directory in reversed((DIRECTORY, *DIRECTORY.parents[:-1])):
        rig.disk.make_directory(directory)
        rig.disk.sync_directory(directory.parent)
    async with trio.open_nursery() as nursery:
        await _GuardRound(rig, nursery).run()
        nursery.cancel_scope.cancel()


class _GuardRound:
    """Also stands in for the driver of node 1. Node 2 leads."""

    core: Core
    _guard: LogGuard

    def __init__(self, rig: Rig, nursery: trio.Nursery) -> None:
        self._rig = rig
        self._nursery = nursery
        self._scope = trio.CancelScope()
        self._starts = 0
        self._is_sole_voter = rig.deal("sole voter", (True, False, False))
        self._durable = LogState(
            base=Base(configuration=initial_configuration([1]) if self._is_sole_voter else EVERYONE)
        )
        self._leader_term = 1
        self._leader_log: list[Entry] = []
        self._marks: dict[int, Mark] = {}  # what each peer remembers of the node
        self._peer_marks: dict[int, Mark] = {}  # and what the node must remember of each peer
        self._expected_alarm = ""
        self._old_requests = [b"unknown"]

    async def run(self) -> None:
        await self._restart()
        if self._is_sole_voter:
            await self._grow_unknowingly()
            return
        await self._replicate()
        episodes = (self._replicate, self._crash, self._reconnect, self._witness, self._lose_data, self._lose_data)
        for _ in range(EPISODES):
            await self._rig.deal("episode", episodes)()
            self._check_alarm()
        await self._diverge()

    # --- the node ----------------------------------------------------------------------------------------------------

    async def _restart(self) -> None:
        rig = self._rig
        self._scope.cancel()
        rig.restart(POWER_LOSS)
        self._starts += 1
        self._unwritten: list[Persist] = []
        self._connected: set[int] = set()
        self._sent: list[tuple[int, int, bytes]] = []

        state = self._durable
        applied_index = rig.random.choice((0, state.last.index))
        self.core = Core(Settings(node_id=1), state.hard_state, state.entries, applied_index, state.base)
        self._alarms = Alarms(1)
        file = IntegrityFile(rig.view, DIRECTORY)
        self._start = Mark(1, f"run {self._starts}", file.stored.runs, state.hard_state.term, state.last.index)
        driver: Any = self
        self._guard = LogGuard(file, self._start.run_id, driver, self._alarms, self._notify, self._run_blocking)
        self._scope = trio.CancelScope()
        self._nursery.start_soon(self._run_guard, self._guard, self._scope)
        await trio.sleep(PROMPT_S)
        self._check_alarm()
        require_equal("the count of runs before any peer is met", self._stored().runs, self._start.runs)

    async def _run_guard(self, guard: LogGuard, scope: trio.CancelScope) -> None:
        with scope:
            await guard.run()

    async def _run_blocking(self, function: Callable[..., T], /, *arguments: Any) -> T:
        await trio.sleep(DISK_S)
        return function(*arguments)

    def take(self, event: Event) -> None:
        effects = self.core.step(event)
        if effects.persist is not None:
            self._unwritten.append(effects.persist)
        if effects.apply:
            self._guard.landmarks.committed(effects.apply)

    def post(self, event: Event) -> None:
        self._rig.clock.call_later(self._rig.random.choice((0, 3 * DISK_S)), self.take, event)

    def _write_log(self) -> None:
        while self._unwritten:
            batch = self._unwritten.pop(0)
            self._durable = self._durable.after(Record(batch.hard_state, batch.entries, batch.base))
            self.take(Persisted(batch.sequence))

    def _stored(self) -> Integrity:
        content = self._rig.disk.files(DIRECTORY, durable=True).get("log.integrity")
        return msgspec.json.decode(content.splitlines()[0], type=Integrity) if content else Integrity(formats.INTEGRITY)

    async def _pass_period(self) -> None:
        await trio.sleep(MARK_PERIOD_S)
        self._guard.check()
        await trio.sleep(PROMPT_S)

    def _check_alarm(self) -> None:
        expected = [self._expected_alarm] if self._expected_alarm else []
        require_equal("the list of alarms", [kind.name for kind in self._alarms.all_blocking()], expected)
        require_equal("whether the core is fenced", self.core.fence is not None, bool(expected))

    # --- its peers ---------------------------------------------------------------------------------------------------

    def _notify(self, peer: int, kind: int, body: bytes) -> None:
        self._sent.append((peer, kind, body))
        if kind == log_guard.LOG_REQUEST_KIND:
            require(self._stored().fenced, "reports are requested before the fence is durable")
        if kind != log_guard.MARK_KIND:
            return

        mark = decode(body, type=Mark)
        require(peer in self._connected, "a mark goes to a peer that cannot read it")
        require(self._expected_alarm != "fenced", "a fenced node overwrites the evidence of its loss")
        is_durable = mark.term <= self._durable.hard_state.term and mark.index <= self._durable.last.index
        require(is_durable and mark.runs == self._stored().runs, f"{mark} claims more than is durable")
        earlier = self._marks.get(peer, mark)
        require(earlier.run_id == mark.run_id or earlier.runs < mark.runs, "a new run does not raise the count of runs")
        self._marks[peer] = mark

    def _take_sent(self, kind: int) -> dict[int, bytes]:
        sent = {peer: body for peer, sent_kind, body in self._sent if sent_kind == kind}
        self._sent = []
        return sent

    def _connect(
        self, peer: int, mark: Mark | None = None, landmarks: tuple[Landmark, ...] = (), **fields: Any
    ) -> None:
        history = encode((landmarks or tuple(map(landmark_of, self._leader_log[-2:])), mark or self._marks.get(peer)))
        self._connected.add(peer)
        self._guard.admit(Hello(1, "guards", peer, 1, "run", history=history, **fields))

    async def _connect_all(self) -> None:
        for peer in PEERS:
            if peer not in self._connected:
                self._connect(peer)
        await trio.sleep(PROMPT_S)

    def _append(self, source: int = 2) -> AppendEntries:
        return AppendEntries(0, source, 1, self._leader_term, 0, 0, tuple(self._leader_log), len(self._leader_log), 1)

    def _lead(self, *, is_new_term: bool) -> None:
        self._leader_term = max(self._leader_term, self.core.term) + (1 if is_new_term else 0)
        self._leader_log.append(Entry(len(self._leader_log) + 1, self._leader_term, b"entry"))

    def _deliver(self, message: Message) -> None:
        require(self._guard.accepts(message), "a message of a leader with the same history is dropped")
        self.take(Receive(message))

    def _report(self, peer: int, request: bytes, position: tuple[int, int] | None = None) -> None:
        last = self._leader_log[-1]
        report = LogReport(peer, 1, self._leader_term, position or (last.term, last.index), EVERYONE)
        self._guard.handlers[log_guard.LOG_REPORT_KIND](peer, encode((request, report)))

    def _own_report(self) -> LogReport:
        self._guard.handlers[log_guard.LOG_REQUEST_KIND](3, b"fence")
        request, report = decode(self._take_sent(log_guard.LOG_REPORT_KIND)[3], type=tuple[bytes, LogReport])
        require_equal("the head of a report", (request, report.node_id, report.term), (b"fence", 1, self.core.term))
        return report

    # --- episodes ----------------------------------------------------------------------------------------------------

    async def _replicate(self) -> None:
        self._rig.note("the leader sends an entry, and the disk is slow")
        await self._connect_all()
        self._lead(is_new_term=self._rig.chance(0.5))
        self._deliver(self._append())
        await self._pass_period()
        self._write_log()
        self._sent = []
        self._guard.check()
        require_equal("what is sent twice in a period", self._sent, [])

        await self._pass_period()
        current = Mark(1, self._start.run_id, self._stored().runs, self._leader_term, len(self._leader_log))
        require_equal("what the peers remember", self._marks, dict.fromkeys(PEERS, current))
        require_equal("the last stored landmark", self._stored().landmarks[-1], landmark_of(self._leader_log[-1]))
        require_equal("the reported end", self._own_report().position, (self._leader_term, len(self._leader_log)))
        self._rig.changes = []
        await self._pass_period()
        require_equal("what an idle guard sends and writes", [*self._sent, *self._rig.changes], [])

    async def _crash(self) -> None:
        await self._restart()
        await self._connect_all()
        require_equal("the count of runs", self._stored().runs, self._start.runs + 1)
        require_equal("who gets the first mark at once", sorted(self._take_sent(log_guard.MARK_KIND)), [*PEERS])

    async def _reconnect(self) -> None:
        """Send all that must not fence a node."""
        self._rig.note("peers reconnect, and send outdated and malformed messages")
        self._guard.handlers[log_guard.LOSS_KIND](2, encode(self.core.term - 1))
        for kind in (log_guard.MARK_KIND, log_guard.LOSS_KIND, log_guard.LOG_REPORT_KIND):
            self._guard.handlers[kind](2, b"\xc1")
        self._report(2, self._old_requests[-1])
        self._connect(2, Mark(9, "of an earlier disk", 999, 999, 999))
        self._connect(2, lineage=Lineage(voters=EVERYONE.voters), configuration_index=1)
        self._connected.discard(3)
        self._guard.admit(Hello(1, "guards", 3, 1, "of an earlier release"))
        await trio.sleep(PROMPT_S)

        self._sent = []
        for peer in PEERS:
            landmarks, mark = decode(self._guard.introduce(peer), type=tuple[tuple[Landmark, ...], Mark | None])
            require_equal("the mark in a handshake", mark, self._peer_marks.get(peer))
            require(landmarks and set(landmarks) <= set(map(landmark_of, self._leader_log)), "a landmark is wrong")
        await trio.sleep(PROMPT_S)
        require_equal("who gets a mark on a new connection", list(self._take_sent(log_guard.MARK_KIND)), [2])
        await self._connect_all()

    async def _witness(self) -> None:
        peer = self._rig.random.choice(PEERS)
        self._rig.note(f"node {peer} restarts, and sends two marks")
        first = Mark(1, f"at {self._rig.clock.now}", 1, 1, 1)
        for mark in (first, replace(first, index=2)):
            self._guard.handlers[log_guard.MARK_KIND](peer, encode(mark))
            self._peer_marks[peer] = mark
            await trio.sleep(PROMPT_S)
            require_equal("the mark that is stored at once", self._stored().marks.get(peer), first)

        # For one period, the core is a leader that has seen this peer lose entries.
        leader: Any = SimpleNamespace(progress={other: SimpleNamespace(has_lost=other == peer) for other in PEERS})
        self.core.leader = leader
        await self._pass_period()
        self.core.leader = None
        require_equal("the notices of a loss", self._take_sent(log_guard.LOSS_KIND), {peer: encode(self.core.term)})
        require_equal("the stored marks", self._stored().marks, self._peer_marks)

    async def _lose_data(self) -> None:
        rig = self._rig
        signs = ("runs", "term", "index", "running term", "running index", "notice", "landmark", "repair")
        sign = rig.deal("sign", signs)
        rig.note(f"the node has lost data, which shows in: {sign}")
        await self._pass_period()
        if sign in ("landmark", "repair"):
            await self._restart_with_loss(is_repaired=sign == "repair")
        else:
            if sign in ("runs", "term", "index"):
                await self._restart()
            await self._notice_loss(sign)
        await self._connect_all()
        await self._rejoin()

    async def _restart_with_loss(self, *, is_repaired: bool) -> None:
        has_lost_end = is_repaired and self._rig.chance(0.5)
        unrepaired = "kept" if has_lost_end else ""
        if is_repaired:
            self._rig.disk.put(DIRECTORY / "kept", b"")
            stored = replace(self._stored(), fenced="damage", damaged_end=(1, 1), shared_index=1, unrepaired=unrepaired)
            IntegrityFile(self._rig.disk, DIRECTORY).save(stored)
        else:
            self._durable = self._durable._replace(entries=self._durable.entries[:-1])
        self._expected_alarm = "fenced"
        await self._restart()
        require_equal("whether a lost end is reported", "log-end-lost" in self._alarms.details(), has_lost_end)
        require_equal("the reported end of a damaged log", self._own_report().damaged_end[0], int(is_repaired))
        self._rig.disk.put(DIRECTORY / "kept", None)

    async def _notice_loss(self, sign: str) -> None:
        rig = self._rig
        outage = rig.deal("outage", ("", "", "full", "moved"))
        rig.disk.capacity_bytes = 0 if outage == "full" else None
        rig.disk.hides_paths = lambda: outage == "moved"
        self._expected_alarm = "fenced"
        if sign == "notice":
            self._guard.handlers[log_guard.LOSS_KIND](2, encode(self.core.term))
        else:
            field = sign.removeprefix("running ")
            mark = replace(self._start, run_id="forgotten") if field == sign else self._marks[2]
            actual = {"runs": self._start.runs, "term": self.core.term, "index": self.core.log.last_index}
            self._marks[2] = replace(mark, **{field: actual[field] + 1})
            self._connect(2)
        await trio.sleep(PROMPT_S)
        self._check_alarm()
        if outage:
            await trio.sleep(2 * FENCED_PERIOD_S)
        rig.disk.capacity_bytes = None
        rig.disk.hides_paths = None
        await trio.sleep(PROMPT_S + (FENCED_PERIOD_S if outage else 0))
        require(self._stored().fenced, "the fence is not stored")
        if rig.chance(0.25):
            await self._restart()

    async def _requests(self) -> dict[int, bytes]:
        self._sent = []
        await trio.sleep(FENCED_PERIOD_S + PROMPT_S)
        return self._take_sent(log_guard.LOG_REQUEST_KIND)

    async def _rejoin(self) -> None:
        self._rig.note("the peers answer")
        self._lead(is_new_term=False)
        requests = await self._requests()
        require_equal("who is asked for a report", sorted(requests), [*PEERS])
        for request in self._old_requests:
            self._report(3, request)
        self._report(2, requests[2])
        self._guard.handlers[log_guard.LOSS_KIND](2, encode(self.core.term))
        self._guard.check()
        require(not self._guard.accepts(self._append()), "it follows a leader before all voters have answered")
        require("missing: 3" in self._alarms.details()["fenced"], "the alarm does not name the missing voter")

        has_other_history = self._rig.chance(0.3) and bool(self._guard.landmarks.all())
        if has_other_history:
            self._connect(3, landmarks=(Landmark(1, 999, 0),))
        self._report(3, requests[3], (999, 999) if has_other_history else None)
        last = self._leader_log[-1]
        require_equal("the floor of the fence", self.core.fence and self.core.fence.floor, (last.term, last.index))
        require(await self._requests(), "it stops asking although there is no leader")
        self._old_requests.append(requests[2])

        self._lead(is_new_term=True)
        self._deliver(self._append())
        self._report(2, requests[2], (999, 999))
        require_equal("who is asked under a leader", await self._requests(), {})
        self._check_alarm()
        await self._lift_fence()

    async def _lift_fence(self) -> None:
        evidence = self._marks[2]
        self._expected_alarm = ""
        self._rig.disk.capacity_bytes = 0 if self._rig.chance(0.25) else None
        self._write_log()
        await trio.sleep(FENCED_PERIOD_S + PROMPT_S)
        if self._rig.disk.capacity_bytes == 0:
            require("fenced" in self._alarms.details(), "it serves while its stored fence is in place")
            self._rig.disk.capacity_bytes = None
            await self._pass_period()
        stored = self._stored()
        require_equal("the stored fence", (stored.fenced, stored.damaged_end, stored.shared_index), ("", (0, 0), 0))
        self._connect(3, evidence)  # this fence has covered that loss
        await trio.sleep(PROMPT_S)

    async def _diverge(self) -> None:
        rig = self._rig
        await self._pass_period()
        await self._restart()
        sign = rig.deal("divergence", ("landmark", "entry", "entry"))
        rig.note(f"node 3 has another history, which shows in: {sign}")
        message = replace(self._append(source=3), term=self.core.term + rig.random.randrange(2))
        vote = RequestVote(0, 3, 1, self.core.term, 0, 0)
        require(self._guard.accepts(vote), "a vote request is dropped without a cause")
        if sign == "landmark":
            self._connect(3, landmarks=(Landmark(1, 999, 0),))
            for ignored in (vote, replace(message, term=self.core.term - 1)):
                require(not self._guard.accepts(ignored), "a node with another history is heard")
            self._check_alarm()
        else:
            other = Entry(len(self._leader_log), self.core.term + 1, b"other")
            message = replace(message, term=other.term, entries=(*self._leader_log[:-1], other))
        await trio.sleep(PROMPT_S)
        last = message.entries[-1]
        snapshot = InstallSnapshot(0, 3, 1, message.term, Base(last.index, last.term), 0, b"", total_bytes=1, round=1)
        messages: tuple[Message, ...] = (message, snapshot)
        require(not self._guard.accepts(rig.deal("message", messages)), "a leader with another history is followed")
        await self._check_diverged()

    async def _check_diverged(self) -> None:
        self._expected_alarm = "log-diverged"
        for _ in range(2):
            self._guard.handlers[log_guard.LOSS_KIND](2, encode(self.core.term))
            await trio.sleep(PROMPT_S)
            self._check_alarm()
            require(not self._guard.accepts(RequestVote(0, 2, 1, 999, 0, 0)), "a diverged node takes messages")
            require_equal("the end of a diverged log in a report", self._own_report().position, (0, 0))
            await self._restart()

    async def _grow_unknowingly(self) -> None:
        """Let a sole voter learn that it has forgotten the addition of others."""
        rig = self._rig
        rig.note("a sole voter meets a peer")
        self._guard.landmarks.committed([Entry(1, 1, b"alone")])
        await self._pass_period()
        require_equal("the files of a node without peers", rig.files(), {})
        self._connect(2, lineage=Lineage(voters=(1,)), configuration_index=5)
        self._connect(2, lineage=Lineage(voters=EVERYONE.voters), configuration_index=0)
        self._check_alarm()

        has_led_alone = rig.deal("has led alone", (True, False))
        self._expected_alarm = "fenced"
        landmarks = (Landmark(1, 1, 0),) if has_led_alone else ()
        self._connect(2, landmarks=landmarks, lineage=Lineage(voters=EVERYONE.voters), configuration_index=5)
        if has_led_alone:
            await self._check_diverged()
            return
        for _ in range(2):
            await self._requests()
            require(self.core.fence and self.core.fence.floor is None, "it rejoins without the forgotten voters")
            await self._restart()

        rig.note("a sole voter that has never had peers is repaired")
        IntegrityFile(rig.disk, DIRECTORY).save(Integrity(formats.INTEGRITY, fenced="damage"))
        await self._restart()
        await self._requests()
        self._write_log()
        await self._requests()
        self._expected_alarm = ""
        self._check_alarm()
