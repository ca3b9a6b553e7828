"""Proposes writes on the leader and responds once their entries are applied.

A write starts in ``execute``; ``telegraft.impl.node.requests.request_routing`` handles forwarding and retries. If the
entry applied at the write's index has the term in which it was accepted, the state machine's response is returned;
otherwise the write was lost. A leader change fails all writes in the log with ``LeaderChanged``, since the next leader
may still commit them.

Concurrent writes share an entry, and thus the cost of stamping, replicating and applying it. A write stays unencoded in
the queue until the driver takes it, so each has its own deadline and outcome. One that times out or is cancelled in the
queue is withdrawn and *not done*. One that times out in the log is *unknown*;
``telegraft.impl.node.replication.admission_control`` rejects writes early to avoid that.

Followers forward writes one by one. If the leader refuses a shared entry, each of its writes is proposed alone.
"""

from collections.abc import Callable, Sequence
from typing import Any

import msgspec

from telegraft.impl.node import reasons
from telegraft.impl.node.alarms import Alarms
from telegraft.impl.node.replication.admission_control import PendingWrite
from telegraft.impl.node.replication.driver import Driver
from telegraft.impl.node.replication.futures import CLOSED, LeaderChanged, Tokens
from telegraft.impl.node.requests.request_routing import RequestKind, RequestRouter
from telegraft.impl.node.service import NotDone, OutcomeUnknown, detached
from telegraft.impl.node.state_machine import Application
from telegraft.impl.raft.events import Accepted, Refused, Token
from telegraft.impl.raft.messages import Base, Entry
from telegraft.impl.runtime.event_loop import current_time
from telegraft.impl.runtime.limits import DEFAULT_LIMITS, Limits

QUEUE_FULL_DETAIL = "the leader is overloaded: too many writes are queued"


class WritesStatistics(msgspec.Struct):
    """Counts of writes by outcome since process start, and of writes now waiting (a batch counts once)."""

    waiting: int = 0  # awaiting an outcome (gauge)
    in_log: int = 0  # waiting writes that are in the log (gauge)
    applied: int = 0  # answered by the state machine, also if the request had ended before
    refused: int = 0  # before they were in the log
    lost: int = 0  # in the log, and replaced there by another leader's entry
    overtaken: int = 0  # in the log when this node lost its leadership, or when a snapshot replaced their entries
    shared_entries: int = 0  # unapplied entries of this leader that several requests share (gauge)


