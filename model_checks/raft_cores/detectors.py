"""Compares the detectors of ``telegraft.impl.raft`` with ``telegraft.spec.raft.obligations.detection``.

A run that the specification allows has nothing to detect, so it shows only false alarms. A *probe* shows the rest: it
gives a copy of a core an input from another history, or starts a core from a disk whose parts do not belong together.
The inputs lie on both sides of each boundary of the log, and the run continues unchanged.
"""

from collections.abc import Callable, Iterator, Sequence
from copy import deepcopy
from functools import partial
from itertools import product

from msgspec.structs import replace

from telegraft.impl.raft import Core, ProtocolViolation, divergence
from telegraft.impl.raft.divergence import Landmark
from telegraft.impl.raft.events import Event, Persisted, Receive
from telegraft.impl.raft.log import RaftLog
from telegraft.impl.raft.messages import (
    NOBODY,
    AppendEntries,
    AppendEntriesResponse,
    Base,
    Entry,
    HardState,
    InstallSnapshot,
    Message,
    NodeId,
)
from telegraft.model_checks.conformance import refinement_mapping
from telegraft.model_checks.conformance.lockstep import Lockstep
from telegraft.model_checks.raft_cores.contract import CoreContract
from telegraft.model_checks.raft_cores.member import Member
from telegraft.spec.raft.obligations import detection
from telegraft.spec.raft.obligations.detection import Claim, Witness, facts
from telegraft.spec.raft.rules import common_length
from telegraft.spec.raft.state import Image, Server

Probe = Callable[[], None]
"""Raises ``Breach``."""

PROBED_ROUNDS = 4
"""How many of a leader's latest rounds a follower pretends to answer."""


class AppliedEntries:
    """The landmarks of one node, kept as a driver keeps them, and the entries that they summarize."""

    def __init__(self) -> None:
        self.landmarks = divergence.Landmarks(())
        self.indexes: list[int] = []

    @property
    def last_index(self) -> int:
        return self.indexes[-1] if self.indexes else 0

    def add(self, entries: Sequence[Entry]) -> None:
        self.landmarks.committed(entries)
        self.indexes += [entry.index for entry in entries if entry.index > self.last_index]

    def restart(self) -> None:
        self.landmarks = divergence.Landmarks(self.landmarks.all())


def contradicts(core: Core, message: Message) -> bool:
    return isinstance(message, AppendEntries | InstallSnapshot) and bool(divergence.contradiction(core, message))


def forks(log: Sequence[Entry], index: int) -> Iterator[list[Entry]]:
    """Yield logs that share the entries before ``index``: with no other entry, other values, and other terms."""
    yield list(log)
    shared = list(log[: index - 1])
    rest = log[index - 1 :]
    lowest_term = shared[-1].term if shared else 1
    yield shared + [Entry(entry.index, entry.term, b"fork") for entry in rest]
    yield shared + [Entry(entry.index, entry.term + 1, b"fork") for entry in rest]
    if rest[0].term > lowest_term:
        yield shared + [Entry(entry.index, lowest_term, b"fork") for entry in rest]


