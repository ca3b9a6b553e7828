"""Contradictions: a few operations that cannot all be true, whatever the others did.

Theory of operation
-------------------
An *assertion* holds what one operation by itself says about one log: a window of lengths (``claims``), and statements
that hold or fail independently of any order in time:

    Shows(log, entry)     the log has this entry at its position
    Fact(user, n, bool)   membership at length n
    Made(operation)       this operation was called and answered as recorded

A *nogood* is a set of statements that contradict each other; operations that together make a whole nogood contradict
each other. Some nogoods use knowledge of the history as a whole (that no other operation had this transaction id,
that no client ever asked for this message): these are facts about the harness's own clients, not about the service.
Answers to transactions expire by log time: if the ids of a history show more than ``RETENTION_MS`` of it, the nogoods
about repeated transactions are left out, except for two entries whose own ids are closer together.

Assertions are judged in an *open world*: between any two of them, other operations may have appended any entry. So the
state of a log, as far as assertions can contradict it, is a length that may jump forward at will, and the statements
made so far:

    legal in state (length, made)  <=>  length <= most,  and no nogood is contained in  made + statements
    next state                      =   (max(length, least), made + statements)

A set of assertions is contradictory if and only if it makes a whole nogood, or two of its windows contradict their
order in time (``first_window_broken``). So judging needs no search, and removing one assertion after the other leads to
an irreducible core.

Every contradiction is a violation of the specification. The converse does not hold (holes and refused retries leave
violations that only the search finds), so contradictions add reasons and speed, never a verdict of their own: the
checker is given the contradicting assertions as one more partition, beside the exact ones.
"""

from __future__ import annotations

import itertools
from collections import defaultdict
from collections.abc import Collection, Hashable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple, TypeAlias

from harness.chat.oracle.claims import Claim, Fact, facts_shown
from harness.chat.oracle.commands import (
    BY_TYPE,
    CREATIONS,
    DIRECTORY,
    MEMBERSHIP,
    NEW_ID,
    About,
    Scope,
    entry_of,
    is_reuse,
    scope_of_entry,
)
from harness.chat.oracle.history_records import Call
from harness.chat.oracle.log_facts import RETENTION, Claimed, Evidence, content, first_window_broken
from linearizability.limits import watched_like
from spec import chat as spec


class Shows(NamedTuple):
    log: int
    entry: spec.Message


class Made(NamedTuple):
    operation: int


Statement: TypeAlias = Shows | Fact | Made


class Nogood(NamedTuple):
    """Statements that cannot all be true; ``words`` says why, in one complete sentence."""

    statements: frozenset[Statement]
    anomaly: str
    words: str


Scopes: TypeAlias = Mapping[Scope, Sequence[Call]]
"""The writing operations of a history, by the scope of their transaction."""


def nogoods(evidence: Evidence, scopes: Scopes, fillers: Collection[Call], answers_expire: bool) -> list[Nogood]:
    """All nogoods of one log, the most telling first.

    ``scopes`` are those of the whole history; ``fillers`` are the operations of unknown outcome that may have left an
    entry in this log that no answer shows.
    """
    return [
        *_flaws(evidence),
        *_disagreements(evidence),
        *_duplicates(evidence, answers_expire),
        *_ids(evidence),
        *_phantoms(evidence, scopes),
        *_refused_yet_there(evidence, scopes),
        *_answers(evidence, scopes, answers_expire),
        *_holes(evidence, fillers),
        *_from_the_future(evidence, scopes),
        *((*_memberships(evidence), *_beyond_rights(evidence)) if evidence.key != DIRECTORY else ()),
    ]


def statements_of(call: Call, log: int, claim: Claim, wanted: Wanted) -> frozenset[Statement]:
    """The statements that an operation makes by its claim, out of those that are wanted."""
    if not wanted:
        return frozenset()
    made: set[Statement] = {s for s in (Made(call.index),) if s in wanted.statements}
    for entry in claim.shows:
        if entry.seq in wanted.positions:
            stated: tuple[Statement, ...] = (Shows(log, entry), *facts_shown(entry))
            made |= {s for s in stated if s in wanted.statements}
            if entry.kind in CREATIONS:
                made |= {f for f in wanted.facts.get(1, ()) if f.member == (f.user in spec.moved_by(entry))}
    made |= set(claim.facts) & wanted.statements
    if claim.all_members is not None:
        made |= {f for f in wanted.facts.get(claim.least, ()) if f.member == (f.user in claim.all_members)}
    return frozenset(made)


