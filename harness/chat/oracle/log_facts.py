"""Knowledge: the claims of a whole history about each log, gathered in one pass over its operations.

Theory of operation
-------------------
Each answered operation makes a claim about every log that it speaks of. Acknowledgements and reads bind positions to
entries. Let ``last`` be the greatest length that any answer claims. A position up to ``last`` that no answer shows is a
*hole*: it certainly has an entry, of unknown content. All this is the ``Evidence`` of one log.

An operation of unknown outcome is *bound* to its entry if an answer shows it, by kind, author, transaction and text.
Each of the others is a *filler* of its log: it may have left an entry that no answer shows. A ``create_chat`` is bound
to a chat by the chat's first message, or may have made any chat whose first message is a hole.

Five conclusions narrow the search, all of them exact:

1. In an explanation of the history, position p holds the known entry of p. A step that would put another entry there is
   refused at once. If two answers disagree about p, no explanation exists, whichever is taken as known.
2. A bound operation can only have put its entry at that position.
3. A filler can only have filled a hole, or have taken effect beyond ``last``, or never. No answer that tells the length
   saw anything beyond ``last``, so such an effect may be left out without changing any reply. Without holes, fillers
   are dropped.
4. Two kinds of answers do not tell the length. An *old answer* to a repeated transaction depends on the first answer,
   so operations of unknown outcome with a repeated transaction are never dropped: even a refusal leaves an answer
   behind. And a list of chats without this chat may have been made beyond ``last``, after a ``leave`` that no other
   answer shows: leaves of such actors, if they were called in time for such a list, are kept and may step beyond
   ``last``.
5. If a repeated transaction was refused as of n, its first use took effect at length n, and the log cannot grow beyond
   n before that. (The search would find out by itself, but only at the old answer, much later.)

A list of chats that does not show a chat matters to that chat only if the actor may ever have been a member. If the
actor certainly was one from some entry on, for good, the list was made before that entry.
"""

from __future__ import annotations

import bisect
import functools
import itertools
from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from harness.chat.oracle.claims import NOTHING, Claim, claim_about
from harness.chat.oracle.commands import (
    BY_TYPE,
    DIRECTORY,
    MEMBERSHIP,
    About,
    Scope,
    actor_of,
    changes_member,
    entry_of,
    is_refused,
    is_reuse,
    scope_of_entry,
    subject,
)
from harness.chat.oracle.history_records import Call
from linearizability.limits import watched_like
from spec import chat as spec

RETENTION = spec.RETENTION_MS << spec.TIME_SHIFT
"""No answer to a transaction expires between two ids that are at most this far apart."""


class Claimed(NamedTuple):
    """An operation and its claim about one log."""

    call: Call
    claim: Claim


class Evidence:
    """The knowledge of one log. Compared by identity: one exists per log and history.

    ``known``      by position: the entry first shown there; ``variants``: all entries, where answers disagree
    ``holes``      ascending
    ``leavers``    by user whose unseen leaves may step beyond ``last``: until when they matter
    ``unplaced``   users who acted, but whose place in the directory no answer shows
    ``decided_at`` by length: repeated transactions whose first answer, a refusal, was decided there
    ``answers_expire``  whether enough log time may have passed for that, as all logs together show
    """

    def __init__(self, key: int, claimed: list[Claimed], operations: int) -> None:
        """``operations``: their number in the history. No more holes than that are listed: nothing could fill them, and
        one damaged number must not cost memory in proportion to itself."""
        self.key = key
        self.claimed = claimed
        self.known: dict[int, spec.Message] = {}
        self.variants: dict[int, set[spec.Message]] = {}
        self.last = 0
        for _, claim in self.claimed:
            self.last = max(self.last, claim.least)
            for entry in claim.shows:
                first = self.known.setdefault(entry.seq, entry)
                if first is not entry and first != entry:
                    self.variants.setdefault(entry.seq, {first}).add(entry)
        self.last = max(self.last, max(self.known, default=0))
        unknown = (p for p in range(1, self.last + 1) if p not in self.known)
        self.holes: list[int] = list(itertools.islice(unknown, operations + 1))
        self.position_of = {content(m): p for p, m in self.known.items()}
        self.leavers: dict[int, int] = {}
        self.unplaced: frozenset[int] = frozenset()
        self.decided_at: dict[int, set[Scope]] = {}
        self.answers_expire = False

    def is_hole(self, position: int) -> bool:
        return position <= self.last and position not in self.known

    def not_last_before_ns(self) -> int:
        """An instant before which the log certainly had not reached ``last``."""
        calls = (c.operation.call for c, claim in self.claimed if claim.most is not None and claim.most < self.last)
        return max(calls, default=0)

    def reached(self, position: int) -> tuple[int, Call] | None:
        """The earliest return of an operation that shows that the log had reached ``position``, and that operation.

        None if no operation that returned shows it.
        """
        at = bisect.bisect_left(self._milestones, position, key=lambda m: m[0])
        return self._milestones[at][1:] if at < len(self._milestones) else None

    @functools.cached_property
    def _milestones(self) -> list[tuple[int, int, Call]]:
        """Lengths, ascending, each with the earliest return of an operation that shows it, and that operation."""
        found: list[tuple[int, int, Call]] = []
        for call, claim in sorted(self.claimed, key=lambda c: -c.claim.least):
            ret = call.operation.ret
            if ret is not None and claim.least > 0 and (not found or ret < found[-1][1]):
                found.append((claim.least, ret, call))
        return found[::-1]


