"""Collects the evidence of a history in one pass: the entries and length of each log, and who wrote each entry.

Theory of operation
-------------------
Each chat is a log, and so is the user directory. Every reply makes claims about logs (``claims``). The pass records the
entries that they show and the greatest length that they report. A position within that length that no reply shows is a
*hole*. A write of unknown outcome is *bound* to an entry with its transaction and content, if there is one. Otherwise
it is a *filler*: it may have written a hole. The pass judges nothing; conflicting entries are kept as ``variants``.

*Raw operations.* A long history is mostly sends and reads. For ``total_order``, ``_RawScan`` compares these in their
recorded form, a page at a time, and reduces each to a ``RawClaim``. Only the other operations are decoded: those with
another request or reply, a repeated transaction, a page that conflicts with the log or is short, or a malformed field.

*Search constraints.* For the rules and the search, ``collect_evidence`` decodes every operation and derives constraints
that prune the search without changing its verdict:

1. A step may only append the known entry of a position. If two replies disagree about it, no order exists either way.
2. A bound operation can only append at its position.
3. A filler fills a hole, takes effect beyond the known length, or never does. No reply that reports a length saw
   anything beyond the known length, so such effects are omitted, and without holes fillers are dropped.
4. Two kinds of reply report no current length. A stored response depends on the first use of its transaction, so writes
   of unknown outcome with a repeated transaction are never dropped: even a rejection stores a response. A chat list
   that omits a chat may follow a leave that no reply shows, so such leaves may step beyond the known length.
5. If a repeated transaction was rejected as of n, its first use took effect at length n, and the log cannot grow past n
   before that. The search alone would notice this only at the stored response, much later.
6. A chat list that omits a chat matters to that chat only if the actor may ever have been a member. If the actor was a
   member from some entry on and never left, the list was read before that entry.
"""

from __future__ import annotations

import bisect
import functools
import itertools
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from operator import itemgetter
from typing import Any, TypeAlias

from harness.chat.oracle.claims import NO_CLAIM, Claim, Claimed, claims_of
from harness.chat.oracle.commands import (
    BY_NAME,
    DIRECTORY,
    MEMBERSHIP,
    QUERIES,
    Scope,
    Target,
    actor_of,
    changes_member,
    entry_of,
    is_rejected,
    is_reuse,
    log_of,
    scope_of_entry,
    users_moved_by,
)
from harness.chat.oracle.history_records import DECODE_ERRORS, Call, Decoder, parse_id
from linearizability import UNKNOWN, Operation, Outcome
from linearizability.history import OK
from linearizability.limits import interruptible_like, ticking
from spec import chat as spec

RETENTION = spec.RETENTION_MS << spec.TIME_SHIFT
"""The retention time of stored responses, as a distance between ids."""

FIELDS = itemgetter("seq", "message_id", "kind", "author", "txn_id", "text")
"""Extracts the fields of a recorded message, in the order of ``spec.Message``."""

RAW_WRITES = {name: (BY_NAME[name].kinds[0], BY_NAME[name].text) for name in ("join", "leave", "send")}
"""Message kind and text field of the writes that need no decoding, because membership alone decides if they succeed."""

READ = -1
"""Replaces the message id in a ``RawClaim`` that appends nothing."""

Location: TypeAlias = tuple[int, int]
"""A log and a position in it."""

EntryHeader: TypeAlias = tuple[int, int, int, int, str]
"""The id, log, position, author and kind of an entry."""

RawClaim: TypeAlias = EntryHeader | tuple[int, int, int, int, tuple[int, ...] | None]
"""The appended entry, or ``READ``, the chat, its length, the reading member, and the member list if one was read."""


