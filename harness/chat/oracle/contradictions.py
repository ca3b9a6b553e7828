"""Rules that find contradictions in one log: a few operations that cannot all be correct, whatever the others did.

Theory of operation
-------------------
An *assertion* is what one operation claims about one log: a window of lengths, and *statements* that do not depend on
time:

    Shows(log, entry)          the log has this entry at its position
    Membership(user, n, bool)  the user was or was not a member at length n
    Occurred(operation)        the operation was called and answered as recorded

A *nogood* is a set of statements that cannot all be true. Some nogoods rely on the complete history (for example, that
no client requested a message); those are facts about the clients, not the service. If stored responses may have
expired, the nogoods about repeated transactions are omitted, except for two entries whose ids are close enough.

Assertions are checked in an *open world*, where other operations may append anything between two of them. The state is
a length that may jump forward, and the statements made so far:

    legal in (length, made)  <=>  length <= most, and made + statements contains no nogood
    next state                =   (max(length, least), made + statements)

So a set of assertions is contradictory if and only if it contains a nogood or two of its windows conflict with their
real-time order. That takes no search, and removing assertions one at a time gives a minimal core.

Every contradiction is a violation, but only the search finds some violations that involve holes or rejected retries.
"""

from __future__ import annotations

import itertools
from collections import defaultdict
from collections.abc import Hashable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple, TypeAlias

from harness.chat.oracle.claims import Claim, Claimed, Membership, first_window_conflict, memberships_in, memberships_of
from harness.chat.oracle.commands import (
    CREATIONS,
    DIRECTORY,
    MEMBERSHIP,
    NEW_ID,
    Scope,
    Target,
    entry_of,
    is_reuse,
    scope_of_entry,
)
from harness.chat.oracle.evidence import RETENTION, ObservedLog, content
from harness.chat.oracle.history_records import Call
from linearizability.limits import interruptible_like
from spec import chat as spec


class Shows(NamedTuple):
    log: int
    entry: spec.Message


class Occurred(NamedTuple):
    operation: int


Statement: TypeAlias = Shows | Membership | Occurred


class Nogood(NamedTuple):
    """Statements that cannot all be true, with the anomaly class and a one-sentence reason."""

    statements: frozenset[Statement]
    anomaly: str
    reason: str


Scopes: TypeAlias = Mapping[Scope, Sequence[Call]]
"""The writes of a complete history, by transaction."""


def nogoods(observed: ObservedLog, scopes: Scopes) -> list[Nogood]:
    """Return all nogoods of one log, the most informative first."""
    return [
        *_flaws(observed),
        *_conflicting_entries(observed),
        *_duplicates(observed),
        *_id_order(observed),
        *_phantoms(observed, scopes),
        *_rejected_but_written(observed, scopes),
        *_changed_responses(observed, scopes),
        *_unfillable_holes(observed),
        *_written_before_requested(observed, scopes),
        *((*_memberships(observed), *_role_violations(observed)) if observed.key != DIRECTORY else ()),
    ]


def statements_of(call: Call, log: int, claim: Claim, wanted: StatementIndex) -> frozenset[Statement]:
    """Return the statements that an operation's claim makes, restricted to those in the index."""
    if not wanted:
        return frozenset()
    made: set[Statement] = {s for s in (Occurred(call.index),) if s in wanted.statements}
    for entry in claim.entries:
        if entry.seq in wanted.positions:
            stated: tuple[Statement, ...] = (Shows(log, entry), *memberships_of(entry))
            made |= {s for s in stated if s in wanted.statements}
            if entry.kind in CREATIONS:
                made |= {f for f in wanted.facts.get(1, ()) if f.member == (f.user in spec.affected_members(entry))}
    memberships, all_members = memberships_in(call, claim)
    made |= set(memberships) & wanted.statements
    if all_members is not None:
        made |= {f for f in wanted.facts.get(claim.least, ()) if f.member == (f.user in all_members)}
    return frozenset(made)


class StatementIndex:
    """The statements that occur in any nogood, indexed for ``statements_of``."""

    def __init__(self, found: Iterable[Nogood]) -> None:
        self.statements: set[Statement] = {s for nogood in found for s in nogood.statements}
        self.facts: dict[int, list[Membership]] = defaultdict(list)
        self.positions: set[int] = set()
        for statement in self.statements:
            if isinstance(statement, Membership):
                self.facts[statement.length].append(statement)
                self.positions |= {statement.length, statement.length + 1}
            elif isinstance(statement, Shows):
                self.positions.add(statement.entry.seq)

    def __bool__(self) -> bool:
        return bool(self.statements)


