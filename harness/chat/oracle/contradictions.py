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
from collections.abc import Iterable, Iterator, Mapping, Sequence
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
    is_ban,
    is_removal_by_ban,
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
    """Return all nogoods (sets of statements that cannot all be true) of one log, the most informative first."""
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


class _StatementIndex:
    """An index of the facts, derived from replies, that conflict with other such facts. The rest can be ignored."""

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

    def made_by(self, call: Call, log: int, claim: Claim) -> frozenset[Statement]:
        """Return the facts that an operation's reply implies, limited to those that take part in some conflict."""
        memberships, all_members = memberships_in(call, claim)
        made: set[Statement] = {Occurred(call.index), *memberships}
        for entry in claim.entries:
            if entry.seq in self.positions:
                made |= {Shows(log, entry), *memberships_of(entry)}
                if entry.kind in CREATIONS:
                    made |= {f for f in self.facts[1] if f.member == (f.user in spec.affected_members(entry))}
        if all_members is not None:
            made |= {f for f in self.facts[claim.least] if f.member == (f.user in all_members)}
        return frozenset(made & self.statements)


# --- the rules -------------------------------------------------------------------------------------------------


def _nogood(observed: ObservedLog, anomaly: str, reason: str, *parts: spec.Message | Call) -> Nogood:
    """Return a conflict (``Nogood``) stating that the entries and operations in ``parts`` cannot all be correct."""
    statements = (Occurred(part.index) if isinstance(part, Call) else Shows(observed.key, part) for part in parts)
    return Nogood(frozenset(statements), anomaly, reason)


def _flaws(observed: ObservedLog) -> Iterator[Nogood]:
    for call, claim in observed.claimed:
        if claim.flaw is not None:
            yield _nogood(observed, *claim.flaw, call)


def _conflicting_entries(observed: ObservedLog) -> Iterator[Nogood]:
    """Yield a conflict for each pair of different entries at one position: a diverged log or a lost write."""
    if not observed.variants:
        return
    acknowledged = {e for call, claim in observed.claimed if not call.is_query for e in claim.entries}
    for position, entries in sorted(observed.variants.items()):
        for one, other in itertools.combinations(sorted(entries), 2):
            both = f"{_noun(observed)} {position} was shown with two contents ({_describe(one)} and {_describe(other)})"
            if one in acknowledged or other in acknowledged:
                yield _nogood(observed, "lost-write", f"{both}: an acknowledged one was lost or replaced", one, other)
            else:
                yield _nogood(observed, "diverged", f"{both}: the log diverged", one, other)


def _duplicates(observed: ObservedLog) -> Iterator[Nogood]:
    """Yield a conflict for each pair of entries that the same transaction wrote."""
    noun = _noun(observed)
    by_transaction: dict[Scope, list[spec.Message]] = defaultdict(list)
    for entry in _entries(observed):
        if entry.kind not in CREATIONS and not is_removal_by_ban(entry):
            by_transaction[scope_of_entry(observed.key, entry)].append(entry)
    for entries in by_transaction.values():
        for one, other in itertools.combinations(sorted(entries), 2):
            is_old = observed.responses_expire and abs(other.message_id - one.message_id) > RETENTION
            if one.seq != other.seq and not is_old:
                reason = f"transaction {one.txn_id!r} was applied twice, as {noun} {one.seq} and as {noun} {other.seq}"
                yield _nogood(observed, "duplicate", reason, one, other)


def _id_order(observed: ObservedLog) -> Iterator[Nogood]:
    """Yield a conflict wherever message ids do not increase by at least one per position."""
    noun = _noun(observed)
    by_position = (sorted(observed.variants.get(seq, [entry])) for seq, entry in sorted(observed.known.items()))
    for neighbors in itertools.pairwise(by_position):
        for one, other in itertools.product(*neighbors):
            if other.message_id - one.message_id < other.seq - one.seq:
                anomaly = "duplicate-id" if one.message_id == other.message_id else "ids-out-of-order"
                ids = f"{noun} {one.seq} has id {one.message_id} and {noun} {other.seq} has id {other.message_id}"
                yield _nogood(observed, anomaly, f"{ids}: ids must increase by at least one per entry", one, other)


def _phantoms(observed: ObservedLog, scopes: Scopes) -> Iterator[Nogood]:
    """Yield a conflict for each entry that no client requested, and for a first message whose id is not its chat's."""
    for entry in _entries(observed):
        if entry.kind in CREATIONS and entry.message_id != observed.key:
            reason = f"the first message has the id {entry.message_id}, but it must be the chat's, {observed.key}"
            yield _nogood(observed, "impossible-reply", reason, entry)
        if not _requests_for(observed, entry, scopes):
            visible = f"{_noun(observed)} {entry.seq} ({_describe(entry)}) is visible"
            reason = f"{visible}, but no operation that can have taken effect requested it"
            yield _nogood(observed, "phantom-message", reason, entry)