class ObservedLog:
    """One log, a chat or the user directory, as the replies show it. Compared by identity."""

    def __init__(self, key: int) -> None:
        self.key = key
        self.length = 0  # the greatest that any reply reports
        self.known: dict[int, spec.Message] = {}  # by position, the first entry shown; may omit those in ``recorded``
        self.variants: dict[int, set[spec.Message]] = {}  # all entries at positions where replies disagree
        self.recorded: list[dict[str, Any] | tuple[Any, ...] | None] = []  # undecoded, as read or as their ``FIELDS``
        # Set by ``collect_evidence`` only:
        self.claimed: list[Claimed] = []
        self.holes: list[int] = []  # ascending
        self.fillers: list[Call] = []
        self.leavers: dict[int, int] = {}  # user -> last instant at which an unobserved leave beyond ``length`` matters
        self.unplaced: frozenset[int] = frozenset()  # users who acted, although no reply shows their creation
        self.decided_at: dict[int, set[Scope]] = {}  # length -> repeated transactions that were first rejected there
        self.responses_expire = False

    def entry(self, position: int) -> spec.Message | None:
        """Return the entry at a position, or None if no reply shows it."""
        found = self.known.get(position)
        if found is None and 0 < position <= len(self.recorded):
            recorded = self.recorded[position - 1]
            if recorded is not None:
                found = self.known[position] = _message(FIELDS(recorded) if isinstance(recorded, dict) else recorded)
        return found

    def is_hole(self, position: int) -> bool:
        return position <= self.length and position not in self.known

    def reached(self, position: int) -> tuple[int, Call] | None:
        """Return the time and operation of the first reply to prove the log at least ``position`` long, or None."""
        at = bisect.bisect_left(self._milestones, position, key=lambda m: m[0])
        return self._milestones[at][1:] if at < len(self._milestones) else None

    @functools.cached_property
    def _milestones(self) -> list[tuple[int, int, Call]]:
        found: list[tuple[int, int, Call]] = []  # length, return time, operation
        for call, claim in sorted(self.claimed, key=lambda c: -c.claim.least):
            ret = call.operation.ret
            if ret is not None and claim.least > 0 and (not found or ret < found[-1][1]):
                found.append((claim.least, ret, call))
        return found[::-1]


class _Logs(dict[int, ObservedLog]):
    def __missing__(self, key: int) -> ObservedLog:
        log = self[key] = ObservedLog(key)
        return log


def content(entry: spec.Message) -> tuple[str, int, str, str]:
    """Return the fields of an entry that the client chose: kind, author, transaction id and text."""
    return entry[2:]