# --- the rules -------------------------------------------------------------------------------------------------


def _flaws(observed: ObservedLog) -> Iterator[Nogood]:
    for call, claim in observed.claimed:
        if claim.flaw is not None:
            yield Nogood(frozenset({Occurred(call.index)}), claim.flaw.anomaly, claim.flaw.reason)


def _conflicting_entries(observed: ObservedLog) -> Iterator[Nogood]:
    """Yield a nogood for each two entries at one position: a diverged log or a lost write."""
    if not observed.variants:
        return
    acknowledged = {e for call, claim in observed.claimed if not call.is_query for e in claim.entries}
    for position, entries in sorted(observed.variants.items()):
        for one, other in itertools.combinations(sorted(entries), 2):
            lost = one in acknowledged or other in acknowledged
            yield Nogood(
                frozenset({Shows(observed.key, one), Shows(observed.key, other)}),
                "lost-write" if lost else "diverged",
                f"{_noun(observed)} {position} was shown with two contents ({_describe(one)} and {_describe(other)}): "
                + ("an acknowledged one was lost or replaced" if lost else "the log diverged"),
            )


def _duplicates(observed: ObservedLog) -> Iterator[Nogood]:
    """Yield a nogood for each two entries of one transaction."""
    by_transaction: dict[Hashable, list[spec.Message]] = defaultdict(list)
    for entry in _entries(observed):
        key = (entry.text, entry.txn_id) if observed.key == DIRECTORY else (entry.author, entry.txn_id)
        if entry.kind not in CREATIONS:
            by_transaction[key].append(entry)
    for entries in by_transaction.values():
        for one, other in itertools.combinations(sorted(entries), 2):
            is_old = observed.responses_expire and abs(other.message_id - one.message_id) > RETENTION
            if one.seq != other.seq and not is_old:
                yield Nogood(
                    frozenset({Shows(observed.key, one), Shows(observed.key, other)}),
                    "duplicate",
                    f"transaction {one.txn_id!r} was applied twice, as {_noun(observed)} {one.seq} "
                    f"and as {_noun(observed)} {other.seq}",
                )


def _id_order(observed: ObservedLog) -> Iterator[Nogood]:
    """Yield a nogood wherever ids do not increase by at least one per position."""
    previous: list[spec.Message] = []
    for position in sorted(observed.known):
        here = sorted(observed.variants.get(position, {observed.known[position]}))
        for one in previous:
            for other in here:
                if other.message_id - one.message_id < other.seq - one.seq:
                    same = one.message_id == other.message_id
                    yield Nogood(
                        frozenset({Shows(observed.key, one), Shows(observed.key, other)}),
                        "duplicate-id" if same else "ids-out-of-order",
                        f"{_noun(observed)} {one.seq} has id {one.message_id} and {_noun(observed)} {other.seq} has id "
                        f"{other.message_id}: ids must increase by at least one per entry",
                    )
        previous = here


def _phantoms(observed: ObservedLog, scopes: Scopes) -> Iterator[Nogood]:
    """Yield a nogood for each entry that no client requested, and for a first message without its chat's id."""
    for entry in _entries(observed):
        if entry.kind in CREATIONS and entry.message_id != observed.key:
            yield Nogood(
                frozenset({Shows(observed.key, entry)}),
                "impossible-reply",
                f"the first message has the id {entry.message_id}, but it must be the chat's, {observed.key}",
            )
        if not any(content(entry_of(c.command)) == content(entry) for c in _requests_for(observed, entry, scopes)):
            yield Nogood(
                frozenset({Shows(observed.key, entry)}),
                "phantom-message",
                f"{_noun(observed)} {entry.seq} ({_describe(entry)}) is visible, but no operation that can have taken "
                "effect requested it",
            )


def _rejected_but_written(observed: ObservedLog, scopes: Scopes) -> Iterator[Nogood]:
    """Yield a nogood for each entry whose only possible author was rejected or changed nothing."""
    if observed.key == DIRECTORY:
        return
    for entry in _entries(observed):
        if entry.kind in CREATIONS:
            continue
        calls = _requests_for(observed, entry, scopes)
        if len(calls) == 1 and calls[0].is_no_op:
            reply = calls[0].reply
            outcome = f"rejected ({reply.reason})" if isinstance(reply, spec.Rejected) else "reported as unchanged"
            yield Nogood(
                frozenset({Shows(observed.key, entry), Occurred(calls[0].index)}),
                "refused-yet-done",
                f"the transaction of message {entry.seq} was {outcome}, but the message is visible",
            )