class Writes:
    """Proposes this node's writes to the Raft core, and matches each with its state machine response."""

    def __init__(
        self, driver: Driver, tokens: Tokens, application: Application, alarms: Alarms, limits: Limits = DEFAULT_LIMITS
    ) -> None:
        self.kind = RequestKind(
            0,
            self.write,
            application.encode_command,
            application.decode_command,
            application.encode_response,
            application.decode_response,
            submit=self.submit,
            hides_outcome=application.hides_outcome,
            may_repeat=application.may_repeat,
        )
        self._driver = driver
        self._queue = driver.write_queue
        self._tokens = tokens
        self._application = application
        self._alarms = alarms
        self._limits = limits

        # A group is the writes of one entry. The core knows it by the token of its first write.
        self._proposed: dict[Token, list[PendingWrite]] = {}  # until the core answers, in the same turn
        self._by_index: dict[int, tuple[int, list[PendingWrite]]] = {}  # log index -> (term, group)
        self._extra_writes: dict[int, int] = {}  # log index -> the writes after the first, for groups of this term
        self._counters = WritesStatistics()

    async def execute(self, command: Any, deadline: float, requests: RequestRouter) -> Any:
        """Execute a client's write and return the state machine's response.

        The router, ``requests``, forwards the write if another node leads, and retries it after a leader change. Raises
        ``NotDone`` or ``OutcomeUnknown``.
        """
        if requests.open >= requests.max_open:
            self._alarms.check_in_service()
            return await requests.run_on_leader(self.kind, command, deadline)

        # Nearly every first attempt succeeds, so retries are set up only after a failure. The write still counts
        # towards the router's limit on open requests.
        requests.open += 1
        try:
            if self._driver.core.role == "leader":
                return await self.write(command, deadline)
            self._alarms.check_in_service()
            return await requests.ask(self.kind, command, deadline)
        except (NotDone, OutcomeUnknown, LeaderChanged) as error:
            failure = detached(error)
        finally:
            requests.open -= 1
        return await requests.run_on_leader(self.kind, command, deadline, failed=failure)

    async def write(self, command: Any, deadline: float, batch_size: int = 0) -> Any:
        """Propose a command, which may be a batch of client writes, without retries, and return its response.

        Raises ``NotDone``, ``OutcomeUnknown`` or ``LeaderChanged``.
        """
        write = self.submit(command, deadline, None, batch_size)
        try:
            outcome = await write.outcome()
        except BaseException:  # nobody waits for the write, so it need not reach the log
            self._withdraw(write)
            raise
        finally:
            write.value = CLOSED

        if isinstance(outcome, Exception):
            raise detached(outcome)
        return outcome

    def submit(
        self, command: Any, deadline: float, respond: Callable[[Any], None] | None, batch_size: int = 0
    ) -> PendingWrite:
        """Queue a write, or reject it. Its outcome is passed to ``respond``, or else can be awaited from the result."""
        shared_bytes = self._application.shared_bytes(command)
        if not shared_bytes:
            self._application.encode_command(command)  # if this fails, it must fail the caller and not the driver

        now_s = current_time()
        tokens = self._tokens
        tokens.last += 1
        write = PendingWrite(tokens.last, command, batch_size, shared_bytes, now_s, self._time_out)
        write.respond = respond
        try:
            if self._alarms.blocking is not None:  # saves a call
                self._alarms.check_in_service()
            if self._queue.wait_s(now_s) > self._limits.long_wait_s:
                raise NotDone(reasons.OVERLOADED, QUEUE_FULL_DETAIL)
        except NotDone as error:
            self._refuse(write, detached(error))
        else:
            self._driver.propose(write)
            tokens.deadlines.watch(write, deadline, now_s)
        return write

    def overload(self, count: int, now_s: float) -> NotDone | None:
        """Return the error with which to reject ``count`` writes if the queue is overloaded, or else None."""
        if self._queue.wait_s(now_s) <= self._limits.long_wait_s:
            return None
        self._counters.refused += count
        return NotDone(reasons.OVERLOADED, QUEUE_FULL_DETAIL)

    def _time_out(self, write: PendingWrite) -> None:
        _end(write, self._late(write))

    def _late(self, write: PendingWrite) -> OutcomeUnknown | NotDone:
        """Return the error for a timed-out write, withdrawing it if it is not in the log yet."""
        if write.token not in self._queue:
            return OutcomeUnknown(
                "the write is in the leader's log, but was not committed in time; it may still commit"
            )
        self._withdraw(write)
        return NotDone(reasons.OVERLOADED, "the write did not reach the leader's log in time")

    def _withdraw(self, write: PendingWrite) -> None:
        if write.token in self._queue:
            self._queue.remove([write])

    def _refuse(self, write: PendingWrite, error: NotDone) -> None:
        assert write.value is None, "a write ends once"
        self._withdraw(write)
        self._counters.refused += write.batch_size or 1
        _end(write, error)

    # --- from the queue to the log -----------------------------------------------------------------------------------

    def take_proposals(self, room: int, room_bytes: int) -> tuple[tuple[Token, bytes], ...]:
        """Remove the oldest writes from the queue, and return their entries as (token, payload) pairs for the core.

        The log has room for ``room`` more entries and ``room_bytes`` more bytes, which only the last entry may exceed.
        A write takes the room of an entry even if it shares one, because the limit is one on work.
        """
        assert not self._proposed, "the core accepts or refuses each proposal in the same turn"
        queue = self._queue
        if self._driver.core.role != "leader":  # only a leader may stamp entries
            for token in [*queue]:
                self.refused(Refused(token, reasons.NOT_LEADER))

        room -= sum(self._extra_writes.values())
        room_bytes = min(room_bytes, self._limits.max_group_bytes)
        may_share = True
        proposals = []
        while queue and room > 0 and room_bytes > 0:
            group = queue.next_group(room if may_share else 1, room_bytes)
            assert 0 < len(group) <= room, "a group fits into the log"
            first = group[0]
            try:
                payload = self.encode_entry(group)
            except NotDone as error:
                if len(group) == 1:
                    self._refuse(first, detached(error))
                else:
                    may_share = False  # the refusal may concern only some of the writes, or only their sharing
                continue

            queue.remove(group)
            self._proposed[first.token] = group
            proposals.append((first.token, payload))
            room -= len(group)
            room_bytes -= len(payload)
        return tuple(proposals)

    def encode_entry(self, group: Sequence[PendingWrite]) -> bytes:
        """Return the payload of the entry for one or more writes. Raises ``NotDone``."""
        application = self._application
        if len(group) == 1:
            return application.to_entry(group[0].command)
        return application.to_entry(application.combine([write.command for write in group]))

    # --- results of the core and the state machine -------------------------------------------------------------------

    def accepted(self, accepted: Accepted) -> None:
        """Record the log position that the Raft core gave an entry, so that ``applied`` can respond to its writes."""
        group = self._proposed.pop(accepted.token, None)
        if group is not None:
            self._by_index[accepted.index] = (accepted.term, group)
            if len(group) > 1:
                self._extra_writes[accepted.index] = len(group) - 1

    def refused(self, refused: Refused) -> bool:
        """Report ``NotDone`` to a queued write, or to all writes of a proposal. Return False if it was neither."""
        token = refused.token
        group = [self._queue[token]] if token in self._queue else self._proposed.pop(token, [])
        for write in group:
            self._refuse(write, NotDone(refused.reason, f"the leader rejected the write: {refused.reason}"))
        return bool(group)

    def leader_changed(self) -> None:
        """After a leader change, raise ``LeaderChanged`` in every waiting write that is already in the log."""
        self._extra_writes.clear()  # these entries may be discarded, and must not hold room in a later term
        for _, group in self._by_index.values():
            self._fail_as_overtaken(group)

    def restored(self, base: Base) -> None:
        """Raise ``LeaderChanged`` in waiting writes whose entries a restored snapshot replaced, so they are retried."""
        replaced = [index for index in self._by_index if index <= base.index]
        for index in replaced:
            _, group = self._by_index.pop(index)
            self._extra_writes.pop(index, None)
            self._fail_as_overtaken(group)

    def _fail_as_overtaken(self, group: Sequence[PendingWrite]) -> None:
        """Fail the waiting writes with ``LeaderChanged``, because this node cannot tell whether their entry commits."""
        for write in group:
            if write.value is None:
                self._counters.overtaken += write.batch_size or 1
                _end(write, LeaderChanged())

    def applied(self, entries: Sequence[Entry], replies: Sequence[Any]) -> None:
        """Give each write whose log index was just applied its response, or ``NotDone`` if it was overwritten."""
        if not self._by_index:
            return
        for entry, reply in zip(entries, replies, strict=True):
            logged = self._by_index.pop(entry.index, None)
            if logged is None:
                continue

            term, group = logged
            self._extra_writes.pop(entry.index, None)
            if self._alarms.blocking is not None:  # the response may come from a damaged state
                for write in group:
                    _end(write, OutcomeUnknown("the leader went out of service before it responded"))
            # Another term at this index would mean that a later leader has replaced the entry.
            elif term == entry.term and reply is not None:
                self._answer(group, reply)
            else:
                for write in group:
                    self._counters.lost += write.batch_size or 1
                    _end(write, NotDone(reasons.LOST_LEADERSHIP, "the write was overwritten by another leader's entry"))

    def _answer(self, group: Sequence[PendingWrite], reply: Any) -> None:
        """Give each write of an entry its part of the state machine's response."""
        if len(group) == 1:
            self._counters.applied += group[0].batch_size or 1
            _end(group[0], reply)
            return

        position = 0
        for write in group:
            if write.batch_size:
                _end(write, reply[position : position + write.batch_size])
                position += write.batch_size
            else:
                _end(write, reply[position])
                position += 1
        self._counters.applied += position

    def check_invariants(self) -> None:
        """Assert that each waiting write is in one place, from which it will get its outcome."""
        core = self._driver.core
        assert not self._proposed, "between turns, a write is either queued or in the log"
        assert self._extra_writes.keys() <= self._by_index.keys(), "only unapplied entries hold room"
        assert core.role == "leader" or not self._extra_writes, "no entry holds room beyond its term"
        for write in self._queue.values():
            assert write.value is None, "a write that has ended never reaches the log"

        for index, (term, group) in self._by_index.items():
            assert index > self._driver.catch_up.applied_index, "writes end when their index is applied or restored"
            for write in group:
                assert write.token not in self._queue, "a write is proposed once"
                if write.value is None:
                    assert (core.role, core.term) == ("leader", term), "a leader change ends the writes in the log"
                    assert self._extra_writes.get(index, 0) == len(group) - 1, "each write of an entry holds room"

    def statistics(self) -> WritesStatistics:
        in_log = sum(write.value is None for _, group in self._by_index.values() for write in group)
        waiting = len(self._queue) + sum(map(len, self._proposed.values())) + in_log
        return msgspec.structs.replace(
            self._counters, waiting=waiting, in_log=in_log, shared_entries=len(self._extra_writes)
        )


def _end(write: PendingWrite, outcome: object) -> None:
    """Give a write its outcome, unless it has timed out, was cancelled or was overtaken."""
    if write.value is not None:
        return
    respond = write.respond
    if respond is None:
        write.wake(outcome)
        return

    write.value = CLOSED
    write.respond = None  # frees the request, since the heap of deadlines keeps the write for a while
    respond(outcome)
