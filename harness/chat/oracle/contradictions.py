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

import bisect
import itertools
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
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
from harness.chat.oracle.history_records import Call, call_order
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
    conflicts = [
        *_flaws(observed),
        *_conflicting_entries(observed),
        *_duplicates(observed),
        *_id_order(observed),
        *_phantoms(observed, scopes),
        *_rejected_but_written(observed, scopes),
        *_changed_responses(observed, scopes),
        *_unfillable_holes(observed),
        *_written_before_requested(observed, scopes),
    ]
    if observed.key != DIRECTORY:
        conflicts += _memberships(observed)
        conflicts += _role_violations(observed)
    return conflicts


class _StatementIndex:
    """An index of the facts, derived from replies, that conflict with other such facts. The rest can be ignored."""

    def __init__(self, conflicts: Iterable[Nogood]) -> None:
        """Index the statements in ``conflicts``, and the log positions whose entries can imply them."""
        self.statements: set[Statement] = {statement for nogood in conflicts for statement in nogood.statements}
        self.facts: dict[int, list[Membership]] = defaultdict(list)
        self.positions: set[int] = set()
        for statement in self.statements:
            if isinstance(statement, Membership):
                self.facts[statement.length].append(statement)
                # A message shows who was a member both just before and just after it.
                self.positions |= {statement.length, statement.length + 1}
            elif isinstance(statement, Shows):
                self.positions.add(statement.entry.seq)

    def made_by(self, call: Call, log: int, claim: Claim) -> frozenset[Statement]:
        """Return the facts that an operation's reply implies, limited to those that take part in some conflict."""
        memberships, all_members = memberships_in(call, claim)
        implied: set[Statement] = {Occurred(call.index), *memberships}
        for entry in claim.entries:
            if entry.seq in self.positions:
                implied |= {Shows(log, entry), *memberships_of(entry)}
                if entry.kind in CREATIONS:
                    implied |= self._implied_by_members(spec.affected_members(entry), length=1)
        if all_members is not None:
            implied |= self._implied_by_members(all_members, claim.least)
        return frozenset(implied & self.statements)

    def _implied_by_members(self, members: Collection[int], length: int) -> set[Membership]:
        """Return the facts that hold if exactly these users are members at this length."""
        return {fact for fact in self.facts[length] if fact.member == (fact.user in members)}


# --- the rules -------------------------------------------------------------------------------------------------


def _nogood(observed: ObservedLog, anomaly: str, reason: str, *parts: spec.Message | Call) -> Nogood:
    """Return a conflict (``Nogood``) stating that the entries and operations in ``parts`` cannot all be correct."""
    statements: set[Statement] = set()
    for part in parts:
        if isinstance(part, Call):
            statements.add(Occurred(part.index))
        else:
            statements.add(Shows(observed.key, part))
    return Nogood(frozenset(statements), anomaly, reason)


def _flaws(observed: ObservedLog) -> Iterator[Nogood]:
    """Yield a conflict for each reply that is impossible in every state."""
    for call, claim in observed.claimed:
        if claim.flaw is not None:
            yield _nogood(observed, claim.flaw.anomaly, claim.flaw.reason, call)


def _conflicting_entries(observed: ObservedLog) -> Iterator[Nogood]:
    """Yield a conflict for each pair of different entries at one position: a diverged log or a lost write."""
    if not observed.variants:
        return

    acknowledged: set[spec.Message] = set()
    for call, claim in observed.claimed:
        if not call.is_query:
            acknowledged.update(claim.entries)

    for position, entries in sorted(observed.variants.items()):
        for pair in itertools.combinations(sorted(entries), 2):
            contents = " and ".join(map(_describe, pair))
            shown = f"{_noun(observed)} {position} was shown with two contents ({contents})"
            if acknowledged.intersection(pair):
                yield _nogood(observed, "lost-write", f"{shown}: an acknowledged one was lost or replaced", *pair)
            else:
                yield _nogood(observed, "diverged", f"{shown}: the log diverged", *pair)