class Evidence:
    """What the replies of one history show about all logs. An operation's *number* is its index in ``operations``."""

    def __init__(self, operations: Sequence[Operation], tick: Callable[[], None], *, raw: bool) -> None:
        """Collect the evidence; with ``raw``, skip decoding where possible. Raise ``HistoryError`` for bad records."""
        self.operations = operations
        self.tick = tick
        self.logs = _Logs({DIRECTORY: ObservedLog(DIRECTORY)})
        self.headers: list[EntryHeader] = []  # of all entries shown, roughly in id order
        self.raw: list[RawClaim | None] = []  # by number; None if the operation is decoded
        self.decoded: dict[int, Call] = {}  # by number
        self.scopes: dict[Scope, list[Call]] = {}  # the decoded writes by transaction
        self._decode(_RawScan(self).run() if raw else None)
        calls = [call for call in self.decoded.values() if call.reply is not None or not call.is_query]
        self.calls = interruptible_like(calls, operations)
        self.unanswered = [call for call in calls if call.reply is None]
        self.repeated = {call for uses in self.scopes.values() if len(uses) > 1 for call in uses}
        self.claims: dict[Call, dict[int, Claim]] = {}  # by answered operation and log
        self._add_claims()
        self.written: dict[Scope, list[tuple[int, spec.Message]]] = {}  # entries of unanswered and repeated writes
        self.bound: dict[Call, Location] = {}
        self._bind()
        # Set by ``collect_evidence`` only:
        self.users: dict[int, int] = {}  # user -> position in the directory
        self.actors: dict[Call, tuple[int, bool]] = {}  # the actor, and whether it existed according to the operation
        self.responses_expire = False

    def _decode(self, scan: _RawScan | None) -> None:
        """Decode the operations that the fast first pass skipped, and all writes that share a transaction."""
        operations, decode = self.operations, Decoder().call
        numbers = range(len(operations)) if scan is None else scan.skipped
        decoded = {number: decode(operations[number]) for number in ticking(numbers, self.tick)}
        suspects = [] if scan is None else scan.sharing_a_transaction_id(decoded.values())
        if suspects:
            decoded |= {number: decode(operations[number]) for number in ticking(suspects, self.tick)}
            decoded = dict(sorted(decoded.items()))
        for call in ticking(list(decoded.values()), self.tick):
            if isinstance(call.command, spec.Write):
                self.scopes.setdefault(spec.scope_of(call.command), []).append(call)
        for number in suspects:
            if len(self.uses(decoded[number])) > 1:
                self.raw[number] = None
            else:  # the same id in another scope
                del decoded[number]
        self.decoded = decoded

    def _add_claims(self) -> None:
        for call in ticking(self.calls, self.tick):
            if call.reply is None:
                continue
            claims = self.claims[call] = claims_of(call, call in self.repeated)
            for key, claim in claims.items():
                log = self.logs[key]
                if claim.least > log.length:
                    log.length = claim.least
                for entry in claim.entries:
                    if log.known.get(entry.seq) != entry:
                        self.add_entry(log, entry)

    def add_entry(self, log: ObservedLog, entry: spec.Message) -> None:
        """Record an entry that a reply shows."""
        first = log.entry(entry.seq)
        if first is None:
            log.known[entry.seq] = entry
            self.headers.append((entry.message_id, log.key, entry.seq, entry.author, entry.kind))
        elif first != entry:
            log.variants.setdefault(entry.seq, {first}).add(entry)

    def _bind(self) -> None:
        """Find the entries of repeated transactions, and match each write of unknown outcome to the entry it wrote."""
        txn_ids = {call.scope[2] for call in (*self.unanswered, *self.repeated)}
        for key, log in sorted(self.logs.items()) if txn_ids else ():
            for entry in log.known.values():
                if entry.txn_id in txn_ids:
                    self.written.setdefault(scope_of_entry(key, entry), []).append((key, entry))
        for call in ticking(self.unanswered, self.tick):
            for key, entry in self.written.get(call.scope, ()):
                if content(entry) == content(entry_of(call.command)):
                    self.bound[call] = (key, entry.seq)

    def uses(self, call: Call) -> Sequence[Call]:
        """Return all operations that use the transaction of a write, in call order."""
        return self.scopes[call.scope]

    def is_bound_to(self, call: Call, log: int) -> bool:
        return call in self.bound and self.bound[call][0] == log

    def may_exist(self, call: Call) -> tuple[bool, ...]:
        """Return the possible answers to "did the caller of this write exist yet?": (True,), (False,) or both."""
        actor = actor_of(call.command)
        directory = self.logs[DIRECTORY]
        if actor is None:
            return (True,)
        if actor in self.users:
            reached = directory.reached(self.users[actor])
            created = reached is not None and reached[0] < call.operation.call
            return (True,) if created else (True, False)
        return (True, False) if directory.fillers or actor in directory.unplaced else (False,)


# --- raw operations ----------------------------------------------------------------------------------------------


def _message(fields: tuple[Any, ...]) -> spec.Message:
    """Decode the ``FIELDS`` of a message. Raise one of ``DECODE_ERRORS`` if they are malformed."""
    seq, message_id, kind, author, txn_id, text = fields
    if not (type(kind) is type(txn_id) is type(text) is str):
        raise TypeError
    message = spec.Message(seq, parse_id(message_id), kind, parse_id(author), txn_id, text)
    if kind in MEMBERSHIP:
        spec.affected_members(message)  # raises if the text should be a user id and is not
    return message


class _Ids(dict[str, int]):
    """Caches parsed user and chat ids."""

    def __missing__(self, text: str) -> int:
        found = self[text] = parse_id(text)
        return found