class Wanted:
    """The statements that occur in some nogood, indexed for ``statements_of``."""

    def __init__(self, found: Iterable[Nogood]) -> None:
        self.statements: set[Statement] = {s for nogood in found for s in nogood.statements}
        self.facts: dict[int, list[Fact]] = defaultdict(list)
        self.positions: set[int] = set()
        for statement in self.statements:
            if isinstance(statement, Fact):
                self.facts[statement.length].append(statement)
                self.positions |= {statement.length, statement.length + 1}
            elif isinstance(statement, Shows):
                self.positions.add(statement.entry.seq)

    def __bool__(self) -> bool:
        return bool(self.statements)


# --- the rules -------------------------------------------------------------------------------------------------


def _flaws(evidence: Evidence) -> Iterator[Nogood]:
    for call, claim in evidence.claimed:
        if claim.flaw is not None:
            yield Nogood(frozenset({Made(call.index)}), claim.flaw.anomaly, claim.flaw.words)


def _disagreements(evidence: Evidence) -> Iterator[Nogood]:
    """Two entries at one position: two logs, or an acknowledged entry that was replaced."""
    if not evidence.variants:
        return
    acknowledged = {e for call, claim in evidence.claimed if not call.is_query for e in claim.shows}
    for position, entries in sorted(evidence.variants.items()):
        for one, other in itertools.combinations(sorted(entries), 2):
            lost = one in acknowledged or other in acknowledged
            yield Nogood(
                frozenset({Shows(evidence.key, one), Shows(evidence.key, other)}),
                "lost-write" if lost else "diverged",
                f"{_noun(evidence)} {position} was shown with two contents ({_words(one)} and {_words(other)}): "
                + ("an acknowledged one was lost or replaced" if lost else "the log has split in two"),
            )


def _duplicates(evidence: Evidence, answers_expire: bool) -> Iterator[Nogood]:
    """One transaction, or one id, with two entries."""
    by_transaction: dict[Hashable, list[spec.Message]] = defaultdict(list)
    for entry in _entries(evidence):
        key = (entry.text, entry.txn_id) if evidence.key == DIRECTORY else (entry.author, entry.txn_id)
        if entry.kind not in CREATIONS:
            by_transaction[key].append(entry)
    for entries in by_transaction.values():
        for one, other in itertools.combinations(sorted(entries), 2):
            is_old = answers_expire and abs(other.message_id - one.message_id) > RETENTION
            if one.seq != other.seq and not is_old:
                yield Nogood(
                    frozenset({Shows(evidence.key, one), Shows(evidence.key, other)}),
                    "duplicate",
                    f"transaction {one.txn_id!r} was applied twice, as {_noun(evidence)} {one.seq} "
                    f"and as {_noun(evidence)} {other.seq}",
                )


def _ids(evidence: Evidence) -> Iterator[Nogood]:
    """Ids grow with the log, and every entry, seen or not, takes one."""
    previous: list[spec.Message] = []
    for position in sorted(evidence.known):
        here = sorted(evidence.variants.get(position, {evidence.known[position]}))
        for one in previous:
            for other in here:
                if other.message_id - one.message_id < other.seq - one.seq:
                    same = one.message_id == other.message_id
                    yield Nogood(
                        frozenset({Shows(evidence.key, one), Shows(evidence.key, other)}),
                        "duplicate-id" if same else "ids-out-of-order",
                        f"{_noun(evidence)} {one.seq} has id {one.message_id} and {_noun(evidence)} {other.seq} has id "
                        f"{other.message_id}: ids must grow, one per entry at least",
                    )
        previous = here


def _phantoms(evidence: Evidence, scopes: Scopes) -> Iterator[Nogood]:
    """Entries that no client asked for, and a first message with another id than its chat."""
    for entry in _entries(evidence):
        if entry.kind in CREATIONS and entry.message_id != evidence.key:
            yield Nogood(
                frozenset({Shows(evidence.key, entry)}),
                "impossible-reply",
                f"the first message has the id {entry.message_id}, but it must be the chat's, {evidence.key}",
            )
        if not any(content(entry_of(c.command)) == content(entry) for c in _askers(evidence, entry, scopes)):
            yield Nogood(
                frozenset({Shows(evidence.key, entry)}),
                "phantom-message",
                f"{_noun(evidence)} {entry.seq} ({_words(entry)}) is visible, but no operation that was carried out or "
                "may have been asked for it",
            )


