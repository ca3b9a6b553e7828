"""Prepares the calls of a history for the specification, with the hints that the other replies give.

The specification needs the id that the leader proposed for a write, its *stamp*. An answered write has it in its reply.
A write without a reply takes the reply of a retry, or the id with which a read shows it. That fixes the order of nearly
all writes. The others are *free*: each may have filled a *hole*, a position that no reply shows, or never have
happened.

A hint only narrows the orders to try. None excuses a reply.
"""

import enum
import math
from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass, replace
from itertools import accumulate

from linearizability import Operation
from linearizability.limits import ticking
from telegraft.harness.chat.oracle.commands import (
    DIRECTORY,
    Scope,
    Target,
    acknowledged_entry,
    entry_of,
    is_ban,
    is_reuse,
    log_of,
)
from telegraft.harness.chat.oracle.creations import Creations
from telegraft.harness.chat.oracle.evidence import Evidence, Sighting, reports_whole_length
from telegraft.harness.chat.oracle.history_records import Call
from telegraft.spec import chat as spec

NEXT_ID = 0
"""The stamp with which a write gets the least unused id."""


@dataclass(eq=False, slots=True)
class Request:
    """A call, and what the whole history says about it. This is the input of the model's ``step``."""

    call: Call
    evidence: Evidence
    expected: spec.Reply | None  # its own reply, or a retry's; None allows any
    not_before_ns: int
    stamps: tuple[int, ...] = (NEXT_ID,)
    transaction: Sequence[Request] = ()  # all calls with its transaction id, if there are several
    must_append: bool = False  # it has no reply, and matters only if it appends an entry
    may_expire: bool = False  # the stored response of its transaction may have expired
    is_free: bool = False  # the hints do not determine its effect
    is_redundant: bool = False  # it need not have happened, and no order needs it

    @property
    def only_reads(self) -> bool:
        if self.is_redundant or self.call.is_query:
            return True
        return self.call.is_no_op and not self.transaction and not self.may_show_upgrade

    @property
    def may_show_upgrade(self) -> bool:
        """Whether it may be the first call under newer rules. Even a rejection then changes what can follow."""
        return self.depends_on_rules and not self.evidence.is_relaxed

    @property
    def depends_on_rules(self) -> bool:
        return self.evidence.depends_on_rules(self.call.command)

    @property
    def is_unseen_text(self) -> bool:
        return self.is_free and self.must_append and not self.transaction and type(self.call.command) is spec.Send

    def operation(self) -> Operation:
        """Return the operation for the search. Its reply is part of this request."""
        return replace(self.call.operation, call=self.not_before_ns, input=self, output=None)


def requests_of(evidence: Evidence) -> list[Request]:
    """Return a request for each call, in the order of ``not_before_ns``."""
    requests = {}
    for call in ticking(evidence.calls, evidence.tick):
        request = requests[call] = Request(call, evidence, call.reply, call.operation.call)
        if call.is_query:
            request.is_redundant = not call.is_certain
        elif entry := acknowledged_entry(call.command, call.reply):
            request.stamps = _stamps_for(call, [entry.message_id])

    hints = _Hints(evidence)
    for calls in ticking(list(evidence.transactions.values()), evidence.tick):
        if len(calls) > 1 or not calls[0].is_answered:
            hints.add_transaction([requests[call] for call in calls])
    free = [request for request in requests.values() if request.is_free]
    _assign_creators(evidence, free)
    _delay_until_holes(evidence, [request for request in free if request.is_free and request.must_append])
    return sorted(requests.values(), key=lambda request: request.not_before_ns)


def _stamps_for(call: Call, ids: Sequence[int]) -> tuple[int, ...]:
    if is_ban(call.command):  # it may append a removal first, which then takes the stamp
        return (*ids, *[entry_id - 1 for entry_id in ids])
    return tuple(ids)


class _Source(enum.Enum):
    """What tells the effect of a transaction's lost calls."""

    RETRY = "another attempt was answered"
    READ = "a read shows its entry"
    NOTHING = "no reply shows an effect"
    AMBIGUOUS = "a reply shows an entry, which may be that of a second execution"