class _RawScan:
    """Extracts log entries and lengths from sends, joins, leaves, reads and member lists without decoding them.

    The replay on the specification checks only their log lengths and memberships, so a bug here can cause a wrong
    ``valid``. A message first seen in a read is decoded, so that the replay compares it with what its author wrote.
    """

    def __init__(self, evidence: Evidence) -> None:
        self.skipped: list[int] = []  # numbers of the operations to decode
        self._evidence = evidence
        self._txn_ids: list[str] = []
        self._ids = _Ids()
        self._capacity = len(evidence.operations)  # all logs together have no more entries than there are operations

    def run(self) -> _RawScan:
        """Scan all operations. This is the oracle's hottest loop, so it avoids a function call per operation."""
        evidence, ids, skipped, txn_ids = self._evidence, self._ids, self.skipped, self._txn_ids
        logs, claims, headers = evidence.logs, evidence.raw, evidence.headers
        for op in ticking(evidence.operations, evidence.tick):
            claim: RawClaim | None = None
            reply = op.output
            try:
                f, request = op.input
                if reply is UNKNOWN or op.outcome is not OK:
                    pass
                elif f in RAW_WRITES and reply["type"] == "posted":
                    kind, field = RAW_WRITES[f]
                    seq, as_of, message_id = reply["seq"], reply["as_of"], reply["message_id"]
                    txn_id, text = request["txn_id"], request[field] if field else ""
                    if (
                        type(txn_id) is type(text) is str
                        and type(seq) is type(as_of) is int
                        and seq == as_of > 0
                        and message_id.isascii()
                        and message_id.isdigit()
                    ):
                        actor, chat = request["actor"], ids[request["chat"]]
                        recorded = logs[chat].recorded
                        header = (int(message_id), chat, seq, ids[actor], kind)
                        message = (seq, message_id, kind, actor, txn_id, text)
                        if seq == len(recorded) + 1:
                            recorded.append(message)
                            headers.append(header)
                            claim = header
                        elif self._add_message(recorded, message, header):
                            claim = header
                        if claim is not None:
                            txn_ids.append(txn_id)
                elif f == "read" and reply["type"] == "messages":
                    after, limit, as_of, page = request["after"], request["limit"], reply["as_of"], reply["items"]
                    if (
                        type(after) is type(limit) is type(as_of) is int
                        and type(page) is list
                        and after >= 0 <= limit
                        and as_of >= 0
                    ):
                        reader, chat = ids[request["actor"]], ids[request["chat"]]
                        log = logs[chat]
                        available = as_of - after if as_of > after else 0
                        if len(page) == (available if available < limit else limit) and (
                            log.recorded[after : after + len(page)] == page or self._add_page(log, after, page)
                        ):
                            claim = (READ, chat, as_of, reader, None)
                            if as_of > log.length:
                                log.length = as_of
                else:
                    claim = self._membership_claim(f, request, reply)
            except DECODE_ERRORS:
                pass
            if claim is None:
                skipped.append(len(claims))
            claims.append(claim)
        for log in logs.values():
            log.length = max(log.length, len(log.recorded))
        return self

    def sharing_a_transaction_id(self, decoded: Iterable[Call]) -> list[int]:
        """Return the indices of the undecoded writes that share their transaction id with another write."""
        txn_ids = self._txn_ids + [call.command.txn_id for call in decoded if isinstance(call.command, spec.Write)]
        if len(set(txn_ids)) == len(txn_ids):
            return []
        shared = {txn_id for txn_id, count in Counter(txn_ids).items() if count > 1}
        raw = self._evidence.raw
        return [
            number
            for number, op in enumerate(self._evidence.operations)
            if op.input[0] not in QUERIES and op.input[1]["txn_id"] in shared and raw[number] is not None
        ]

    def _membership_claim(self, f: str, request: Any, reply: Any) -> RawClaim | None:
        """Return the chat length and membership proved by a member list or a redundant join; otherwise None."""
        reply_type, as_of = reply["type"], reply["as_of"]
        members: tuple[int, ...] | None = None
        if type(as_of) is not int or as_of < 0:
            return None
        if f == "list_members" and reply_type == "members" and type(reply["user_ids"]) is list:
            members = tuple([self._ids[user] for user in reply["user_ids"]])
        elif not (f == "join" and reply_type == "unchanged" and type(request["txn_id"]) is str):
            return None
        claim = (READ, self._ids[request["chat"]], as_of, self._ids[request["actor"]], members)
        log = self._evidence.logs[claim[1]]
        log.length = max(log.length, as_of)
        if members is None:
            self._txn_ids.append(request["txn_id"])
        return claim

    def _extend(self, recorded: list[Any], length: int) -> None:
        """Make room for ``length`` messages. Raise ``ValueError`` if the history is too short to contain them."""
        missing = length - len(recorded)
        if missing > self._capacity:
            raise ValueError(length)
        if missing > 0:
            self._capacity -= missing
            recorded += [None] * missing

    def _add_message(self, recorded: list[Any], message: tuple[Any, ...], header: EntryHeader) -> bool:
        """Record an acknowledged message. Return False if its position has another message or acknowledgment."""
        seq = message[0]
        self._extend(recorded, seq)
        before = recorded[seq - 1]
        if before is not None:
            return type(before) is dict and FIELDS(before) == message
        recorded[seq - 1] = message
        self._evidence.headers.append(header)
        return True

    def _add_page(self, log: ObservedLog, after: int, page: list[Any]) -> bool:
        """Record a page that starts after position ``after``. Return False if it conflicts with the log."""
        recorded = log.recorded
        self._extend(recorded, after + len(page))
        for seq, item in enumerate(page, after + 1):
            before = recorded[seq - 1]
            if before is item:
                continue
            if type(before) is dict:
                if before != item:
                    return False
                continue
            fields = FIELDS(item)
            if type(fields[0]) is not int or fields[0] != seq:
                return False
            if before is None:
                log.known[seq] = message = _message(fields)
                self._evidence.headers.append((message.message_id, log.key, seq, message.author, message.kind))
            elif before != fields:
                return False
            recorded[seq - 1] = item
        return True


