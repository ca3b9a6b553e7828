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
)
from harness.chat.oracle.evidence import Evidence, ObservedLog
from harness.chat.oracle.history_records import Call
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
        most = None if self.high is None else self.high.rank - 1
        return Claimed(self.call, Claim(most, 0 if self.low is None or self.uses else self.low.rank))


class _Ranks:
    """The known entries of all logs, numbered in id order."""

    def __init__(self, logs: Mapping[int, ObservedLog]) -> None:
        entries = [(key, entry) for key, log in logs.items() for entry in log.known.values()]
        # The first message of a chat has the chat's id, even if no reply shows it.
        entries += [(key, _unobserved(key)) for key, log in logs.items() if key != DIRECTORY and log.is_hole(1)]
        # Each user whose creation no reply shows gets a log with one entry.
        entries += [(_user_log(user), _unobserved(user)) for user in logs[DIRECTORY].unplaced]
        entries.sort(key=lambda pair: (pair[1].message_id, pair[0], pair[1].seq))
        self.bounds = [Bound(rank, key, entry) for rank, (key, entry) in enumerate(entries, start=1)]
        self._of_log: dict[int, list[Bound]] = defaultdict(list)
        for bound in sorted(self.bounds, key=_POSITION):
            self._of_log[bound.log].append(bound)

    def reached(self, log: int, length: int) -> Bound | None:
        """Return the last known entry of ``log`` at a position up to ``length``, or None."""
        at = bisect.bisect_right(self._of_log[log], length, key=_POSITION)
        return self._of_log[log][at - 1] if at > 0 else None

    def not_reached(self, log: int, length: int) -> Bound | None:
        """Return the first known entry of ``log`` at a position beyond ``length``, or None."""
        at = bisect.bisect_right(self._of_log[log], length, key=_POSITION)
        return self._of_log[log][at] if at < len(self._of_log[log]) else None


def _unobserved(new_id: int) -> spec.Message:
    """Return a placeholder for the creation of a chat or a user, of which only the id is known."""
    return spec.Message(1, new_id, "create", 0, "", "")


def _user_log(user: int) -> int:
    """Return a key, distinct from all real logs, for a log that holds only this user's creation."""
    return DIRECTORY - 1 - user


def find_cross_log_contradiction(evidence: Evidence) -> Contradiction | None:
    """Return a minimal contradiction that spans several logs, or None. Each log must be consistent by itself."""
    ranks = _Ranks(evidence.logs)
    twice = _duplicate_id(ranks)
    if twice is not None:
        return _contradiction_for(twice, evidence)
    windows = [_window(evidence, ranks, call) for call in evidence.calls]
    windows += _first_uses(evidence, ranks)
    empty = next((_empty_window(w) for w in windows if w.is_empty), None)
    found = (_contradiction_for(nogood, evidence) for nogood in (empty, _order_violation(windows)) if nogood)
    return min(filter(None, found), key=lambda c: (c.detected_ns, len(c.assertions)), default=None)


def _duplicate_id(ranks: _Ranks) -> Nogood | None:
    for (_, one_log, one), (_, other_log, other) in itertools.pairwise(ranks.bounds):
        if one.message_id == other.message_id:
            places = f"at {one.seq} in {log_name(one_log)} and at {other.seq} in {log_name(other_log)}"
            reason = f"id {one.message_id} was assigned twice: {places}"
            return Nogood(frozenset({Shows(one_log, one), Shows(other_log, other)}), "duplicate-id", reason)
    return None


def _window(evidence: Evidence, ranks: _Ranks, call: Call) -> _Window:
    """Return the tightest bounds on when an operation took effect, combining what it proves about all logs."""
    lows: list[Bound | None] = []
    highs: list[Bound | None] = []
    for log, claim in evidence.claims.get(call, {}).items():
        if claim.least:
            lows.append(ranks.reached(log, claim.least))
        if claim.most is not None:
            highs.append(ranks.not_reached(log, claim.most))
    if call in evidence.bound and call not in evidence.repeated:
        log, position = evidence.bound[call]
        highs.append(ranks.not_reached(log, position - 1))
    if call in evidence.actors:
        user, exists = evidence.actors[call]
        (lows if exists else highs).append(_existence(evidence, ranks, user))
    if call.target is Target.NEW_CHAT and is_reuse(call.reply) and not evidence.responses_expire:
        # The first use came earlier and created this chat. Two chats would be a separate contradiction.
        made = evidence.written.get(call.scope, [])
        if len(made) == 1:
            lows.append(ranks.reached(made[0][0], 1))
    return _intersection(call, lows, highs)