def _duplicates(observed: ObservedLog) -> Iterator[Nogood]:
    """Yield a conflict for each pair of entries that the same transaction wrote."""
    noun = _noun(observed)
    by_transaction: dict[Scope, list[spec.Message]] = defaultdict(list)
    for entry in _entries(observed):
        if entry.kind not in CREATIONS and not is_removal_by_ban(entry):
            by_transaction[scope_of_entry(observed.key, entry)].append(entry)

    for entries in by_transaction.values():
        for first, second in itertools.combinations(sorted(entries), 2):
            may_have_expired = observed.responses_expire and abs(second.message_id - first.message_id) > RETENTION
            if first.seq != second.seq and not may_have_expired:
                places = f"as {noun} {first.seq} and as {noun} {second.seq}"
                reason = f"transaction {first.txn_id!r} was applied twice, {places}"
                yield _nogood(observed, "duplicate", reason, first, second)


def _id_order(observed: ObservedLog) -> Iterator[Nogood]:
    """Yield a conflict wherever message ids do not increase by at least one per position."""
    noun = _noun(observed)
    by_position = (sorted(observed.variants.get(seq, [entry])) for seq, entry in sorted(observed.known.items()))
    for earlier_variants, later_variants in itertools.pairwise(by_position):
        for earlier, later in itertools.product(earlier_variants, later_variants):
            if later.message_id - earlier.message_id >= later.seq - earlier.seq:
                continue
            anomaly = "duplicate-id" if earlier.message_id == later.message_id else "ids-out-of-order"
            ids = f"{noun} {earlier.seq} has id {earlier.message_id} and {noun} {later.seq} has id {later.message_id}"
            yield _nogood(observed, anomaly, f"{ids}: ids must increase by at least one per entry", earlier, later)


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

    in_this_log = {call.index for call, _ in observed.claimed}
    for uses in scopes.values():
        if len(uses) < 2:
            continue
        answered = [use for use in uses if use.reply is not None and use.index in in_this_log]
        yield from _different_responses(observed, answered)

        for call in answered:
            if is_reuse(call.reply) and all(use.request == call.request for use in uses):
                flaw = "all uses of this transaction id are the same request"
                yield _nogood(observed, "wrong-rejection", f"it was rejected with transaction-reused, but {flaw}", call)


def _different_responses(observed: ObservedLog, uses: Sequence[Call]) -> Iterator[Nogood]:
    """Yield a conflict for each two requests of one transaction that cannot have got the same stored response.

    ``uses`` holds the answered requests. Unless they are rejected with ``transaction-reused``, all must be identical
    and get identical replies.
    """
    accepted = [use for use in uses if not is_reuse(use.reply)]
    for first, second in itertools.combinations(accepted, 2):
        is_same_type = type(first.reply) is type(second.reply)
        if is_same_type and first.reply == second.reply and first.request == second.request:
            continue

        both_appended = is_same_type and type(first.reply) in NEW_ID
        anomaly = "duplicate" if both_appended else "answer-changed"
        reason = "two requests with the same transaction id got different responses"
        yield _nogood(observed, anomaly, reason, first, second)


def _unfillable_holes(observed: ObservedLog) -> Iterator[Nogood]:
    """Yield a conflict if a log grew by more unseen entries than the writes of unknown outcome could have added."""
    # Banning a member appends a removal and then the ban. So an observed ban explains an unseen entry just before it,
    # and a ban of unknown outcome counts as two writers.
    bans = {position for position, entry in observed.known.items() if entry.kind == "ban"}
    holes = [hole for hole in observed.holes if hole + 1 not in bans]
    writers = observed.fillers + [call for call in observed.fillers if is_ban(call.command)]

    # Only a chat's creation writes its first message, and it writes no other.
    if observed.key != DIRECTORY and 1 in holes:
        holes.remove(1)
        creators = [call for call in writers if call.target is Target.NEW_CHAT]
        yield from _first_unfillable_hole(observed, [1], creators)
    appenders = [call for call in writers if call.target is not Target.NEW_CHAT]
    yield from _first_unfillable_hole(observed, holes, appenders)