def _refused_yet_there(evidence: Evidence, scopes: Scopes) -> Iterator[Nogood]:
    """An entry whose only possible author was told that nothing was done."""
    if evidence.key == DIRECTORY:
        return
    for entry in _entries(evidence):
        if entry.kind in CREATIONS:
            continue
        calls = _askers(evidence, entry, scopes)
        if len(calls) == 1 and isinstance(calls[0].reply, spec.Rejected | spec.Unchanged):
            reply = calls[0].reply
            told = f"refused ({reply.reason})" if isinstance(reply, spec.Rejected) else "told that nothing changed"
            yield Nogood(
                frozenset({Shows(evidence.key, entry), Made(calls[0].index)}),
                "refused-yet-done",
                f"the transaction of message {entry.seq} was {told}, yet the message is visible",
            )


def _answers(evidence: Evidence, scopes: Scopes, answers_expire: bool) -> Iterator[Nogood]:
    """Two answers to one transaction, where the second must repeat the first."""
    if answers_expire:
        return
    here = {call.index for call, _ in evidence.claimed}
    for calls in scopes.values():
        if len(calls) < 2:
            continue
        answered = [c for c in calls if c.reply is not None and c.index in here]
        fresh = [c for c in answered if c.reply is not None and not is_reuse(c.reply)]
        for one, other in itertools.combinations(fresh, 2):
            if (type(one.reply), one.reply, one.command) != (type(other.reply), other.reply, other.command):
                twice = type(one.reply) in NEW_ID
                yield Nogood(
                    frozenset({Made(one.index), Made(other.index)}),
                    "duplicate" if twice and type(one.reply) is type(other.reply) else "answer-changed",
                    "two requests with the same transaction id got different responses",
                )
        for call in answered:
            if call.reply is not None and is_reuse(call.reply) and all(c.command == call.command for c in calls):
                yield Nogood(
                    frozenset({Made(call.index)}),
                    "wrong-rejection",
                    "it was refused with transaction-reused, yet every use of this transaction asked for the same",
                )


def _holes(evidence: Evidence, fillers: Collection[Call]) -> Iterator[Nogood]:
    """Positions that must have had an entry before clients had asked for enough of them."""
    for creation in (True, False):
        started = sorted(
            c.operation.call
            for c in fillers
            if evidence.key == DIRECTORY or (BY_TYPE[type(c.command)].about is About.NEW_CHAT) == creation
        )
        holes = [p for p in evidence.holes if evidence.key == DIRECTORY or (p == 1) == creation]
        for needed, hole in enumerate(holes, start=1):
            reached = evidence.reached(hole)
            if reached is None or (len(started) >= needed and started[needed - 1] <= reached[0]):
                continue
            yield Nogood(
                frozenset({Made(reached[1].index)}),
                "phantom-message",
                f"{_noun(evidence)} {hole} existed by then, but fewer operations that could have added one had been "
                "called: one of them was carried out twice, or no client asked for it",
            )
            break


def _from_the_future(evidence: Evidence, scopes: Scopes) -> Iterator[Nogood]:
    """Entries that were there before a client had asked for them.

    The windows show the same for a single answered operation with its own transaction; this rule is for all others.
    """
    for entry in _entries(evidence):
        askers = [c for c in _askers(evidence, entry, scopes) if content(entry_of(c.command)) == content(entry)]
        reached = evidence.reached(entry.seq)
        if not askers or reached is None or min(c.operation.call for c in askers) <= reached[0]:
            continue
        if len(askers) == 1 and askers[0].reply is not None:
            continue
        yield Nogood(
            frozenset({Shows(evidence.key, entry), Made(reached[1].index), *(Made(c.index) for c in askers)}),
            "read-from-the-future",
            f"{_noun(evidence)} {entry.seq} existed before a client had asked for it",
        )


def _askers(evidence: Evidence, entry: spec.Message, scopes: Scopes) -> Sequence[Call]:
    """The operations whose transaction is that of the entry."""
    return scopes.get(scope_of_entry(evidence.key, entry), ())


def _memberships(evidence: Evidence) -> Iterator[Nogood]:
    """Facts about one user at two lengths with nothing in between that could have changed it."""
    facts: dict[int, set[Fact]] = defaultdict(set)
    lists: dict[int, set[frozenset[int]]] = defaultdict(set)
    for _, claim in evidence.claimed:
        for fact in claim.facts:
            facts[fact.user].add(fact)
        if claim.all_members is not None:
            lists[claim.least].add(claim.all_members)
    creators: tuple[int, ...] = ()
    for entry in _entries(evidence):
        for fact in facts_shown(entry):
            facts[fact.user].add(fact)
        if entry.kind in CREATIONS and entry.seq == 1:
            creators = spec.moved_by(entry)
    for user, about in facts.items():
        for length, members in lists.items():
            about |= {Fact(user, length, user in listed) for listed in members}
        if creators and user not in creators:
            about.add(Fact(user, 1, False))
        about.discard(Fact(user, 0, False))
        yield from _changes_from_nothing(evidence, user, sorted(about, key=lambda f: (f.length, f.member)))


