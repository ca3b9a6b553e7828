"""Finds contradictions across logs, which ids and real time tie together.

Theory of operation
-------------------
Ids increase across the whole service, so the known entries of all logs have one order, in which the k-th has *rank* k.
A window of lengths in one log maps to a window of ranks: "at least n" means that the last known entry up to n was
written, and "at most n" that the first known entry after n was not. An operation takes effect at one instant, so it has
the intersection of its windows in all logs, including the one that the existence of its actor implies. These windows
are checked like those of one log (``first_window_conflict``). Ids must also be unique.

Together with the partitions this is exact if every entry is known, except for two replies whose possible lengths are
not an interval: a stored response (any length from the first use on is accepted), and a chat list that omits a chat
that the caller joined and left (any length is accepted). These cases and holes only make the check more permissive.
"""

from __future__ import annotations

import bisect
import itertools
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from operator import attrgetter
from typing import NamedTuple

from harness.chat.oracle.claims import Claim, Claimed, first_window_conflict
from harness.chat.oracle.commands import DIRECTORY, Target, actor_of, is_rejected, is_reuse, log_name
from harness.chat.oracle.contradictions import (
    Assertion,
    Contradiction,
    Nogood,
    Occurred,
    Shows,
    Statement,
    by_statement,
    cover,
    irreducible,
    preference,
)
from harness.chat.oracle.evidence import Evidence, ObservedLog
from harness.chat.oracle.history_records import Call, call_order
from spec import chat as spec

SUBJECT = "the service"
_POSITION = attrgetter("entry.seq")


class Bound(NamedTuple):
    """An entry and its rank, which is its position among the entries of all logs in id order. Ordered by rank."""

    rank: int
    log: int
    entry: spec.Message


class _Window(NamedTuple):
    """Bounds on when an operation took effect: the entry ``low`` was already written, and the entry ``high`` was not.

    If the bounds describe the first of several requests with one transaction id, ``uses`` has all requests that may
    have been first, and ``call`` is the earliest. Its call time is a lower bound, and its return time bounds nothing.
    """

    call: Call
    low: Bound | None
    high: Bound | None
    uses: tuple[Call, ...] = ()

    @property
    def is_empty(self) -> bool:
        """Whether the bounds contradict each other. A write has its own entry as both bounds, which is allowed."""
        return self.low is not None and self.high is not None and self.high.rank < self.low.rank

    @property
    def claimed(self) -> Claimed:
        """These bounds, expressed as bounds on the length of the log that merges all known entries in id order."""
        most = None if self.high is None else self.high.rank - 1
        if self.low is None or self.uses:
            return Claimed(self.call, Claim(most, 0))
        return Claimed(self.call, Claim(most, self.low.rank))


class _Ranks:
    """The known entries of all logs, numbered in id order."""

    def __init__(self, logs: Mapping[int, ObservedLog]) -> None:
        entries = [(key, entry) for key, log in logs.items() for entry in log.known.values()]
        # The first message of a chat has the chat's id, even if no reply shows it.
        entries += [(key, _creation_stub(key)) for key, log in logs.items() if key != DIRECTORY and log.is_hole(1)]
        # Each user whose creation no reply shows gets a log with one entry.
        entries += [(_user_log(user), _creation_stub(user)) for user in logs[DIRECTORY].unplaced]

        by_id = sorted((entry.message_id, key, entry) for key, entry in entries)
        self.bounds = [Bound(rank, key, entry) for rank, (_, key, entry) in enumerate(by_id, start=1)]
        self._of_log: dict[int, list[Bound]] = defaultdict(list)
        for bound in sorted(self.bounds, key=_POSITION):
            self._of_log[bound.log].append(bound)

    def reached(self, log: int, length: int) -> Bound | None:
        """Return the last known entry of ``log`` at a position up to ``length``, or None."""
        bounds = self._of_log[log]
        count = bisect.bisect_right(bounds, length, key=_POSITION)
        if count == 0:
            return None
        return bounds[count - 1]

    def not_reached(self, log: int, length: int) -> Bound | None:
        """Return the first known entry of ``log`` at a position beyond ``length``, or None."""
        bounds = self._of_log[log]
        count = bisect.bisect_right(bounds, length, key=_POSITION)
        if count == len(bounds):
            return None
        return bounds[count]


def _creation_stub(new_id: int) -> spec.Message:
    """Return a placeholder for the creation of a chat or a user, of which only the id is known."""
    return spec.Message(1, new_id, "create", 0, "", "")


def _user_log(user: int) -> int:
    """Return a key, distinct from all real logs, for a log that holds only this user's creation."""
    return DIRECTORY - 1 - user