class Probes:
    """The probes of one running node. They are valid until its next step."""

    def __init__(
        self,
        lockstep: Lockstep,
        committed: Sequence[Entry],
        member: Member,
        contract: CoreContract,
        applied: AppliedEntries,
    ) -> None:
        self._lockstep = lockstep
        self._committed = committed
        self._core = member.core
        self._entries = member.written_entries
        self._contract = contract
        self._applied = applied
        server = lockstep.server(member.node_id)
        self._server: Server = server._replace(log=tuple(server.log))

    def _immutable(self) -> dict[int, object]:
        """Return a memo for ``deepcopy`` that shares what no step changes."""
        values = (self._core.settings, self._core.configuration, self._core.log.base, *self._entries)
        return {id(value): value for value in values}

    def _stops(self, event: Event) -> bool:
        try:
            deepcopy(self._core, self._immutable()).step(event)
        except ProtocolViolation:
            return True
        return False

    # --- its own disk ------------------------------------------------------------------------------------------------

    def starts(self) -> Iterator[Probe]:
        log = self._core.log
        terms = (log.last_term - 1, log.last_term)
        snapshot_indexes = sorted({0, log.base.index - 1, log.base.index})
        applied_indexes = sorted({log.base.index - 1, log.base.index, log.last_index, log.last_index + 1})
        for values in product(terms, snapshot_indexes, applied_indexes):
            if min(values) >= 0:
                yield partial(self._start, *values)

    def _start(self, term: int, snapshot_index: int, applied_index: int) -> None:
        core = self._core
        base = core.log.base
        snapshot = self._base_of(self._entries, snapshot_index) if snapshot_index else None
        refuses = False
        try:
            type(core)(core.settings, HardState(term), self._entries[base.index :], applied_index, base, snapshot)
        except ProtocolViolation:
            refuses = True
        image = Image(term, NOBODY, self._server.log, base.index)
        constants = self._lockstep.constants
        detection.check_start(constants, core.node_id, image, snapshot_index, applied_index, refuses=refuses)

    def _base_of(self, log: Sequence[Entry], index: int) -> Base:
        return Base(index, log[index - 1].term, self._core.configuration)

    def syncs(self) -> Iterator[Probe]:
        for writes in range(len(self._server.disk) + 1):
            yield partial(self._sync, writes)

    def _sync(self, writes: int) -> None:
        sequence = self._lockstep.durable[self._core.node_id] + writes
        detection.check_sync(self._server, writes, stops=self._stops(Persisted(sequence)))

    # --- a follower's disk -------------------------------------------------------------------------------------------

    def losses(self) -> Iterator[Probe]:
        server = self._server
        rounds = range(1, server.round + 1)[-PROBED_ROUNDS:]
        for peer, number in product(self._core.progress, rounds):
            acknowledged = server.match_index[peer - 1]
            for index in range(max(acknowledged - 1, 1), min(acknowledged + 1, len(server.log)) + 1):
                yield partial(self._reject, peer, index, number)

    def _reject(self, peer: NodeId, index: int, number: int) -> None:
        core, contract = deepcopy((self._core, self._contract), self._immutable())
        rejection = AppendEntriesResponse(
            group=core.settings.group,
            source=peer,
            target=core.node_id,
            term=core.term,
            success=False,
            index=index,
            hint_index=0,
            hint_term=0,
            round=number,
            incarnation=core.progress[peer].incarnation,
        )
        event = Receive(rejection)
        contract.check(event, core.step(event))

    # --- another leader ----------------------------------------------------------------------------------------------

    def contradictions(self) -> Iterator[Probe]:
        in_log = common_length([self._server.log, tuple(self._lockstep.committed)])
        for (log, message), known_index in product(self._messages(in_log), sorted({0, in_log})):
            yield partial(self._contradict, log, message, known_index)

    def _contradict(self, log: Sequence[Entry], message: AppendEntries | InstallSnapshot, known_index: int) -> None:
        core = self._core
        reports = bool(divergence.contradiction(core, message, known_index))
        committed = max(self._server.commit_index, known_index)
        detection.check_contradiction(self._server, committed, core.log.evicted, _claim(log, message), reports=reports)

    def stops(self) -> Iterator[Probe]:
        for log, message in self._messages(self._server.commit_index):
            yield partial(self._stop, log, message)
            if isinstance(message, AppendEntries) and len(message.entries) > 1 and log == self._entries:
                yield partial(self._stop, log, replace(message, entries=message.entries[1:]))

    def _stop(self, log: Sequence[Entry], message: AppendEntries | InstallSnapshot) -> None:
        detection.check_stop(self._server, _claim(log, message), stops=self._stops(Receive(message)))

    def _messages(self, committed: int) -> Iterator[tuple[list[Entry], AppendEntries | InstallSnapshot]]:
        """Yield the logs of other leaders, each with a message about the entry at which it forks."""
        core = self._core
        own = core.log
        others = [node_id for node_id in range(1, 4) if node_id not in (core.node_id, core.leader_id)]
        senders = [(others[0], core.term - 1), (others[0], core.term), (others[0], core.term + 1)]
        if core.leader_id not in (NOBODY, core.node_id):
            senders.append((core.leader_id, core.term))

        boundaries = (own.base.index - 1, own.base.index, own.evicted, core.commit_index, committed)
        indexes = {index for boundary in boundaries for index in (boundary, boundary + 1)}
        for index in sorted(indexes.intersection(range(1, own.last_index + 1))):
            for log, (source, term) in product(forks(self._entries, index), senders):
                if log[index - 1].term <= term:
                    sent = [entry for entry in log if entry.term <= term]
                    yield from ((sent, message) for message in self._messages_about(sent, index, source, term))

    def _messages_about(
        self, log: Sequence[Entry], index: int, source: NodeId, term: int
    ) -> Iterator[AppendEntries | InstallSnapshot]:
        core = self._core
        header = (core.settings.group, source, core.node_id, term)
        yield InstallSnapshot(*header, base=self._base_of(log, index), offset=0, data=b"", total_bytes=1, round=1)
        for previous in range(max(index - 2, 0), index + 1):
            append = AppendEntries(
                *header,
                prev_log_index=previous,
                prev_log_term=log[previous - 1].term if previous else 0,
                entries=tuple(log[previous : previous + 2]),
                leader_commit=0,
                round=1,
            )
            yield append
        yield replace(append, entries=(), prev_log_checksum=divergence.checksum_at(RaftLog(log[:index]), index))

    # --- another committed log ---------------------------------------------------------------------------------------

    def conflicts(self) -> Iterator[Probe]:
        """Compare forks of the committed log with this node, and with one that has applied all of it in one batch."""
        committed = self._committed
        for applied in (self._applied, _replay(committed, restart_index=0)):
            witness = _witness(applied, committed)
            landmarks = applied.landmarks.all()
            for index in range(1, len(committed) + 1):
                for log, length in product(forks(committed[: index + 1], index), (index, index + 1)):
                    yield partial(_conflict, witness, landmarks, log[:length], index - 1)