def _rejected_but_written(observed: ObservedLog, scopes: Scopes) -> Iterator[Nogood]:
    """Yield a conflict for each entry whose only possible writer was rejected or reported that nothing changed."""
    if observed.key == DIRECTORY:
        return
    for entry in _entries(observed):
        calls = scopes.get(scope_of_entry(observed.key, entry), ())
        if entry.kind not in CREATIONS and len(calls) == 1 and calls[0].is_no_op:
            reply = calls[0].reply
            outcome = f"rejected ({reply.reason})" if isinstance(reply, spec.Rejected) else "reported as unchanged"
            reason = f"the transaction of message {entry.seq} was {outcome}, but the message is visible"
            yield _nogood(observed, "refused-yet-done", reason, entry, calls[0])


def _changed_responses(observed: ObservedLog, scopes: Scopes) -> Iterator[Nogood]:
    """Yield a conflict wherever a retry's response differs from the one stored for the original request."""
    if observed.responses_expire:
        return
    here = {call.index for call, _ in observed.claimed}
    for calls in scopes.values():
        if len(calls) < 2:
            continue
        answered = [c for c in calls if c.reply is not None and c.index in here]
        for one, other in itertools.combinations([c for c in answered if not is_reuse(c.reply)], 2):
            if (type(one.reply), one.reply, one.request) != (type(other.reply), other.reply, other.request):
                twice = type(one.reply) in NEW_ID and type(one.reply) is type(other.reply)
                reason = "two requests with the same transaction id got different responses"
                yield _nogood(observed, "duplicate" if twice else "answer-changed", reason, one, other)
        for call in answered:
            if is_reuse(call.reply) and all(c.request == call.request for c in calls):
                flaw = "all uses of this transaction id are the same request"
                yield _nogood(observed, "wrong-rejection", f"it was rejected with transaction-reused, but {flaw}", call)


def _unfillable_holes(observed: ObservedLog) -> Iterator[Nogood]:
    """Yield a conflict if a log grew by more unseen entries than the writes of unknown outcome could have added."""
    bans = {position for position, entry in observed.known.items() if entry.kind == "ban"}
    unexplained = [hole for hole in observed.holes if hole + 1 not in bans]  # a ban may have added a removal too
    writers = [*observed.fillers, *(call for call in observed.fillers if is_ban(call.command))]
    for creation in (True, False):
        started = sorted(
            c.operation.call for c in writers if observed.key == DIRECTORY or (c.target is Target.NEW_CHAT) == creation
        )
        holes = [p for p in unexplained if observed.key == DIRECTORY or (p == 1) == creation]
        for needed, hole in enumerate(holes, start=1):
            reached = observed.reached(hole)
            if reached is None or (len(started) >= needed and started[needed - 1] <= reached[0]):
                continue
            reason = (
                f"{_noun(observed)} {hole} existed by then, but fewer operations that could have added one had been "
                "called: one of them was applied twice, or no client requested it"
            )
            yield _nogood(observed, "phantom-message", reason, reached[1])
            break


def _written_before_requested(observed: ObservedLog, scopes: Scopes) -> Iterator[Nogood]:
    """Yield a conflict for each entry that existed before any client requested it.

    Entries with a single, answered request are skipped, because the check of reported lengths covers them.
    """
    for entry in _entries(observed):
        requests = _requests_for(observed, entry, scopes)
        reached = observed.reached(entry.seq)
        if not requests or reached is None or min(c.operation.call for c in requests) <= reached[0]:
            continue
        if len(requests) == 1 and requests[0].reply is not None:
            continue
        reason = f"{_noun(observed)} {entry.seq} existed before any client requested it"
        yield _nogood(observed, "read-from-the-future", reason, entry, reached[1], *requests)


def _requests_for(observed: ObservedLog, entry: spec.Message, scopes: Scopes) -> list[Call]:
    """Return the operations that may have written a log entry: those with the same transaction and content."""
    if is_removal_by_ban(entry):
        own = (call for scope, calls in scopes.items() if scope[:2] == (observed.key, entry.author) for call in calls)
        return [call for call in own if is_ban(call.command) and call.command.text == entry.text]
    uses = scopes.get(scope_of_entry(observed.key, entry), ())
    return [call for call in uses if content(entry_of(call.command)) == content(entry)]