def _first_unfillable_hole(observed: ObservedLog, holes: Sequence[int], writers: Sequence[Call]) -> Iterator[Nogood]:
    """Yield a conflict for the first unobserved entry that existed before enough writes had been called.

    ``holes`` lists, in ascending order, the log positions that no reply shows. Each needs its own writer, so n of
    ``writers`` must have been called by the time a reply proves that the n-th of these positions exists.
    """
    calls_ns = sorted(writer.operation.call for writer in writers)
    for needed, hole in enumerate(holes, start=1):
        reached = observed.reached(hole)
        if reached is not None and bisect.bisect_right(calls_ns, reached.time_ns) < needed:
            reason = (
                f"{_noun(observed)} {hole} existed by then, but fewer operations that could have added one had been "
                "called: one of them was applied twice, or no client requested it"
            )
            yield _nogood(observed, "phantom-message", reason, reached.call)
            return


def _written_before_requested(observed: ObservedLog, scopes: Scopes) -> Iterator[Nogood]:
    """Yield a conflict for each entry that existed before any client requested it.

    Entries with a single, answered request are skipped, because the check of reported lengths covers them.
    """
    for entry in _entries(observed):
        requests = _requests_for(observed, entry, scopes)
        reached = observed.reached(entry.seq)
        if not requests or reached is None:
            continue
        if len(requests) == 1 and requests[0].reply is not None:
            continue

        requested_ns = min(request.operation.call for request in requests)
        if reached.time_ns < requested_ns:
            reason = f"{_noun(observed)} {entry.seq} existed before any client requested it"
            yield _nogood(observed, "read-from-the-future", reason, entry, reached.call, *requests)


def _requests_for(observed: ObservedLog, entry: spec.Message, scopes: Scopes) -> list[Call]:
    """Return the operations that may have written a log entry: those with the same transaction and content."""
    if is_removal_by_ban(entry):  # without a transaction id, it matches any ban with the same author and target
        bans: list[Call] = []
        for (log, actor, _), calls in scopes.items():
            if log == observed.key and actor == entry.author:
                bans += [call for call in calls if is_ban(call.command) and call.command.text == entry.text]
        return bans

    uses = scopes.get(scope_of_entry(observed.key, entry), ())
    return [call for call in uses if content(entry_of(call.command)) == content(entry)]


def _memberships(observed: ObservedLog) -> Iterator[Nogood]:
    """Yield a conflict wherever replies show a user joining or leaving a chat, but no message can have caused it."""
    for user, facts in _membership_facts(observed).items():
        in_log_order = sorted(facts, key=lambda fact: (fact.length, fact.member))
        yield from _unexplained_changes(observed, user, in_log_order)


def _membership_facts(observed: ObservedLog) -> dict[int, set[Membership]]:
    """Return, by user, all that a chat's replies and entries prove about membership."""
    facts: dict[int, set[Membership]] = defaultdict(set)
    member_lists: dict[int, set[frozenset[int]]] = defaultdict(set)  # by the length of the chat
    for call, claim in observed.claimed:
        memberships, all_members = memberships_in(call, claim)
        for fact in memberships:
            facts[fact.user].add(fact)
        if all_members is not None:
            member_lists[claim.least].add(all_members)

    creators: tuple[int, ...] = ()
    for entry in _entries(observed):
        for fact in memberships_of(entry):
            facts[fact.user].add(fact)
        if entry.kind in CREATIONS and entry.seq == 1:
            creators = spec.affected_members(entry)

    # A member list, and the creation of the chat, also show who is not a member.
    for user, user_facts in facts.items():
        for length, variants in member_lists.items():
            user_facts |= {Membership(user, length, user in members) for members in variants}
        if creators and user not in creators:
            user_facts.add(Membership(user, length=1, member=False))
        user_facts.discard(Membership(user, length=0, member=False))  # true of everyone before the chat exists
    return facts


def _unexplained_changes(observed: ObservedLog, user: int, facts: Sequence[Membership]) -> Iterator[Nogood]:
    """Yield a conflict wherever a user's membership changes although no message can have changed it.

    ``facts`` says whether the user was a member at various lengths of the chat, and must be sorted by length.
    """
    for before, after in itertools.pairwise(facts):
        if before.member == after.member:
            continue
        between = [observed.known.get(position) for position in range(before.length + 1, after.length + 1)]
        if any(_may_change_membership(entry, user) for entry in between):
            continue

        status = {True: "a member", False: "not a member"}
        later = f"length {after.length}, with no join, leave or removal in between" if between else "the same length"
        reason = f"user {user} was {status[before.member]} at length {before.length}"
        reason += f", and {status[after.member]} at {later}"
        shown = {Shows(observed.key, entry) for entry in between if entry is not None}
        yield Nogood(frozenset({before, after, *shown}), "wrong-membership", reason)