def content(entry: spec.Message) -> tuple[str, int, str, str]:
    """The fields of an entry that a client chose: kind, author, transaction, text."""
    return entry[2:]


def first_window_broken(claimed: Sequence[Claimed]) -> tuple[Claimed, Claimed] | None:
    """Two operations whose windows contradict their order in time, or None if instants can be found for all.

    The pair is (earlier, later): the earlier one had returned, with at least p entries in the log, before the later one
    was called, whose answer says that the log had fewer than p. Because a log only grows, such a pair exists if and
    only if no assignment of instants fits all windows: the instants of the entries form a chain, and bounds on a chain
    are consistent exactly if each pair is. Of several pairs, the one that was noticed first is returned; its earlier
    operation is the first that told of p.
    """
    return min(windows_broken(claimed), key=lambda pair: _noticed(pair[1]), default=None)


def windows_broken(claimed: Sequence[Claimed]) -> Iterator[tuple[Claimed, Claimed]]:
    """Such a pair for every operation that can be the later one."""
    calls = sorted((c for c in claimed if c.claim.most is not None), key=lambda c: c.call.operation.call)
    returns = sorted(
        (c for c in claimed if c.claim.least > 0 and c.call.operation.ret is not None),
        key=lambda c: c.call.operation.ret or 0,
    )
    floors = list(itertools.accumulate((c.claim.least for c in returns), max))
    for later in calls:
        first = bisect.bisect_right(floors, later.claim.most or 0)  # the first return that told of a longer log
        if first < len(returns) and returns[first].call.operation.precedes(later.call.operation):
            yield returns[first], later


def _noticed(claimed: Claimed) -> tuple[int, int]:
    op = claimed.call.operation
    return (op.call if op.ret is None else op.ret, op.index)