def _changed_responses(observed: ObservedLog, scopes: Scopes) -> Iterator[Nogood]:
    """Yield a nogood wherever a retry did not get the stored response of its transaction."""
    if observed.responses_expire:
        return
    here = {call.index for call, _ in observed.claimed}
    for calls in scopes.values():
        if len(calls) < 2:
            continue
        answered = [c for c in calls if c.reply is not None and c.index in here]
        stored = [c for c in answered if c.reply is not None and not is_reuse(c.reply)]
        for one, other in itertools.combinations(stored, 2):
            if (type(one.reply), one.reply, one.command) != (type(other.reply), other.reply, other.command):
                twice = type(one.reply) in NEW_ID
                yield Nogood(
                    frozenset({Occurred(one.index), Occurred(other.index)}),
                    "duplicate" if twice and type(one.reply) is type(other.reply) else "answer-changed",
                    "two requests with the same transaction id got different responses",
                )
        for call in answered:
            if call.reply is not None and is_reuse(call.reply) and all(c.command == call.command for c in calls):
                yield Nogood(
                    frozenset({Occurred(call.index)}),
                    "wrong-rejection",
                    "it was rejected with transaction-reused, but all uses of this transaction id are the same request",
                )


def _unfillable_holes(observed: ObservedLog) -> Iterator[Nogood]:
    """Yield a nogood if more holes existed at some instant than fillers had been called."""
    for creation in (True, False):
        started = sorted(
            c.operation.call
            for c in observed.fillers
            if observed.key == DIRECTORY or (c.target is Target.NEW_CHAT) == creation
        )
        holes = [p for p in observed.holes if observed.key == DIRECTORY or (p == 1) == creation]
        for needed, hole in enumerate(holes, start=1):
            reached = observed.reached(hole)
            if reached is None or (len(started) >= needed and started[needed - 1] <= reached[0]):
                continue
            yield Nogood(
                frozenset({Occurred(reached[1].index)}),
                "phantom-message",
                f"{_noun(observed)} {hole} existed by then, but fewer operations that could have added one had been "
                "called: one of them was applied twice, or no client requested it",
            )
            break


def _written_before_requested(observed: ObservedLog, scopes: Scopes) -> Iterator[Nogood]:
    """Yield a nogood for each entry that existed before any client requested it.

    The windows already cover an entry with a single, answered request.
    """
    for entry in _entries(observed):
        requests = [c for c in _requests_for(observed, entry, scopes) if content(entry_of(c.command)) == content(entry)]
        reached = observed.reached(entry.seq)
        if not requests or reached is None or min(c.operation.call for c in requests) <= reached[0]:
            continue
        if len(requests) == 1 and requests[0].reply is not None:
            continue
        yield Nogood(
            frozenset({Shows(observed.key, entry), Occurred(reached[1].index), *(Occurred(c.index) for c in requests)}),
            "read-from-the-future",
            f"{_noun(observed)} {entry.seq} existed before any client requested it",
        )


def _requests_for(observed: ObservedLog, entry: spec.Message, scopes: Scopes) -> Sequence[Call]:
    """Return the operations that use the transaction of an entry."""
    return scopes.get(scope_of_entry(observed.key, entry), ())


def _memberships(observed: ObservedLog) -> Iterator[Nogood]:
    """Yield a nogood wherever a user's membership changed without an entry that can change it."""
    facts: dict[int, set[Membership]] = defaultdict(set)
    lists: dict[int, set[frozenset[int]]] = defaultdict(set)
    for call, claim in observed.claimed:
        memberships, all_members = memberships_in(call, claim)
        for fact in memberships:
            facts[fact.user].add(fact)
        if all_members is not None:
            lists[claim.least].add(all_members)
    creators: tuple[int, ...] = ()
    for entry in _entries(observed):
        for fact in memberships_of(entry):
            facts[fact.user].add(fact)
        if entry.kind in CREATIONS and entry.seq == 1:
            creators = spec.affected_members(entry)
    for user, about in facts.items():
        for length, members in lists.items():
            about |= {Membership(user, length, user in listed) for listed in members}
        if creators and user not in creators:
            about.add(Membership(user, 1, False))
        about.discard(Membership(user, 0, False))
        yield from _unexplained_changes(observed, user, sorted(about, key=lambda f: (f.length, f.member)))