def _memberships(observed: ObservedLog) -> Iterator[Nogood]:
    """Yield a conflict wherever replies show a user joining or leaving a chat, but no message can have caused it."""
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
        later = f"length {after.length}, with no join, leave or removal in between" if between else "the same length"
        reason = f"user {user} was {was} at length {before.length}, and {is_} at {later}"
        yield Nogood(frozenset({before, after, *shown}), "wrong-membership", reason)


def _role_violations(observed: ObservedLog) -> Iterator[Nogood]:
    """Yield a conflict for the first entry that its author's role forbids. Requires a fully known log."""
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
                reason = f"message {position} ({_describe(entry)}) requires a higher role than its author had"
                yield _nogood(observed, "beyond-rights", reason, *(observed.known[p] for p in range(1, position + 1)))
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
    """A log's minimum length and the facts that replies have shown so far, in a model that allows unseen appends."""

    length: int = 0
    made: frozenset[Statement] = frozenset()


@dataclass(eq=False, slots=True)
class Assertion:
    """The facts and length bounds that one operation's reply implies for one log. Compared by identity."""

    call: Call
    claim: Claim
    statements: frozenset[Statement]
    nogoods: Sequence[Nogood]
    subject: str

    def step(self, before: OpenWorldState) -> tuple[OpenWorldState, ...]:
        """Return the state with this reply's facts added, as a 1-tuple, or () if they contradict the earlier facts."""
        if self.claim.most is not None and before.length > self.claim.most:
            return ()
        made = before.made | self.statements
        if any(nogood.statements <= made for nogood in self.nogoods):
            return ()
        return (OpenWorldState(max(before.length, self.claim.least), made),)


class Contradiction(NamedTuple):
    """Replies that cannot all be correct, because their contents conflict or a later one saw a shorter log."""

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
    """Return a ``Contradiction``, not minimized, if these replies about one log cannot all be correct; else None."""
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
    """Return a minimal subset of these replies that is still contradictory, or None if they are consistent."""
    if contradiction(assertions) is None:
        return None
    kept = sorted(assertions, key=lambda a: (a.call.operation.call, a.call.index))
    for assertion in sorted(assertions, key=_end_ns, reverse=True):  # latest first, to keep the earliest core
        rest = [a for a in kept if a is not assertion]
        if rest and contradiction(rest) is not None:
            kept = rest
    return contradiction(kept)


def find(log: int, claimed: Sequence[Claimed], found: Sequence[Nogood], subject: str) -> Contradiction | None:
    """Return the minimal contradiction in one log that can be detected earliest, or None if there is none."""
    candidates: list[Contradiction] = []
    if found:
        wanted = _StatementIndex(found)
        sources = by_statement(
            Assertion(call, claim, statements, found, subject)
            for call, claim in claimed
            if (statements := wanted.made_by(call, log, claim))
        )
        candidates = [Contradiction(covering, nogood) for nogood in found if (covering := cover(nogood, sources))]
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
    """Return whether another entry later replaced a write's entry, so that a read missing it shows a lost write."""
    lost = {s for c in found if c.nogood is not None and c.nogood.anomaly == "lost-write" for s in c.nogood.statements}
    return not write.call.is_query and any(Shows(log, entry) in lost for entry in write.claim.entries)


def by_statement(assertions: Iterable[Assertion]) -> dict[Statement, list[Assertion]]:
    """Return a mapping from each fact about a log to the replies (``Assertion`` objects) that imply it."""
    sources = defaultdict(list)
    for assertion in assertions:
        for statement in assertion.statements:
            sources[statement].append(assertion)
    return sources


def cover(nogood: Nogood, sources: dict[Statement, list[Assertion]]) -> tuple[Assertion, ...]:
    """Return a few early replies that together imply all the conflicting facts in ``nogood``; empty if none do."""
    if not nogood.statements <= sources.keys():
        return ()
    detected_ns = max(min(map(_end_ns, sources[statement])) for statement in nogood.statements)
    chosen: list[Assertion] = []
    missing = set(nogood.statements)
    while missing:  # greedy set cover among the assertions that had returned by then
        candidates = (a for s in missing for a in sources[s] if _end_ns(a) <= detected_ns)
        best = min(candidates, key=lambda a: (-len(a.statements & missing), _end_ns(a), a.call.index))
        chosen.append(best)
        missing -= best.statements
    return tuple(chosen)


def _end_ns(assertion: Assertion) -> int:
    return assertion.call.end_ns