class Knowledge:
    """The claims of one history about each log.

    ``calls``    the operations that say anything, in the order of the history; ``unanswered``: of unknown outcome.
                 If the history is watched, so are these calls and the evidence made from them
    ``scopes``   the writing ones by the scope of their transaction; ``repeated``: those that share theirs
    ``chats``    all chats that are named; ``logs``: the evidence of each log
    ``claims``   by operation: its claims, each with its log
    ``users``    users whose creation was acknowledged, with their position in the directory
    ``existing`` by operation: its actor, and whether the operation shows that it existed or that it did not
    ``bound``    by operation of unknown outcome: the log and position of the entry that it left
    ``fillers``  by log: operations of unknown outcome that may have left an entry that no answer shows
    """

    def __init__(self, calls: list[Call]) -> None:
        self.calls = calls
        self.unanswered = [call for call in calls if call.reply is None]
        self.scopes: dict[Scope, list[Call]] = {}
        for call in calls:
            if isinstance(call.command, spec.Write):
                self.scopes.setdefault(spec.scope_of(call.command), []).append(call)
        self.repeated: set[int] = {c.index for same in self.scopes.values() if len(same) > 1 for c in same}
        self.claims: dict[int, list[tuple[int, Claim]]] = defaultdict(list)
        self.logs: dict[int, Evidence] = {}
        self.existing: dict[int, tuple[int, bool]] = {}
        self.bound: dict[int, tuple[int, int]] = {}
        self._gather()
        self.chats = [log for log in self.logs if log != DIRECTORY]
        self.users = {entry.message_id: position for position, entry in self.logs[DIRECTORY].known.items()}
        self.fillers: dict[int, list[Call]] = {log: [] for log in self.logs}
        self._bind_unknown()
        self._find_actors()
        self._find_absences()
        self._find_decisions()
        for evidence in self.logs.values():
            evidence.answers_expire = self.answers_expire

    # --- gathering -------------------------------------------------------------------------------------------------

    def _gather(self) -> None:
        """Claims and evidence of every log that is named: the directory, and the chats in the order of their ids."""
        claimed: dict[int, list[Claimed]] = defaultdict(list)
        named: set[int] = set()
        for call in self.calls:
            named.add(subject(call.command))
            if call.reply is not None:
                for log in self._logs_of(call):
                    claim = claim_about(call, log, call.index in self.repeated)
                    self.claims[call.index].append((log, claim))
                    claimed[log].append(Claimed(call, claim))
        for log in sorted(named | claimed.keys() | {DIRECTORY}):
            self.logs[log] = Evidence(log, watched_like(claimed[log], self.calls), len(self.calls))

    def _logs_of(self, call: Call) -> list[int]:
        """The logs that an answered operation speaks of, but for chats that a list of chats does not show."""
        command, reply = call.command, call.reply
        about = BY_TYPE[type(command)].about
        if about is About.NEW_CHAT and isinstance(reply, spec.ChatCreated):
            return [reply.chat_id, DIRECTORY] if call.index in self.repeated else [reply.chat_id]
        if about is About.OWN_CHATS and isinstance(reply, spec.Chats):
            return [DIRECTORY, *dict.fromkeys(item.chat_id for item in reply.items)]
        return [subject(command)]

    def _bind_unknown(self) -> None:
        """For each writing operation of unknown outcome: its entry, or the logs in which it may have left one."""
        first_messages = {content(e.known[1]): log for log, e in self.logs.items() if log != DIRECTORY and 1 in e.known}
        headless = [log for log in self.chats if self.logs[log].is_hole(1)]
        for call in self.unanswered:
            key = content(entry_of(call.command))
            logs = [subject(call.command)]
            if BY_TYPE[type(call.command)].about is About.NEW_CHAT:
                logs = [first_messages[key]] if key in first_messages else headless
            for log in logs:
                position = self.logs[log].position_of.get(key)
                if position is None:
                    self.fillers[log].append(call)
                else:
                    self.bound[call.index] = (log, position)

    def _find_actors(self) -> None:
        """Find the actors: users whose creation was acknowledged, and users who act though no answer shows their
        creation."""
        unplaced: set[int] = set()
        for call in self.calls:
            actor = actor_of(call.command)
            is_repeated = call.index in self.repeated
            certain = call.reply is not None or (call.index in self.bound and not is_repeated)
            exists = not is_refused(call.reply, "unknown-user")
            if not certain or actor is None or is_reuse(call.reply) or (is_repeated and not exists):
                continue
            self.existing[call.index] = (actor, exists)
            if exists and actor not in self.users:
                unplaced.add(actor)
        self.logs[DIRECTORY].unplaced = frozenset(unplaced)
        for log, calls in self.fillers.items():
            self.fillers[log] = [c for c in calls if c.index in self.repeated or True in self.may_exist(c)]

    def _find_absences(self) -> None:
        """For lists of chats that do not show a chat: find the chats to which that matters, and add the claims."""
        candidates: dict[int, list[int]] = defaultdict(list)  # user -> chats of which it may ever be a member
        since: dict[tuple[int, int], int] = {}  # length from which a user is a member for good, having been none
        left: set[tuple[int, int]] = set()  # chats and users that may have left them, which no answer shows
        for log in self.chats:
            evidence = self.logs[log]
            changes: dict[int, list[tuple[int, bool | None]]] = defaultdict(list)
            for position, entry in evidence.known.items():
                if entry.kind in MEMBERSHIP:
                    for user in spec.moved_by(entry):
                        changes[user].append((position, MEMBERSHIP[entry.kind][1]))
            people = {user for user, made in changes.items() if any(is_member for _, is_member in made)}
            if not evidence.holes:
                since |= {(log, user): changes[user][0][0] for user in people if len(changes[user]) == 1}
            for call in self.fillers[log]:
                if changes_member(call.command, True):
                    people.update(spec.moved_by(entry_of(call.command)))
                elif changes_member(call.command, False):
                    left.update((log, user) for user in spec.moved_by(entry_of(call.command)))
            for user in people:
                candidates[user].append(log)
        until_ns: dict[int, dict[int, int]] = defaultdict(dict)  # chat -> actor -> the last return of such a list
        for call in self.calls:
            actor = actor_of(call.command)
            about = BY_TYPE[type(call.command)].about
            if actor is None or about is not About.OWN_CHATS or not isinstance(call.reply, spec.Chats):
                continue
            shown = {item.chat_id for item in call.reply.items}
            for log in candidates[actor]:
                if log in shown:
                    continue
                until_ns[log][actor] = max(call.operation.ret or 0, until_ns[log].get(actor, 0))
                first = None if (log, actor) in left else since.get((log, actor))
                claim = NOTHING if first is None else Claim(most=first - 1)
                self.claims[call.index].append((log, claim))
                self.logs[log].claimed.append(Claimed(call, claim))
        for log, actors in until_ns.items():
            earliest_ns = self.logs[log].not_last_before_ns()
            self.logs[log].leavers = {actor: ret for actor, ret in actors.items() if ret >= earliest_ns}

    def _find_decisions(self) -> None:
        """Find the lengths at which repeated transactions were refused first."""
        for call in self.calls:
            reply, command = call.reply, call.command
            is_first = isinstance(reply, spec.Rejected | spec.Unchanged) and not is_reuse(reply)
            if is_first and call.index in self.repeated and isinstance(command, spec.Write) and not self.answers_expire:
                for log, _ in self.claims[call.index]:
                    self.logs[log].decided_at.setdefault(reply.as_of, set()).add(spec.scope_of(command))  # type: ignore[union-attr]

    # --- questions -------------------------------------------------------------------------------------------------

    def is_bound_to(self, call: Call, log: int) -> bool:
        return call.index in self.bound and self.bound[call.index][0] == log

    def may_exist(self, call: Call) -> tuple[bool, ...]:
        """Whether the actor of an operation of unknown outcome existed when it took effect: all possible answers."""
        actor = actor_of(call.command)
        directory = self.logs[DIRECTORY]
        if actor is None:
            return (True,)
        if actor in self.users:
            reached = directory.reached(self.users[actor])
            created = reached is not None and reached[0] < call.operation.call
            return (True,) if created else (True, False)
        creators = self.fillers[DIRECTORY]  # of users whose creation no answer shows
        return (True, False) if creators or actor in directory.unplaced else (False,)

    def uses(self, call: Call) -> Sequence[Call]:
        """The operations with the transaction of a writing operation."""
        assert isinstance(call.command, spec.Write)
        return self.scopes[spec.scope_of(call.command)]

    @functools.cached_property
    def left_by(self) -> dict[Scope, list[tuple[int, spec.Message]]]:
        """By the scope of its transaction: each known entry with its log."""
        found: dict[Scope, list[tuple[int, spec.Message]]] = defaultdict(list)
        for log, evidence in self.logs.items():
            for entry in evidence.known.values():
                found[scope_of_entry(log, entry)].append((log, entry))
        return found

    @functools.cached_property
    def answers_expire(self) -> bool:
        """Whether, by the ids, enough log time may have passed for answers to transactions to expire.

        Commands that left no entry advance log time as well, and their ids are unknown.
        """
        stamps_ms = sorted(m.message_id >> spec.TIME_SHIFT for e in self.logs.values() for m in e.known.values())
        gaps_ms = [later - one for one, later in itertools.pairwise(stamps_ms)]
        steps_ms = sum(min(gap_ms, spec.LOG_TIME_STEP_MS) for gap_ms in gaps_ms)
        unseen = max(0, sum(not call.is_query for call in self.calls) - len(stamps_ms))
        return min(sum(gaps_ms), steps_ms + unseen * spec.LOG_TIME_STEP_MS) > spec.RETENTION_MS