# --- search constraints ------------------------------------------------------------------------------------------


def collect_evidence(history: Sequence[Operation]) -> Evidence:
    """Decode all operations and return what their replies show about each log, with constraints to prune the search."""
    operations = [_normalized(op) for op in history if op.outcome is not Outcome.FAIL]
    evidence = Evidence(interruptible_like(operations, history), getattr(history, "tick", lambda: None), raw=False)
    named = evidence.logs.keys() | {log_of(call.command) for call in evidence.unanswered}
    evidence.logs = logs = _Logs({key: evidence.logs[key] for key in sorted(named)})
    evidence.users = {entry.message_id: position for position, entry in logs[DIRECTORY].known.items()}
    evidence.responses_expire = _responses_expire(evidence)
    for log in logs.values():
        log.claimed = interruptible_like([], history)
        log.responses_expire = evidence.responses_expire
        # More holes than operations cannot be filled, and one corrupt length must not exhaust the memory.
        holes = (position for position in range(1, log.length + 1) if position not in log.known)
        log.holes = list(itertools.islice(holes, len(evidence.calls) + 1))
    for call in evidence.calls:
        for key, claim in evidence.claims.get(call, {}).items():
            logs[key].claimed.append(Claimed(call, claim))
            if call in evidence.repeated and call.is_no_op and not (is_reuse(call.reply) or evidence.responses_expire):
                logs[key].decided_at.setdefault(call.reply.as_of, set()).add(call.scope)  # type: ignore[union-attr]
    _find_actors_and_fillers(evidence)
    _add_omitted_chats(evidence)
    return evidence


def _normalized(op: Operation) -> Operation:
    """Return the operation. If only one of "succeeded" and "has a reply" holds, make its outcome and reply unknown."""
    if (op.outcome is OK) == (op.output is not UNKNOWN):
        return op
    return replace(op, output=UNKNOWN, outcome=Outcome.UNKNOWN)