def _changes_from_nothing(evidence: Evidence, user: int, facts: Sequence[Fact]) -> Iterator[Nogood]:
    for before, after in itertools.pairwise(facts):
        if before.member == after.member:
            continue
        between = [evidence.known.get(p) for p in range(before.length + 1, after.length + 1)]
        if any(e is None or (e.kind in MEMBERSHIP and user in spec.moved_by(e)) for e in between):
            continue
        shown = {Shows(evidence.key, e) for e in between if e is not None}
        was, is_ = ("a member", "none") if before.member else ("no member", "one")
        span = f"at length {before.length}" + (
            f", and {is_} at length {after.length}, with no join, leave or removal in between"
            if after.length > before.length
            else f", and {is_} at the same length"
        )
        yield Nogood(frozenset({before, after, *shown}), "wrong-membership", f"user {user} was {was} {span}")


def _beyond_rights(evidence: Evidence) -> Iterator[Nogood]:
    """The first entry that its author's role did not allow, in a log of which all entries are known."""
    if evidence.holes or evidence.variants:
        return
    chat = spec.Chat(0, "", (), frozenset())
    for position in range(1, evidence.last + 1):
        entry = evidence.known[position]
        if entry.kind == "create":
            chat = chat._replace(owner=entry.author)
        elif entry.kind == "leave":
            chat = chat._replace(moderators=chat.moderators - {entry.author})
        elif entry.kind in spec.MANAGE:
            user = int(entry.text)
            rank = spec.rank_of(chat, entry.author)
            if rank <= spec.rank_of(chat, user) or (entry.kind in spec.ROLES and rank < 2):
                yield Nogood(
                    frozenset(Shows(evidence.key, evidence.known[p]) for p in range(1, position + 1)),
                    "beyond-rights",
                    f"message {position} ({_words(entry)}) needs a higher role than its author had by then",
                )
                return
            given = {user} if entry.kind == "moderator" else set()
            chat = chat._replace(
                moderators=chat.moderators - {user} | given, owner=user if entry.kind == "owner" else chat.owner
            )


def _entries(evidence: Evidence) -> Iterator[spec.Message]:
    for position, entry in watched_like(list(evidence.known.items()), evidence.claimed):
        if position in evidence.variants:
            yield from sorted(evidence.variants[position])
        else:
            yield entry


def _noun(evidence: Evidence) -> str:
    return "user" if evidence.key == DIRECTORY else "message"


def _words(entry: spec.Message) -> str:
    said = f" {entry.text!r}" if entry.text else ""
    return f"{entry.kind} by user {entry.author}{said}, id {entry.message_id}"


class Asserted(NamedTuple):
    """The state of a log in the open world."""

    length: int = 0
    made: frozenset[Statement] = frozenset()


@dataclass(eq=False, slots=True)
class Assertion:
    """The assertion of one operation about one log: the input of an operation in a partition of assertions.

    ``subject`` names the log in sentences. Compared by identity: each is made once.
    """

    call: Call
    claim: Claim
    statements: frozenset[Statement]
    nogoods: Sequence[Nogood]
    subject: str

    def step(self, before: Asserted) -> tuple[Asserted, ...]:
        """The state after this assertion; none if it contradicts those made before."""
        if self.claim.most is not None and before.length > self.claim.most:
            return ()
        made = before.made | self.statements
        if any(nogood.statements <= made for nogood in self.nogoods):
            return ()
        return (Asserted(max(before.length, self.claim.least), made),)


class Contradiction(NamedTuple):
    """Assertions that cannot all be true. ``nogood`` is None if it is their order in time."""

    assertions: tuple[Assertion, ...]
    nogood: Nogood | None
    earlier: Assertion | None = None
    later: Assertion | None = None

    @property
    def noticed_ns(self) -> int:
        """The instant at which the last of them had been answered: the earliest at which a check can find it."""
        return max(_told_ns(a) for a in self.assertions)