def _may_change_membership(entry: spec.Message | None, user: int) -> bool:
    """Return whether an entry may change the user's membership. An unobserved entry, given as None, always may."""
    return entry is None or (entry.kind in MEMBERSHIP and user in spec.affected_members(entry))


def _role_violations(observed: ObservedLog) -> Iterator[Nogood]:
    """Yield a conflict for the first entry that its author's role forbids. Requires a fully known log."""
    if observed.holes or observed.variants:
        return

    entries = [observed.known[position] for position in range(1, observed.length + 1)]
    chat = spec.Chat(0, "", (), frozenset())
    for entry in entries:
        if entry.kind in spec.MANAGE:
            if not entry.text.isdecimal():
                return  # no client sends this, so ``_phantoms`` reports it
            if not _role_allows(chat, entry):
                reason = f"message {entry.seq} ({_describe(entry)}) requires a higher role than its author had"
                yield _nogood(observed, "beyond-rights", reason, *entries[: entry.seq])
                return
        chat = _with_roles_after(chat, entry)


def _role_allows(chat: spec.Chat, entry: spec.Message) -> bool:
    """Return whether the author of a moderation message, such as a ban, outranks the user named in its text.

    Only the owner may assign roles.
    """
    rank = spec.rank_of(chat, entry.author)
    if entry.kind in spec.ROLES and rank < spec.OWNER_RANK:
        return False
    return rank > spec.rank_of(chat, int(entry.text))


def _with_roles_after(chat: spec.Chat, entry: spec.Message) -> spec.Chat:
    """Return the chat with the owner and the moderators that it has after an entry."""
    if entry.kind == "create":
        return chat._replace(owner=entry.author)
    if entry.kind == "leave":
        return spec.without_moderator(chat, entry.author)
    if entry.kind not in spec.MANAGE:
        return chat

    user = int(entry.text)
    if entry.kind == "moderator":
        return chat._replace(moderators=chat.moderators | {user})
    if entry.kind == "owner":
        chat = chat._replace(owner=user)
    return spec.without_moderator(chat, user)


def _entries(observed: ObservedLog) -> Iterator[spec.Message]:
    """Yield every entry that a reply shows, including all versions where replies disagree about a position."""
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
        return max(_end_ns(assertion) for assertion in self.assertions)


def contradiction_of(anomaly: str, reason: str, subject: str, *calls: Call) -> Contradiction:
    """Return a contradiction stating that these operations cannot all have their recorded replies."""
    by_index = {call.index: call for call in calls}
    nogood = Nogood(frozenset(map(Occurred, by_index)), anomaly, reason)
    assertions = []
    for index, call in by_index.items():
        statements = frozenset({Occurred(index)})
        assertions.append(Assertion(call, Claim(), statements, (nogood,), subject))
    return Contradiction(tuple(assertions), nogood)


def contradiction(assertions: Sequence[Assertion]) -> Contradiction | None:
    """Return a ``Contradiction``, not minimized, if these replies about one log cannot all be correct; else None."""
    if not assertions:
        return None

    made = {statement for assertion in assertions for statement in assertion.statements}
    for nogood in assertions[0].nogoods:  # the assertions about one log share this list
        if nogood.statements <= made:
            return Contradiction(tuple(assertions), nogood)

    conflict = first_window_conflict([Claimed(assertion.call, assertion.claim) for assertion in assertions])
    if conflict is None:
        return None
    by_call = {assertion.call: assertion for assertion in assertions}
    pair = (by_call[conflict.earlier.call], by_call[conflict.later.call])
    return Contradiction(tuple(assertions), None, pair)


def irreducible(assertions: Sequence[Assertion]) -> Contradiction | None:
    """Return a minimal subset of these replies that is still contradictory, or None if they are consistent."""
    if contradiction(assertions) is None:
        return None

    kept = sorted(assertions, key=lambda assertion: call_order(assertion.call))
    for assertion in sorted(assertions, key=_end_ns, reverse=True):  # drop late replies first, to keep the earliest
        rest = [other for other in kept if other is not assertion]
        if rest and contradiction(rest) is not None:
            kept = rest
    return contradiction(kept)