class _Hints:
    """Infers what the writes without a reply did."""

    def __init__(self, evidence: Evidence) -> None:
        self._evidence = evidence
        self._creations = Creations(evidence)
        self._read: dict[Scope, list[Sighting]] = defaultdict(list)  # the entries that no reply acknowledges
        self._anonymous: dict[int, list[int]] = defaultdict(list)  # by log, the ids of entries without a transaction
        for sighting in evidence.sightings:
            if sighting.scope is None:
                self._anonymous[sighting.log].append(sighting.entry_id)
            elif sighting.message is not None:
                self._read[sighting.scope].append(sighting)

    def add_transaction(self, requests: Sequence[Request]) -> None:
        """Set the hints of all requests with one transaction id."""
        if len(requests) > 1:
            for request in requests:
                request.transaction = requests

        read = self._read.get(requests[0].call.scope, [])
        executed = [request for request in requests if request.call.is_answered and not is_reuse(request.expected)]
        if not _has_one_outcome(requests, executed, read):
            self._leave_open(requests, read)
            return

        _mark_repeated_attempts(requests)
        lost = [request for request in requests if request.call.is_lost and not request.is_redundant]
        match self._source_for(lost, executed, read):
            case _Source.RETRY:
                _follow_retry(lost, executed[0])
            case _Source.READ:
                _follow_read(lost, read[0])
            case _Source.NOTHING:
                self._free_all(lost, is_reused=any(request.call.is_answered for request in requests))
            case _Source.AMBIGUOUS:
                self._leave_open(requests, read)

    def _source_for(self, lost: Sequence[Request], executed: Sequence[Request], read: Sequence[Sighting]) -> _Source:
        # A retry may come after the stored response has expired. Its entry is then a second one, not the lost call's.
        ids = [stamp for request in executed for stamp in request.stamps if stamp != NEXT_ID]
        ids += [sighting.entry_id for sighting in read]
        if lost and ids and self._evidence.may_be_repeated(lost[0].call, ids[0]):
            return _Source.AMBIGUOUS
        if executed:
            return _Source.RETRY
        return _Source.READ if read else _Source.NOTHING

    def _free_all(self, lost: Sequence[Request], *, is_reused: bool) -> None:
        """Free the lost calls of a transaction whose effect no reply shows."""
        # Another request may have been told that the transaction id was in use. A lost call explains that even if it
        # was rejected. Otherwise, a lost call that appended nothing might as well never have happened.
        for request in lost:
            self._set_free(request, must_append=not is_reused)
            if len(lost) == 1 and not is_reused:  # nobody needs its stored response
                request.transaction = ()

    def _leave_open(self, requests: Sequence[Request], read: Sequence[Sighting]) -> None:
        """Infer nothing about a transaction with several outcomes, or with calls of which only a part is known."""
        may_expire = self._evidence.may_expire([request.call for request in requests])
        ids = {sighting.entry_id for sighting in read}.union(*(request.stamps for request in requests)) - {NEXT_ID}
        for request in requests:
            request.is_free = True
            request.may_expire = may_expire
            if request.expected is None:
                request.stamps = (NEXT_ID, *_stamps_for(request.call, sorted(ids)), *self._unclaimed_ids(request.call))

    def _set_free(self, request: Request, *, must_append: bool) -> None:
        """Let a lost call take an unused id, or any shown one that it may have assigned. Without either, drop it."""
        unclaimed = self._unclaimed_ids(request.call)
        request.must_append = must_append
        request.stamps = (NEXT_ID, *unclaimed)

        # A lost creation of a chat whose id occurs nowhere changes no reply, so it needs no unused id. One of a user
        # may: it takes a name, and it lengthens the directory.
        if must_append and request.call.target is not Target.CHAT:
            if not unclaimed:
                request.not_before_ns = self._creations.not_before_ns(request.call)
            if not self._creations.matters_without_id(request.call):
                request.stamps = tuple(unclaimed)
        request.is_redundant = not request.stamps
        request.is_free = not request.is_redundant

    def _unclaimed_ids(self, call: Call) -> list[int]:
        """Return the ids in the history that this call may have assigned, although no reply says so."""
        if call.target is Target.CHAT:
            return self._anonymous[log_of(call.command)] if is_ban(call.command) else []
        return self._creations.ids_for(call)


def _assign_creators(evidence: Evidence, free: Sequence[Request]) -> None:
    """Fix the creator of each id that only one call can have assigned. Drop the writes to chats without any."""
    claimants = defaultdict(list)
    for request in free:
        for stamp in request.stamps if request.call.target is not Target.CHAT else ():
            claimants[stamp].append(request)

    # A list shows the chat "pie", and only one lost call asked for that name. So that call created it.
    for new_id, (creator, *rivals) in claimants.items():
        if new_id in evidence.by_id and not rivals and creator.must_append:
            creator.stamps = (new_id,)
            creator.is_free = False

    # A lost send names a chat that no reply shows and no call can have created. So it appended nothing.
    for request in free:
        log = log_of(request.call.command)
        if request.must_append and log != DIRECTORY and log not in evidence.by_id and log not in claimants:
            request.is_free = False
            request.is_redundant = True