def _responses_expire(evidence: Evidence) -> bool:
    """Return whether the history spans so much time that the service may have dropped responses stored for retries."""
    stamps_ms = sorted(header[0] >> spec.TIME_SHIFT for header in evidence.headers)
    gaps_ms = [later - earlier for earlier, later in itertools.pairwise(stamps_ms)]
    steps_ms = sum(min(gap_ms, spec.LOG_TIME_STEP_MS) for gap_ms in gaps_ms)
    # Writes without an entry advance log time too, and their ids are unknown.
    unseen = max(0, sum(not call.is_query for call in evidence.calls) - len(stamps_ms))
    return min(sum(gaps_ms), steps_ms + unseen * spec.LOG_TIME_STEP_MS) > spec.RETENTION_MS


def _find_actors_and_fillers(evidence: Evidence) -> None:
    """Record whether each operation's user existed, and which writes may have added the entries that no reply shows."""
    for call in evidence.calls:
        actor = actor_of(call.command)
        is_repeated = call in evidence.repeated
        is_certain = call.reply is not None or (call in evidence.bound and not is_repeated)
        exists = not is_rejected(call.reply, "unknown-user")
        if is_certain and actor is not None and not is_reuse(call.reply) and (exists or not is_repeated):
            evidence.actors[call] = (actor, exists)
    acting = {actor for actor, exists in evidence.actors.values() if exists}
    evidence.logs[DIRECTORY].unplaced = frozenset(acting - evidence.users.keys())
    headless = [key for key, log in evidence.logs.items() if key != DIRECTORY and log.is_hole(1)]
    for call in evidence.unanswered:
        if call not in evidence.bound:
            for key in headless if call.target is Target.NEW_CHAT else [log_of(call.command)]:
                evidence.logs[key].fillers.append(call)
    for log in evidence.logs.values():
        log.fillers = [call for call in log.fillers if call in evidence.repeated or True in evidence.may_exist(call)]


def _add_omitted_chats(evidence: Evidence) -> None:
    """Record what each chat list proves about the chats that it omits (constraints 4 and 6 in the module docstring)."""
    chats_of: dict[int, list[ObservedLog]] = defaultdict(list)  # user -> chats of which it may ever be a member
    since: dict[tuple[int, int], int] = {}  # chat and user -> length from which the user is a member for good
    for key, log in evidence.logs.items():
        changes: dict[int, list[tuple[int, bool | None]]] = defaultdict(list)
        for position, entry in log.known.items():
            if entry.kind in MEMBERSHIP:
                for user in spec.affected_members(entry):
                    changes[user].append((position, MEMBERSHIP[entry.kind][1]))
        users = {user for user, moves in changes.items() if any(is_member for _, is_member in moves)}
        if not log.holes:
            since |= {(key, user): changes[user][0][0] for user in users if len(changes[user]) == 1}
        for call in log.fillers:
            for user in users_moved_by(call.command):
                if changes_member(call.command, True):
                    users.add(user)
                else:
                    since.pop((key, user), None)
        for user in users:
            chats_of[user].append(log)
    for call in evidence.calls:
        if call.target is not Target.OWN_CHATS or not isinstance(call.reply, spec.Chats):
            continue
        actor, claims = call.command.actor, evidence.claims[call]  # type: ignore[union-attr]
        for log in chats_of[actor]:
            if log.key not in claims:
                log.leavers[actor] = max(call.operation.ret or 0, log.leavers.get(actor, 0))
                first = since.get((log.key, actor))
                claim = claims[log.key] = NO_CLAIM if first is None else Claim(most=first - 1)
                log.claimed.append(Claimed(call, claim))
    for log in evidence.logs.values():
        if log.leavers:  # keep those whose list may have been read after the log reached its known length
            shorter = (call for call, claim in log.claimed if claim.most is not None and claim.most < log.length)
            earliest_ns = max((call.operation.call for call in shorter), default=0)
            log.leavers = {actor: ret for actor, ret in log.leavers.items() if ret >= earliest_ns}