def find_cross_log_contradiction(evidence: Evidence) -> Contradiction | None:
    """Return a minimal contradiction that spans several logs, or None. Each log must be consistent by itself."""
    ranks = _Ranks(evidence.logs)
    duplicate = _duplicate_id(ranks)
    if duplicate is not None:  # ranks mean nothing unless ids are unique
        return _contradiction_for(duplicate, evidence)

    windows = [_window(evidence, ranks, call) for call in evidence.calls]
    windows += _first_uses(evidence, ranks)
    windows += _unobserved_creations(evidence, ranks)

    empty = next((_empty_window_conflict(window) for window in windows if window.is_empty), None)
    out_of_order = _order_violation(windows)
    candidates = [_contradiction_for(nogood, evidence) for nogood in (empty, out_of_order) if nogood]
    return min(filter(None, candidates), key=preference, default=None)


def _duplicate_id(ranks: _Ranks) -> Nogood | None:
    """Return a conflict for the first two entries, in any logs, that share an id; None if all ids are unique."""
    for first, second in itertools.pairwise(ranks.bounds):
        if first.entry.message_id == second.entry.message_id:
            places = (
                f"at {first.entry.seq} in {log_name(first.log)} and at {second.entry.seq} in {log_name(second.log)}"
            )
            reason = f"id {first.entry.message_id} was assigned twice: {places}"
            return Nogood(_statements(first, second), "duplicate-id", reason)
    return None


def _window(evidence: Evidence, ranks: _Ranks, call: Call) -> _Window:
    """Return the newest entry that must precede an operation, and the oldest that cannot, across all logs."""
    lows: list[Bound | None] = []
    highs: list[Bound | None] = []
    for log, claim in evidence.claims.get(call, {}).items():
        if claim.least:
            lows.append(ranks.reached(log, claim.least))
        if claim.most is not None:
            highs.append(ranks.not_reached(log, claim.most))

    # A write of unknown outcome took effect when its entry, which another reply shows, was appended.
    if call in evidence.bound and call not in evidence.repeated:
        log, position = evidence.bound[call]
        highs.append(ranks.not_reached(log, position - 1))

    # An operation follows its caller's creation, unless the caller was rejected as unknown.
    if call in evidence.actors:
        user, exists = evidence.actors[call]
        if exists:
            lows.append(_user_creation(evidence, ranks, user))
        else:
            highs.append(_user_creation(evidence, ranks, user))

    if call.target is Target.NEW_CHAT and is_reuse(call.reply) and not evidence.responses_expire:
        # An earlier request used this transaction id, so the chat that it created already existed.
        # If the transaction created two chats, that is a separate contradiction.
        created = evidence.written.get(call.scope, [])
        if len(created) == 1:
            lows.append(ranks.reached(created[0].log, 1))
    return _intersection(call, lows, highs)


def _first_uses(evidence: Evidence, ranks: _Ranks) -> Iterator[_Window]:
    """Yield bounds on when each repeated transaction first took effect."""
    for uses in evidence.scopes.values():
        if len(uses) < 2:
            continue
        for use in uses:
            if not is_reuse(use.reply):
                yield _first_use(evidence, ranks, use)


def _first_use(evidence: Evidence, ranks: _Ranks, use: Call) -> _Window:
    """Return bounds on when a retried transaction first took effect, derived from ``use``, one of its requests.

    A retry gets the stored response, so the log length in its reply is the length at the first attempt.
    """
    lows: list[Bound | None] = []
    highs: list[Bound | None] = []
    for log, claim in evidence.claims.get(use, {}).items():
        if use.is_no_op:
            lows.append(ranks.reached(log, claim.least))
            highs.append(ranks.not_reached(log, claim.least))
        elif claim.entries:
            highs.append(ranks.not_reached(log, claim.least - 1))

    # The request got no reply, but another reply shows its entry.
    if use in evidence.bound:
        log, position = evidence.bound[use]
        highs.append(ranks.not_reached(log, position - 1))

    actor = actor_of(use.command)
    if use.reply is not None and actor is not None:
        if is_rejected(use.reply, "unknown-user"):
            highs.append(_user_creation(evidence, ranks, actor))
        else:
            lows.append(_user_creation(evidence, ranks, actor))

    # Any identical request may have been the first, so only the earliest call bounds the time.
    identical = tuple(other for other in evidence.uses(use) if other.command == use.command)
    return _intersection(min(identical, key=call_order), lows, highs, identical)