def of_calls(anomaly: str, words: str, subject: str, *calls: Call) -> Contradiction:
    """The contradiction of operations that cannot all have been answered as recorded, whatever else happened."""
    told = {call.index: call for call in calls}
    nogood = Nogood(frozenset(map(Made, told)), anomaly, words)
    made = (Assertion(call, Claim(), frozenset({Made(index)}), (nogood,), subject) for index, call in told.items())
    return Contradiction(tuple(made), nogood)


def contradiction(assertions: Sequence[Assertion]) -> Contradiction | None:
    """The contradiction of these assertions about one log, not minimal; None if they can all be true."""
    made = frozenset[Statement]().union(*(a.statements for a in assertions)) if assertions else frozenset()
    for nogood in assertions[0].nogoods if assertions else ():
        if nogood.statements <= made:
            return Contradiction(tuple(assertions), nogood)
    by_call = {id(a.call): a for a in assertions}
    broken = first_window_broken([Claimed(a.call, a.claim) for a in assertions])
    if broken is None:
        return None
    earlier, later = (by_call[id(c.call)] for c in broken)
    return Contradiction(tuple(assertions), None, earlier, later)


def irreducible(assertions: Sequence[Assertion]) -> Contradiction | None:
    """A contradiction from which no assertion can be removed, or None if there is no contradiction."""
    if contradiction(assertions) is None:
        return None
    kept = sorted(assertions, key=lambda a: (a.call.operation.call, a.call.index))
    for assertion in sorted(assertions, key=_told_ns, reverse=True):  # the late ones first: the earliest core stays
        rest = [a for a in kept if a is not assertion]
        if rest and contradiction(rest) is not None:
            kept = rest
    return contradiction(kept)


def find(log: int, claimed: Sequence[Claimed], found: Sequence[Nogood], subject: str) -> Contradiction | None:
    """The contradiction in one log that could be noticed first, irreducible; None if there is none.

    ``claimed`` are the operations with their claims about the log, ``found`` its nogoods.
    """
    candidates: list[Contradiction] = []
    if found:
        wanted = Wanted(found)
        makers: dict[Statement, list[Assertion]] = defaultdict(list)
        for call, claim in claimed:
            statements = statements_of(call, log, claim, wanted)
            if statements:
                assertion = Assertion(call, claim, statements, found, subject)
                for statement in statements:
                    makers[statement].append(assertion)
        for nogood in found:
            makes_it = cover(nogood, makers)
            if makes_it:
                candidates.append(Contradiction(makes_it, nogood))
    broken = first_window_broken(claimed)
    if broken is not None and not _was_lost(log, broken[0], candidates):
        pair = tuple(Assertion(c.call, c.claim, frozenset(), (), subject) for c in broken)
        candidates.append(Contradiction(pair, None, *pair))
    if not candidates:
        return None
    first = min(candidates, key=lambda c: (c.noticed_ns, c.nogood is None, len(c.assertions)))
    if first.nogood is None:
        return first
    # Judged by this nogood alone, so that nothing else in the same operations gives another reason.
    alone = (first.nogood,)
    without_times = [
        Assertion(a.call, Claim(), a.statements & first.nogood.statements, alone, subject) for a in first.assertions
    ]
    return irreducible(without_times)


def _was_lost(log: int, write: Claimed, found: Iterable[Contradiction]) -> bool:
    """Whether the entry of a write was replaced later: a read that misses it then shows a lost write."""
    lost = {s for c in found if c.nogood is not None and c.nogood.anomaly == "lost-write" for s in c.nogood.statements}
    return not write.call.is_query and any(Shows(log, entry) in lost for entry in write.claim.shows)


def cover(nogood: Nogood, makers: dict[Statement, list[Assertion]]) -> tuple[Assertion, ...]:
    """Operations that together make the whole nogood: answered as early as possible, and few if that costs nothing."""
    earliest: dict[Statement, Assertion] = {}
    for statement in nogood.statements:
        if not makers[statement]:
            return ()
        earliest[statement] = min(makers[statement], key=_told_ns)
    noticed_ns = max(_told_ns(a) for a in earliest.values())
    chosen: list[Assertion] = []
    missing = set(nogood.statements)
    while missing:  # greedily, among those told by then: the one that makes most of what is missing
        able = {id(a): a for s in missing for a in makers[s] if _told_ns(a) <= noticed_ns}
        best = min(able.values(), key=lambda a: (-len(a.statements & missing), _told_ns(a), a.call.index))
        chosen.append(best)
        missing -= best.statements
    return tuple(chosen)


def _told_ns(assertion: Assertion) -> int:
    op = assertion.call.operation
    return op.call if op.ret is None else op.ret