def _has_one_outcome(requests: Sequence[Request], executed: Sequence[Request], read: Sequence[Sighting]) -> bool:
    """Return whether the replies show at most one outcome of a transaction, and each call is answered or lost."""
    outcomes = {(request.call.request, request.expected) for request in executed}
    if len(outcomes) + len(read) > 1:
        return False
    return all(request.call.is_answered or request.call.is_lost for request in requests)


def _mark_repeated_attempts(requests: Sequence[Request]) -> None:
    """Make each lost call redundant that repeats an earlier one, because the first can have its effect."""
    first = {request.call.request: request for request in reversed(requests)}
    for request in requests:
        if request.call.is_lost:
            request.is_redundant = first[request.call.request] is not request


def _follow_retry(lost: Sequence[Request], answered: Request) -> None:
    """Give a lost call the reply of its retry. One with another body was refused or never arrived, so drop it."""
    for request in lost:
        if request.call.request == answered.call.request:
            request.expected = answered.expected
            request.stamps = answered.stamps
        else:
            request.is_redundant = True


def _follow_read(lost: Sequence[Request], sighting: Sighting) -> None:
    """Give the id of an entry that was read to the lost call that wrote it."""
    message = sighting.message
    assert message is not None

    # Lost calls may share a transaction id and differ in their texts. The entry's text picks one, unless it is erased.
    authors = [request for request in lost if entry_of(request.call.command).text == message.text]
    if not authors or spec.is_deleted(entry_of(authors[0].call.command)):
        authors = list(lost)

    for request in lost:
        request.is_redundant = True
    for request in authors:
        request.is_redundant = False
        request.must_append = len(authors) == 1
        request.is_free = len(authors) > 1
        request.stamps = _stamps_for(request.call, [sighting.entry_id])


def _delay_until_holes(evidence: Evidence, free: Sequence[Request]) -> None:
    """Delay each free write until its log can next have a hole. If reads show everything, that is after them."""
    delayed = [request for request in free if request.stamps == (NEXT_ID,) or request.call.target is Target.DIRECTORY]
    holes = {log: _Holes(evidence, log) for log in {log_of(request.call.command) for request in delayed}}
    if not holes:
        return

    for call, lengths in ticking(list(evidence.lengths.items()), evidence.tick):
        for log, length in lengths:
            if log in holes and reports_whole_length(call):
                holes[log].observe(length, evidence.first_call(call).operation.call)
    for request in delayed:
        request.not_before_ns = holes[log_of(request.call.command)].next_after(request.not_before_ns)


class _Holes:
    """The times at which a log can have got an entry that no reply shows.

    Adjacent holes form one *gap*, and the end of the log is the last gap. If replies show positions 1, 4 and 5, the
    gaps begin at 2 and 6. Once the reply that shows position 4 has returned, a new call can only fill the second. If a
    read that began at time 90 still saw a length of 5, that cannot happen before 90.
    """

    def __init__(self, evidence: Evidence, log: int) -> None:
        entries = evidence.by_position[log]
        self._first_positions = sorted(seq + 1 for seq in (0, *entries) if seq + 1 not in entries)
        self._empty_at_ns = [-math.inf] * len(self._first_positions)

        after_gaps = sorted(seq for seq in entries if seq > 1 and seq - 1 not in entries)
        self._filled_by_ns = list(accumulate((entries[seq].call.end_ns for seq in after_gaps), max))
        assert len(self._filled_by_ns) == len(self._first_positions) - 1  # the last gap is never full

    def observe(self, length: int, called_ns: int) -> None:
        """Note that the log had this length at some time after ``called_ns``."""
        gap = bisect_right(self._first_positions, length)
        if gap < len(self._empty_at_ns) and called_ns > self._empty_at_ns[gap]:
            self._empty_at_ns[gap] = called_ns

    def next_after(self, time_ns: int) -> int:
        """Return the earliest time at which a write that was called at ``time_ns`` can fill a hole."""
        gap = bisect_left(self._filled_by_ns, time_ns)
        return int(max(time_ns, self._empty_at_ns[gap]))