def _conflict(here: Witness, own: Sequence[Landmark], log: Sequence[Entry], restart_index: int) -> None:
    peer = _replay(log, restart_index)
    there = _witness(peer, log)
    other = peer.landmarks.all()
    detection.check_summary(len(own))
    detection.check_conflict(here, there, reports=bool(divergence.conflict(own, other)))
    detection.check_conflict(there, here, reports=bool(divergence.conflict(other, own)))


def _witness(applied: AppliedEntries, log: Sequence[Entry]) -> Witness:
    return Witness(refinement_mapping.log(log[: applied.last_index]), applied.indexes)


def _replay(log: Sequence[Entry], restart_index: int) -> AppliedEntries:
    """Apply a log as a node does that restarts midway and at the end, and each time begins with the first entry."""
    applied = AppliedEntries()
    for length in (restart_index, len(log)):
        applied.add(log[:length])
        applied.restart()
    applied.add(log[:1])
    return applied


ProbeKind = Callable[[Probes], Iterator[Probe]]

PROBE_KINDS: tuple[ProbeKind, ...] = (
    Probes.starts,
    Probes.syncs,
    Probes.losses,
    Probes.contradictions,
    Probes.stops,
    Probes.conflicts,
)


def _claim(entries: Sequence[Entry], message: AppendEntries | InstallSnapshot) -> Claim:
    log = refinement_mapping.log(entries)
    if isinstance(message, InstallSnapshot):
        return Claim(message.source, message.term, log, facts(log, [message.base.index], with_values=False))
    previous = facts(log, [message.prev_log_index], with_values=message.prev_log_checksum is not None)
    return Claim(message.source, message.term, log, previous, facts(log, [entry.index for entry in message.entries]))