def _unexplained_changes(observed: ObservedLog, user: int, facts: Sequence[Membership]) -> Iterator[Nogood]:
    for before, after in itertools.pairwise(facts):
        if before.member == after.member:
            continue
        between = [observed.known.get(p) for p in range(before.length + 1, after.length + 1)]
        if any(e is None or (e.kind in MEMBERSHIP and user in spec.affected_members(e)) for e in between):
            continue
        shown = {Shows(observed.key, e) for e in between if e is not None}
        was, is_ = ("a member", "not a member") if before.member else ("not a member", "a member")
        span = f"at length {before.length}" + (
            f", and {is_} at length {after.length}, with no join, leave or removal in between"
            if after.length > before.length
            else f", and {is_} at the same length"
        )
        yield Nogood(frozenset({before, after, *shown}), "wrong-membership", f"user {user} was {was} {span}")


def _role_violations(observed: ObservedLog) -> Iterator[Nogood]:
    """Yield a nogood for the first entry that its author's role forbids. Requires a fully known log."""
    if observed.holes or observed.variants:
        return
    chat = spec.Chat(0, "", (), frozenset())
    for position in range(1, observed.length + 1):
        entry = observed.known[position]
        if entry.kind == "create":
            chat = chat._replace(owner=entry.author)
        elif entry.kind == "leave":
            chat = chat._replace(moderators=chat.moderators - {entry.author})
        elif entry.kind in spec.MANAGE:
            if not entry.text.isdecimal():
                return  # no client sends this, so ``_phantoms`` reports it
            user = int(entry.text)
            rank = spec.rank_of(chat, entry.author)
            if rank <= spec.rank_of(chat, user) or (entry.kind in spec.ROLES and rank < 2):
                yield Nogood(
                    frozenset(Shows(observed.key, observed.known[p]) for p in range(1, position + 1)),
                    "beyond-rights",
                    f"message {position} ({_describe(entry)}) requires a higher role than its author had",
                )
                return
            given = {user} if entry.kind == "moderator" else set()
            chat = chat._replace(
                moderators=chat.moderators - {user} | given, owner=user if entry.kind == "owner" else chat.owner
            )


def _entries(observed: ObservedLog) -> Iterator[spec.Message]:
    for position, entry in interruptible_like(list(observed.known.items()), observed.claimed):
        if position in observed.variants:
            yield from sorted(observed.variants[position])
        else:
            yield entry


def _noun(observed: ObservedLog) -> str:
    return "user" if observed.key == DIRECTORY else "message"


def _describe(entry: spec.Message) -> str:
    text = f" {entry.text!r}" if entry.text else ""
    return f"{entry.kind} by user {entry.author}{text}, id {entry.message_id}"


class OpenWorldState(NamedTuple):
    """The state of a log in the open world."""

    length: int = 0
    made: frozenset[Statement] = frozenset()


@dataclass(eq=False, slots=True)
class Assertion:
    """What one operation claims about one log, as input for the checker. Compared by identity."""

    call: Call
    claim: Claim
    statements: frozenset[Statement]
    nogoods: Sequence[Nogood]
    subject: str

    def step(self, before: OpenWorldState) -> tuple[OpenWorldState, ...]:
        """Return the next state, or nothing if this assertion contradicts the earlier ones."""
        if self.claim.most is not None and before.length > self.claim.most:
            return ()
        made = before.made | self.statements
        if any(nogood.statements <= made for nogood in self.nogoods):
            return ()
        return (OpenWorldState(max(before.length, self.claim.least), made),)


class Contradiction(NamedTuple):
    """Assertions that cannot all be true, because of a nogood or of their real-time order."""

    assertions: tuple[Assertion, ...]
    nogood: Nogood | None
    conflict: tuple[Assertion, ...] = ()  # without a nogood: the earlier and the later assertion

    @property
    def detected_ns(self) -> int:
        """The earliest instant at which a check can detect the contradiction."""
        return max(_end_ns(a) for a in self.assertions)