def _first_uses(evidence: Evidence, ranks: _Ranks) -> Iterator[_Window]:
    """Yield bounds on when each reused transaction id first took effect, and when unseen creations happened.

    The first request with the id saw the log length that its response reports, after the earliest identical call. A
    creation that no reply shows follows the earliest call that can have caused it.
    """
    for same in evidence.scopes.values():
        if len(same) < 2:
            continue
        for use in same:
            if is_reuse(use.reply):
                continue
            lows: list[Bound | None] = []
            highs: list[Bound | None] = []
            for log, claim in evidence.claims.get(use, {}).items():
                if use.is_no_op:
                    lows.append(ranks.reached(log, claim.least))
                    highs.append(ranks.not_reached(log, claim.least))
                elif claim.entries:
                    highs.append(ranks.not_reached(log, claim.least - 1))
            if use in evidence.bound:
                log, position = evidence.bound[use]
                highs.append(ranks.not_reached(log, position - 1))
            actor = actor_of(use.command)
            if use.reply is not None and actor is not None:
                (highs if is_rejected(use.reply, "unknown-user") else lows).append(_existence(evidence, ranks, actor))
            uses = tuple(c for c in same if c.command == use.command)
            yield _intersection(min(uses, key=lambda c: (c.operation.call, c.index)), lows, highs, uses)
    for log, observed in evidence.logs.items():
        unobserved = [log] if observed.is_hole(1) else []
        if log == DIRECTORY:
            unobserved = [_user_log(user) for user in observed.unplaced]
        sources = [c for c in evidence.logs[log].fillers if c.target is not Target.CHAT]
        if sources:
            first = min(sources, key=lambda c: (c.operation.call, c.index))
            for key in unobserved:
                yield _intersection(first, [], [ranks.not_reached(key, 0)], (first,))


def _existence(evidence: Evidence, ranks: _Ranks, user: int) -> Bound | None:
    """Return the entry that created a user."""
    if user in evidence.users:
        return ranks.reached(DIRECTORY, evidence.users[user])
    return ranks.reached(_user_log(user), 1)


def _intersection(
    call: Call, lows: Sequence[Bound | None], highs: Sequence[Bound | None], uses: tuple[Call, ...] = ()
) -> _Window:
    return _Window(call, max(filter(None, lows), default=None), min(filter(None, highs), default=None), uses)


def _empty_window(window: _Window) -> Nogood:
    call, low, high, uses = window
    assert low is not None
    assert high is not None
    anomaly = "wrong-rejection" if isinstance(call.reply, spec.Rejected) else "torn-read"
    reason = f"operation {call.index} must take effect after {_describe(low)} but before the older {_describe(high)}"
    return Nogood(_statements(low, high, *(uses or [call])), anomaly, reason)


def _order_violation(windows: Sequence[_Window]) -> Nogood | None:
    claimed = [w.claimed for w in windows]
    conflict = first_window_conflict(claimed)
    if conflict is None:
        return None
    one, other = (next(w for w, c in zip(windows, claimed, strict=True) if c is b) for b in conflict)
    low, high = one.low, other.high
    assert low is not None
    assert high is not None
    anomaly = "order-across-chats"
    if any(is_rejected(call.reply, "unknown-user") for call in (other.call, *other.uses)):
        anomaly = "wrong-rejection" if other.is_empty else "stale-read"  # stale: correct in an older state
    elif low.log == high.log:
        anomaly = "read-from-the-future"
    reason = (
        f"when operation {one.call.index} returned, {_describe(low)} existed; operation {other.call.index} was called "
        f"later but must take effect before {_describe(high)}, which is not newer"
    )
    return Nogood(_statements(low, high, one.call, other.call, *other.uses), anomaly, reason)


def _statements(low: Bound, high: Bound, *calls: Call) -> frozenset[Statement]:
    return frozenset({Shows(low.log, low.entry), Shows(high.log, high.entry), *(Occurred(c.index) for c in calls)})


def _describe(bound: Bound) -> str:
    return f"entry {bound.entry.seq} of {log_name(bound.log)} (id {bound.entry.message_id})"


def _contradiction_for(nogood: Nogood, evidence: Evidence) -> Contradiction | None:
    """Return a minimal set of operations whose replies imply all the conflicting facts in ``nogood``, or None."""
    assertions = []
    wanted = [s for s in nogood.statements if isinstance(s, Shows)]
    for call in evidence.calls:
        made: set[Statement] = {s for s in (Occurred(call.index),) if s in nogood.statements}
        for log, claim in evidence.claims.get(call, {}).items():
            shown = (*claim.entries, _unobserved(log)) if claim.least else claim.entries
            made |= {s for s in wanted if s.log == log and s.entry in shown}
        user, exists = evidence.actors.get(call, (0, False))
        if exists:
            made |= {s for s in wanted if s.log == _user_log(user)}
        if made:
            assertions.append(Assertion(call, Claim(), frozenset(made), (nogood,), SUBJECT))
    return irreducible(cover(nogood, by_statement(assertions)))