def _unobserved_creations(evidence: Evidence, ranks: _Ranks) -> Iterator[_Window]:
    """Yield a time bound for each user or chat that exists although no reply shows its creation.

    A request of unknown outcome must have created it, so it cannot be older than the earliest such request.
    """
    for log, observed in evidence.logs.items():
        creators = [call for call in observed.fillers if call.target is not Target.CHAT]
        if not creators:
            continue

        created_logs = []
        if log == DIRECTORY:
            created_logs = [_user_log(user) for user in observed.unplaced]
        elif observed.is_hole(1):
            created_logs = [log]

        first = min(creators, key=call_order)
        for key in created_logs:
            yield _Window(first, low=None, high=ranks.not_reached(key, 0), uses=(first,))


def _user_creation(evidence: Evidence, ranks: _Ranks, user: int) -> Bound | None:
    """Return the entry that created a user, or None if nothing shows that the user exists."""
    if user in evidence.users:
        return ranks.reached(DIRECTORY, evidence.users[user])
    return ranks.reached(_user_log(user), 1)


def _intersection(
    call: Call, lows: Sequence[Bound | None], highs: Sequence[Bound | None], uses: tuple[Call, ...] = ()
) -> _Window:
    """Return the window from the highest of ``lows`` to the lowest of ``highs``, ignoring None in both."""
    low = max(filter(None, lows), default=None)
    high = min(filter(None, highs), default=None)
    return _Window(call, low, high, uses)


def _empty_window_conflict(window: _Window) -> Nogood:
    """Return the conflict for an operation that must take effect after one entry, yet before an older entry."""
    call, low, high, uses = window
    assert low is not None
    assert high is not None
    anomaly = "wrong-rejection" if isinstance(call.reply, spec.Rejected) else "torn-read"
    reason = f"operation {call.index} must take effect after {_describe(low)} but before the older {_describe(high)}"
    calls = uses or (call,)
    return Nogood(_statements(low, high, *calls), anomaly, reason)


def _order_violation(windows: Sequence[_Window]) -> Nogood | None:
    """Return a conflict if an operation must precede an entry that already existed when it was called; else None."""
    claimed = [window.claimed for window in windows]
    conflict = first_window_conflict(claimed)
    if conflict is None:
        return None

    # Different windows can make equal claims, so they are looked up by identity.
    window_of = dict(zip(map(id, claimed), windows, strict=True))
    earlier = window_of[id(conflict.earlier)]
    later = window_of[id(conflict.later)]
    assert earlier.low is not None
    assert later.high is not None

    anomaly = "order-across-chats"
    if any(is_rejected(call.reply, "unknown-user") for call in (later.call, *later.uses)):
        anomaly = "wrong-rejection" if later.is_empty else "stale-read"  # stale: correct in an older state
    elif earlier.low.log == later.high.log:
        anomaly = "read-from-the-future"

    reason = (
        f"when operation {earlier.call.index} returned, {_describe(earlier.low)} existed; "
        f"operation {later.call.index} was called later but must take effect before {_describe(later.high)}, "
        "which is not newer"
    )
    return Nogood(_statements(earlier.low, later.high, earlier.call, later.call, *later.uses), anomaly, reason)


def _statements(low: Bound, high: Bound, *calls: Call) -> frozenset[Statement]:
    """Return the facts that the entries ``low`` and ``high`` exist and that ``calls`` happened as recorded."""
    occurred = [Occurred(call.index) for call in calls]
    return frozenset({Shows(low.log, low.entry), Shows(high.log, high.entry), *occurred})


def _describe(bound: Bound) -> str:
    return f"entry {bound.entry.seq} of {log_name(bound.log)} (id {bound.entry.message_id})"


def _contradiction_for(nogood: Nogood, evidence: Evidence) -> Contradiction | None:
    """Return a minimal set of operations whose replies imply all the conflicting facts in ``nogood``, or None."""
    assertions = []
    for call in evidence.calls:
        made = frozenset(statement for statement in nogood.statements if _implies(evidence, call, statement))
        if made:
            assertions.append(Assertion(call, Claim(), made, (nogood,), SUBJECT))
    return irreducible(cover(nogood, by_statement(assertions)))


def _implies(evidence: Evidence, call: Call, statement: Statement) -> bool:
    """Return whether ``statement`` says that this operation happened, or names an entry that it proves to exist."""
    if not isinstance(statement, Shows):
        return statement == Occurred(call.index)

    # A user whose creation no reply shows is proved to exist by its own operations.
    actor, exists = evidence.actors.get(call, (0, False))
    if exists and statement.log == _user_log(actor):
        return True

    claim = evidence.claims.get(call, {}).get(statement.log)
    if claim is None:
        return False
    proves_creation = claim.least > 0 and statement.entry == _creation_stub(statement.log)
    return proves_creation or statement.entry in claim.entries