def contradiction_of(anomaly: str, reason: str, subject: str, *calls: Call) -> Contradiction:
    """Return a contradiction stating that these operations cannot all have their recorded replies."""
    by_index = {call.index: call for call in calls}
    nogood = Nogood(frozenset(map(Occurred, by_index)), anomaly, reason)
    made = (
        Assertion(call, Claim(), frozenset({Occurred(index)}), (nogood,), subject) for index, call in by_index.items()
    )
    return Contradiction(tuple(made), nogood)


def contradiction(assertions: Sequence[Assertion]) -> Contradiction | None:
    """Return the contradiction among assertions about one log, not minimized, or None if there is none."""
    made = frozenset[Statement]().union(*(a.statements for a in assertions))
    for nogood in assertions[0].nogoods if assertions else ():
        if nogood.statements <= made:
            return Contradiction(tuple(assertions), nogood)
    by_call = {a.call: a for a in assertions}
    conflict = first_window_conflict([Claimed(a.call, a.claim) for a in assertions])
    if conflict is None:
        return None
    return Contradiction(tuple(assertions), None, tuple(by_call[c.call] for c in conflict))


def irreducible(assertions: Sequence[Assertion]) -> Contradiction | None:
    """Return a contradiction from which no assertion can be removed, or None if there is none."""
    if contradiction(assertions) is None:
        return None
    kept = sorted(assertions, key=lambda a: (a.call.operation.call, a.call.index))
    for assertion in sorted(assertions, key=_end_ns, reverse=True):  # latest first, to keep the earliest core
        rest = [a for a in kept if a is not assertion]
        if rest and contradiction(rest) is not None:
            kept = rest
    return contradiction(kept)


def find(log: int, claimed: Sequence[Claimed], found: Sequence[Nogood], subject: str) -> Contradiction | None:
    """Return the earliest detectable minimal contradiction among the claims and nogoods of one log, or None."""
    candidates: list[Contradiction] = []
    if found:
        wanted = StatementIndex(found)
        sources: dict[Statement, list[Assertion]] = defaultdict(list)
        for call, claim in claimed:
            statements = statements_of(call, log, claim, wanted)
            if statements:
                assertion = Assertion(call, claim, statements, found, subject)
                for statement in statements:
                    sources[statement].append(assertion)
        for nogood in found:
            covering = cover(nogood, sources)
            if covering:
                candidates.append(Contradiction(covering, nogood))
    conflict = first_window_conflict(claimed)
    if conflict is not None and not _was_lost(log, conflict[0], candidates):
        pair = tuple(Assertion(c.call, c.claim, frozenset(), (), subject) for c in conflict)
        candidates.append(Contradiction(pair, None, pair))
    if not candidates:
        return None
    first = min(candidates, key=lambda c: (c.detected_ns, c.nogood is None, len(c.assertions)))
    if first.nogood is None:
        return first
    # Keep only this nogood, so that the same operations cannot produce a different reason.
    alone = (first.nogood,)
    untimed = [
        Assertion(a.call, Claim(), a.statements & first.nogood.statements, alone, subject) for a in first.assertions
    ]
    return irreducible(untimed)


def _was_lost(log: int, write: Claimed, found: Iterable[Contradiction]) -> bool:
    """Return whether a write's entry was later replaced. A read that misses it then shows a lost write."""
    lost = {s for c in found if c.nogood is not None and c.nogood.anomaly == "lost-write" for s in c.nogood.statements}
    return not write.call.is_query and any(Shows(log, entry) in lost for entry in write.claim.entries)


def cover(nogood: Nogood, sources: dict[Statement, list[Assertion]]) -> tuple[Assertion, ...]:
    """Return few and early assertions that together make all statements of a nogood."""
    earliest: dict[Statement, Assertion] = {}
    for statement in nogood.statements:
        if not sources[statement]:
            return ()
        earliest[statement] = min(sources[statement], key=_end_ns)
    detected_ns = max(_end_ns(a) for a in earliest.values())
    chosen: list[Assertion] = []
    missing = set(nogood.statements)
    while missing:  # greedy set cover among the assertions that had returned by then
        candidates = {id(a): a for s in missing for a in sources[s] if _end_ns(a) <= detected_ns}
        best = min(candidates.values(), key=lambda a: (-len(a.statements & missing), _end_ns(a), a.call.index))
        chosen.append(best)
        missing -= best.statements
    return tuple(chosen)


def _end_ns(assertion: Assertion) -> int:
    return assertion.call.end_ns