def find(log: int, claimed: Sequence[Claimed], conflicts: Sequence[Nogood], subject: str) -> Contradiction | None:
    """Return the minimal contradiction in one log that can be detected earliest, or None if there is none.

    Replies contradict each other if together they imply all the facts of one of ``conflicts``, or if a later reply saw
    a shorter log. ``subject`` names the log in the report.
    """
    candidates = _content_contradictions(log, claimed, conflicts, subject)
    conflict = first_window_conflict(claimed)
    if conflict is not None and not _was_lost(log, conflict.earlier, candidates):
        pair = tuple(Assertion(call, claim, frozenset(), (), subject) for call, claim in conflict)
        candidates.append(Contradiction(pair, None, pair))
    if not candidates:
        return None

    best = min(candidates, key=preference)
    if best.nogood is None:
        return best

    # Drop the length bounds and all other conflicts, so that minimizing cannot arrive at a different reason.
    narrowed = []
    for assertion in best.assertions:
        statements = assertion.statements & best.nogood.statements
        narrowed.append(Assertion(assertion.call, Claim(), statements, (best.nogood,), subject))
    return irreducible(narrowed)


def preference(candidate: Contradiction) -> tuple[int, bool, int]:
    """Return a sort key for contradictions: earliest first, then contents before lengths, then fewest operations."""
    return candidate.detected_ns, candidate.nogood is None, len(candidate.assertions)


def _content_contradictions(
    log: int, claimed: Sequence[Claimed], conflicts: Sequence[Nogood], subject: str
) -> list[Contradiction]:
    """Return a contradiction for each of ``conflicts`` whose facts all follow from the replies in ``claimed``."""
    if not conflicts:
        return []

    index = _StatementIndex(conflicts)
    assertions = []
    for call, claim in claimed:
        statements = index.made_by(call, log, claim)
        if statements:
            assertions.append(Assertion(call, claim, statements, conflicts, subject))

    sources = by_statement(assertions)
    candidates = [Contradiction(cover(nogood, sources), nogood) for nogood in conflicts]
    return [candidate for candidate in candidates if candidate.assertions]


def _was_lost(log: int, write: Claimed, candidates: Iterable[Contradiction]) -> bool:
    """Return whether another entry later replaced a write's entry, so that a read missing it shows a lost write."""
    if write.call.is_query:
        return False

    lost: set[Statement] = set()
    for candidate in candidates:
        if candidate.nogood is not None and candidate.nogood.anomaly == "lost-write":
            lost |= candidate.nogood.statements
    return any(Shows(log, entry) in lost for entry in write.claim.entries)


def by_statement(assertions: Iterable[Assertion]) -> dict[Statement, list[Assertion]]:
    """Return a mapping from each fact about a log to the replies (``Assertion`` objects) that imply it."""
    sources = defaultdict(list)
    for assertion in assertions:
        for statement in assertion.statements:
            sources[statement].append(assertion)
    return sources


def cover(nogood: Nogood, sources: dict[Statement, list[Assertion]]) -> tuple[Assertion, ...]:
    """Choose a few replies that together imply all the conflicting facts in ``nogood``, preferring early replies.

    ``sources`` maps each fact to the replies that imply it. Return () if no reply implies one of the facts.
    """
    if not nogood.statements <= sources.keys():
        return ()

    first_made_ns = [min(map(_end_ns, sources[statement])) for statement in nogood.statements]
    detected_ns = max(first_made_ns)
    missing = set(nogood.statements)

    def most_useful_first(assertion: Assertion) -> tuple[int, int, int]:
        return -len(assertion.statements & missing), _end_ns(assertion), assertion.call.index

    # Greedy set cover, among the assertions that had returned by the time that all statements were made.
    chosen: list[Assertion] = []
    while missing:
        useful = [assertion for statement in missing for assertion in sources[statement]]
        in_time = [assertion for assertion in useful if _end_ns(assertion) <= detected_ns]
        best = min(in_time, key=most_useful_first)
        chosen.append(best)
        missing -= best.statements
    return tuple(chosen)


def _end_ns(assertion: Assertion) -> int:
    return assertion.call.end_ns
