"""The fast path: finds one order of all operations in near-linear time and replays it on the specification.

Theory of operation
-------------------
All logs together are one append-only log (``global_log``), and a length of one log is a window of ranks in it:

* An operation that wrote an entry is the author of that rank.
* Any other reply observed a rank in the intersection of the windows of its claims. A stored response gives only a lower
  bound.
* The actor's creation precedes the operation, unless the reply is ``unknown-user``, in which case it follows it.
* A chat list holds only at ranks where the caller is a member of exactly the listed chats. If these form several
  ranges, which is rare, it becomes a ``Predicate``, and ``linearizability.log`` finds the order.

Otherwise one sweep finds the order that ``linearizability.log`` would: each entry is written as early as the calls
allow, and each observer sees the highest rank in its window that was written before its call. Operations are numbered
in call order, and these numbers serve as instants. The sweep ignores return times.

The replay then checks every reply and every interval. An order that passes proves the history valid however it was
found, so ``valid`` depends only on the replay, the decoder and the raw scan in ``evidence``. If there is no order or it
fails, this module gives no verdict and the search decides. Few valid histories need that: those with a transaction
consumed by an unknown command, with a leave of unknown outcome that only a chat list shows, or with expired responses.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Callable, Sequence
from itertools import accumulate, islice
from typing import Any

from harness.chat.oracle.claims import NO_CLAIM
from harness.chat.oracle.commands import (
    MEMBERSHIP,
    Scope,
    Target,
    is_rejected,
    is_reuse,
    log_of,
    may_add_member,
    rules_versions,
)
from harness.chat.oracle.directory_size import ANY_SIZE
from harness.chat.oracle.evidence import READ, Evidence
from harness.chat.oracle.global_log import GlobalLog
from harness.chat.oracle.history_records import Call
from harness.chat.oracle.incremental_spec import IncrementalSpec
from linearizability import Operation, Verdict
from linearizability.fast_check import FastResult
from linearizability.history import OK
from linearizability.limits import gc_paused, ticking
from linearizability.log.claims import NO_BOUND, Append, Claims, Observation, Predicate, Range
from linearizability.log.solver import Solution, order_of, solve
from spec import chat as spec

METHOD = "chain of all logs"

NO_AUTHOR = -1


def check_total_order(operations: Sequence[Operation], tick: Callable[[], None]) -> FastResult | None:
    """Return ``valid`` with a replayed order of the operations, or None if no order was found.

    The operations must be in call order. Raise ``HistoryError`` for a malformed one.
    """
    with gc_paused():
        order = _replayed_order(operations, tick)  # everything else is freed before the garbage collector resumes
    if order is None:
        return None
    return FastResult(Verdict.VALID, METHOD, _Ordered(operations, order), is_replayed=True)


class _Ordered(Sequence[Operation]):
    """A lazy view of the operations in the order of ``numbers``; most callers never read it."""

    def __init__(self, operations: Sequence[Operation], numbers: Sequence[int]) -> None:
        self._operations = operations
        self._numbers = numbers

    def __len__(self) -> int:
        return len(self._numbers)

    def __getitem__(self, index: Any) -> Any:
        return self._operations[self._numbers[index]]


def _replayed_order(operations: Sequence[Operation], tick: Callable[[], None]) -> list[int] | None:
    """Guess an order of the operations, and return their indices in it if a replay confirms it; otherwise None."""
    log = GlobalLog(Evidence(operations, tick, raw=True))
    if not _is_supported(log.evidence) or not log.build():
        return None

    order = _Schedule(log).order()
    if order is None or replay_error(log, order) is not None:
        return None
    return order


def _is_supported(evidence: Evidence) -> bool:
    """Return whether this fast path applies: no replies conflict, and each operation has a reply or never returned."""
    if any(log.variants or log.length > len(evidence.operations) for log in evidence.logs.values()):
        return False

    for call in evidence.decoded.values():
        op = call.operation
        if call.reply is None:
            if op.outcome is OK or op.ret is not None:
                return False
            continue

        first_claim = next(iter(evidence.claims[call].values()), NO_CLAIM)  # an impossible reply marks all its claims
        if op.outcome is not OK or first_claim.flaw is not None:
            return False
        if isinstance(call.reply, spec.Messages):
            return False  # a page is decoded only if the first pass found something wrong with it
    return True


class _Schedule:
    """Orders the operations by where each one wrote or observed the global log, which merges all logs."""

    def __init__(self, log: GlobalLog) -> None:
        self._log = log
        self._evidence = log.evidence
        self._authors = [NO_AUTHOR] * log.end  # operation numbers by rank, from 1
        self._observers: list[int] = []  # numbers of the other operations, ascending
        self._least: list[int] = []  # for each observer, the first rank of its window
        self._beyond: list[int] = []  # and the first rank after it
        self._predicates: list[Predicate] = []  # observers with several windows
        self._first_ranks: dict[Scope, int] = {}  # caches ``_first_rank``

        # By user: the ranks at which its chats change, and its chats from each of these ranks on.
        self._chats: dict[int, tuple[list[int], list[frozenset[int]]]] = defaultdict(lambda: ([0], [frozenset()]))
        for rank, chat, user, kind in log.moves:
            since, chats = self._chats[user]
            since.append(rank)
            if MEMBERSHIP[kind].after:
                chats.append(chats[-1] | {chat})
            else:
                chats.append(chats[-1] - {chat})

    def order(self) -> list[int] | None:
        """Return the operation numbers in an order that fits all reported lengths, or None if none was found."""
        # The loop runs once per operation, so it uses local names and inlines ``_observe``.
        evidence = self._evidence
        all_ranks = self._log.ranks
        authors = self._authors
        observers = self._observers
        least = self._least
        beyond = self._beyond

        for number, raw in enumerate(ticking(evidence.raw, evidence.tick)):
            if raw is None:  # the raw scan left it to the decoder
                if not self._add(number, evidence.decoded[number]):
                    return None
                continue

            message_id, chat, length, _, _ = raw
            ranks = all_ranks[chat]
            if message_id == READ:
                # A read falls between the last entry that it saw and the chat's next one.
                observers.append(number)
                least.append(ranks[length])
                beyond.append(ranks[length + 1])
            else:
                authors[ranks[length]] = number

        if NO_AUTHOR in authors[1:]:  # rank 0 is the empty log
            return None

        # The sweep is faster, but allows only one window per operation.
        order = self._solve() if self._predicates else self._sweep()
        if order is None:
            return None
        return self._first_uses_first(order)

    def _add(self, number: int, call: Call) -> bool:
        """Record where an operation wrote or read the merged log of all chats. Return False if no position fits."""
        log = self._log
        if call in log.authors:
            key, position = log.authors[call]
            self._authors[log.ranks[key][position]] = number
            return True

        if call.reply is None:
            # An unanswered request that wrote no entry matters only if it stored a response for its retries.
            if call in self._evidence.repeated and call not in log.retries:
                window = self._first_use_window(call)
                if window is not None:
                    self._observe(number, *window)
            return True

        least, most = self._reply_window(call)
        if isinstance(call.reply, spec.Chats):
            ranges = self._list_ranges(call.command.actor, call.reply, least, most)  # type: ignore[union-attr]
            if not ranges:
                return False
            if len(ranges) > 1:
                self._predicates.append(Predicate(call.operation, "the caller was a member of these chats", ranges))
                return True
            least, most = ranges[0]

        if least > most:
            return False
        self._observe(number, least, most)
        return True

    def _reply_window(self, call: Call) -> tuple[int, int]:
        """Return the least and greatest length of the merged log at which an operation can get its recorded reply.

        The operation must not have written an entry.
        """
        log = self._log
        least = 0
        most = NO_BOUND
        for key, claim in self._evidence.claims[call].items():
            ranks = log.ranks[key]
            if ranks[claim.least] > least:
                least = ranks[claim.least]
            if ranks[claim.least + 1] <= most:
                most = ranks[claim.least + 1] - 1

        # An operation follows its caller's creation, unless the caller was rejected as unknown.
        actor_created = log.users.get(getattr(call.command, "actor", -1))
        if actor_created is not None:
            if is_rejected(call.reply, "unknown-user"):
                most = min(most, actor_created - 1)
            elif actor_created > least:
                least = actor_created

        if call not in log.retries:
            return least, most
        if not is_reuse(call.reply):  # a stored response can be returned at any later time
            return least, NO_BOUND

        # A transaction can be reused only after its first use.
        if call.scope not in self._first_ranks:
            self._first_ranks[call.scope] = self._first_rank(call)
        return max(least, self._first_ranks[call.scope]), most

    def _observe(self, number: int, least: int, most: int) -> None:
        """Record that operation ``number`` ran while the merged log had between ``least`` and ``most`` entries."""
        self._observers.append(number)
        self._least.append(least)
        self._beyond.append(min(most + 1, self._log.end))

    def _list_ranges(self, actor: int, reply: spec.Chats, least: int, most: int) -> tuple[Range, ...]:
        """Return the ranges of lengths of the merged log at which ``actor`` can get the chat list ``reply``.

        Only lengths from ``least`` to ``most`` are considered. A *period* is a range in which the actor joins and
        leaves no chat.
        """
        starts, chats = self._chats[actor]
        period = bisect_right(starts, least) - 1
        if period + 1 == len(starts) or starts[period + 1] > most:
            return (Range(least, most),)  # the actor's chats do not change here; the replay compares them with the list

        listed = frozenset([item.chat_id for item in reply.items])
        ranges: list[Range] = []
        while period < len(starts) and starts[period] <= most:
            until = starts[period + 1] - 1 if period + 1 < len(starts) else NO_BOUND
            first = max(least, starts[period])
            last = min(most, until)
            if chats[period] == listed and first <= last:
                ranges.append(Range(first, last))
            period += 1
        return tuple(ranges)

    def _first_use_window(self, call: Call) -> tuple[int, int] | None:
        """Return the least and greatest length of the merged log at which a retried request can first have run.

        ``call`` is that first attempt, which has an unknown outcome and wrote nothing. Return None if no reply requires
        it to have run, or if no length is found at which it would have changed nothing.
        """
        most = NO_BOUND
        for use in self._evidence.uses(call):
            if use.reply is not None and use.is_no_op:
                first, last = self._log.window(log_of(use.command), use.reply.as_of)
                if not is_reuse(use.reply):  # the stored response reports the length at the first use
                    return first, last
                most = min(most, last)

        must_have_run = most != NO_BOUND or call in self._log.consumers
        if not must_have_run or call.target is not Target.CHAT:
            return None

        # Take the last ranks at which the command is a no-op: a join by a member, or anything else by a non-member.
        period_starts, chats = self._chats[call.command.actor]  # type: ignore[union-attr]
        for period in reversed(range(bisect_right(period_starts, most))):
            is_member = log_of(call.command) in chats[period]
            if is_member == may_add_member(call.command):
                return period_starts[period], most
            most = period_starts[period] - 1
        return None

    def _first_rank(self, call: Call) -> int:
        """Return the length of the global log when the transaction of an operation was first used."""
        log = self._log
        uses = self._evidence.uses(call)
        first = next(use for use in uses if use not in log.retries)
        if first in log.authors:
            key, position = log.authors[first]
            return log.ranks[key][position]

        if first.reply is not None:
            least, _ = log.window(log_of(first.command), first.reply.as_of)
        else:
            least, _ = self._first_use_window(first) or (0, NO_BOUND)
        return least

    def _sweep(self) -> list[int]:
        """Return the operation numbers in the order that writes each entry as early as possible.

        Operations are numbered in call order, so the numbers also serve as times. An *observer* is an operation that
        wrote nothing, and its *window* is the range of ranks, or positions in the merged log, that fit its reply.
        """
        authors = self._authors
        observers = self._observers

        # An observer keeps the entry after its window from being written before the observer's call.
        not_before = [*authors, len(self._evidence.operations)]
        for number, beyond in zip(observers, self._beyond, strict=True):
            if number > not_before[beyond]:
                not_before[beyond] = number
        next_writes = islice(accumulate(not_before, max), 1, None)  # by rank, when the next entry is written

        order: list[int] = []
        waiting: defaultdict[int, list[int]] = defaultdict(list)  # observers, by the first rank of their window
        next_observer = 0
        count = len(observers)
        for rank, next_write in enumerate(next_writes):
            if rank:
                order.append(authors[rank])
            if rank in waiting:
                order += waiting[rank]

            # Observers that are called before the next write see this rank, or wait for their window.
            while next_observer < count and observers[next_observer] <= next_write:
                least = self._least[next_observer]
                if least <= rank:
                    order.append(observers[next_observer])
                else:
                    waiting[least].append(observers[next_observer])
                next_observer += 1
        return order

    def _solve(self) -> list[int] | None:
        """Return the operation numbers in an order found by the general log solver, or None if it finds none.

        Unlike ``_sweep``, the solver handles replies that fit several separate ranges of the merged log.
        """
        operations = self._evidence.operations
        appends = [Append(operations[number], rank, rank) for rank, number in enumerate(self._authors[1:], 1)]
        appends.sort(key=lambda append: (append.op.call, append.op.index))
        observations = [
            Observation(operations[number], least, beyond - 1)
            for number, least, beyond in zip(self._observers, self._least, self._beyond, strict=True)
        ]

        solution = solve(Claims(appends, observations, self._predicates))
        if not isinstance(solution, Solution):
            return None
        number_of = {op.index: number for number, op in enumerate(operations)}
        return [number_of[op.index] for op in order_of(solution)]

    def _first_uses_first(self, order: list[int]) -> list[int]:
        """Return ``order`` with each original request moved ahead of its retries, which saw the same log lengths."""
        repeated = {number: call for number, call in self._evidence.decoded.items() if call in self._evidence.repeated}
        earliest: dict[Scope, int] = {}  # by transaction, the request that comes first in ``order``
        original_of: dict[int, int] = {}  # retry -> the original request to insert before it
        for number in filter(repeated.__contains__, order):
            call = repeated[number]
            ordered_first = earliest.setdefault(call.scope, number)
            if ordered_first != number and call not in self._log.retries:
                original_of[ordered_first] = number
        if not original_of:
            return order

        already_placed = set(original_of.values())
        result: list[int] = []
        for number in order:
            if number in original_of:
                result.append(original_of[number])
            if number not in already_placed:
                result.append(number)
        return result


def replay_error(log: GlobalLog, order: Sequence[int]) -> str | None:
    """Replay an order of operation numbers on the specification. Return why it is invalid, or None if it is valid."""
    evidence = log.evidence
    operations = evidence.operations
    raw_claims = evidence.raw
    service = IncrementalSpec({call.scope for call in evidence.repeated}, evidence.logs)
    post = service.post
    length_for = service.length_for

    is_placed = bytearray(len(operations))
    latest = 0  # the highest number replayed so far, which is the latest call
    for number in ticking(order, evidence.tick):
        if is_placed[number]:
            return f"operation {operations[number].index} takes effect twice"
        is_placed[number] = True

        if number >= latest:
            latest = number
        else:
            op = operations[number]
            if op.ret is not None and op.ret < operations[latest].call:
                return f"operation {op.index} is ordered after one that was called after it returned"

        raw = raw_claims[number]
        if raw is None:
            matches = _replay_call(log, service, evidence.decoded[number])
        else:
            message_id, chat, length, actor, detail = raw
            if detail is None:  # a read or a redundant join
                matches = length_for(actor, chat) == length
            elif isinstance(detail, str):  # the kind of an appended message
                matches = post(message_id, chat, length, actor, detail)
            else:  # a member list
                matches = length_for(actor, chat) == length and service.members(chat) == detail
        if not matches:
            return f"the specification gives operation {operations[number].index} a different reply"

    if not service.matches_known_entries:
        return "the specification writes a different message than a reply showed"
    return _omission_error(operations, is_placed)


def _omission_error(operations: Sequence[Operation], is_placed: bytearray) -> str | None:
    """Describe the first successful operation that an order leaves out, if there is one."""
    omitted = is_placed.find(False)
    while omitted >= 0:
        if operations[omitted].outcome is OK:
            return f"operation {operations[omitted].index} is ok but never takes effect"
        omitted = is_placed.find(False, omitted + 1)
    return None


def _replay_call(log: GlobalLog, service: IncrementalSpec, call: Call) -> bool:
    """Apply a decoded operation. Return whether it gets its recorded reply, if it has one."""
    versions = rules_versions(call.command)
    rules_version = versions[0]
    proposed_id = 0
    if call in log.authors:
        rules_version = versions[-1]  # it succeeded, so the most permissive rules explain it best
        key, position = log.authors[call]
        entry = log.evidence.logs[key].known.get(position)
        if entry is not None:
            proposed_id = entry.message_id

    reply = service.apply(call.command, proposed_id, rules_version)
    if call.reply is None:
        return True
    if isinstance(call.reply, spec.Chats) and call.reply.as_of == ANY_SIZE:
        reply = reply._replace(as_of=ANY_SIZE)
    return type(reply) is type(call.reply) and reply == call.reply
