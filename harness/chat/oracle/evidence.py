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
from typing import Any, NamedTuple, TypeAlias

from harness.chat.oracle.claims import NO_CLAIM, Claim, Claimed, claims_of
from harness.chat.oracle.commands import (
    BY_NAME,
    DIRECTORY,
    MEMBERSHIP,
    QUERIES,
    Scope,
    Target,
    actor_of,
    entry_of,
    is_rejected,
    is_reuse,
    log_of,
    may_add_member,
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


class Milestone(NamedTuple):
    """The first reply to prove that a log had reached a length."""

    length: int
    time_ns: int
    call: Call


class Written(NamedTuple):
    """An entry and the log that has it."""

    log: int
    entry: spec.Message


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
        entry = self.known.get(position)
        if entry is not None or not 0 < position <= len(self.recorded):
            return entry

        recorded = self.recorded[position - 1]
        if recorded is None:
            return None
        fields = FIELDS(recorded) if isinstance(recorded, dict) else recorded
        self.known[position] = _message(fields)
        return self.known[position]

    def is_hole(self, position: int) -> bool:
        """Return whether the log is known to reach ``position``, although no reply shows the entry there."""
        return position <= self.length and position not in self.known

    def reached(self, position: int) -> Milestone | None:
        """Return the earliest reply that proves that the log had at least ``position`` entries, or None."""
        index = bisect.bisect_left(self._milestones, position, key=lambda milestone: milestone.length)
        if index == len(self._milestones):
            return None
        return self._milestones[index]

    @functools.cached_property
    def _milestones(self) -> list[Milestone]:
        """The replies that returned before any reply that reports a longer log, sorted by length and by time."""
        milestones: list[Milestone] = []
        longest_first = sorted(self.claimed, key=lambda claimed: -claimed.claim.least)
        for call, claim in longest_first:
            returned_ns = call.operation.ret
            if returned_ns is None or claim.least <= 0:
                continue
            if not milestones or returned_ns < milestones[-1].time_ns:
                milestones.append(Milestone(claim.least, returned_ns, call))
        return milestones[::-1]


class _Logs(dict[int, ObservedLog]):
    def __missing__(self, key: int) -> ObservedLog:
        log = self[key] = ObservedLog(key)
        return log


def content(entry: spec.Message) -> tuple[str, int, str, str]:
    """Return the fields of an entry that the client chose: kind, author, transaction id and text."""
    return entry.kind, entry.author, entry.txn_id, entry.text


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

        # A query without a reply shows nothing and changes nothing.
        calls = [call for call in self.decoded.values() if call.reply is not None or not call.is_query]
        self.calls = interruptible_like(calls, operations)
        self.unanswered = [call for call in calls if call.reply is None]
        self.repeated = {call for uses in self.scopes.values() if len(uses) > 1 for call in uses}
        self.claims: dict[Call, dict[int, Claim]] = {}  # by answered operation and log
        self._add_claims()

        self.written: dict[Scope, list[Written]] = {}  # entries of unanswered and repeated writes
        self.bound: dict[Call, Location] = {}
        self._bind()

        # Set by ``collect_evidence`` only:
        self.users: dict[int, int] = {}  # user -> position in the directory
        self.actors: dict[Call, tuple[int, bool]] = {}  # the actor, and whether it existed according to the operation
        self.responses_expire = False

    def _decode(self, scan: _RawScan | None) -> None:
        """Decode operations into ``decoded``, and group the writes among them by transaction in ``scopes``.

        Without a ``scan``, decode all operations. Otherwise decode only those that the scan skipped and the writes that
        share a transaction.
        """
        operations = self.operations
        decode = Decoder().call
        numbers = range(len(operations)) if scan is None else scan.skipped
        decoded = {number: decode(operations[number]) for number in ticking(numbers, self.tick)}

        # Different users and chats may use the same transaction id, so only decoding shows which writes are retries.
        possible_retries = [] if scan is None else scan.sharing_a_transaction_id(decoded.values())
        if possible_retries:
            decoded |= {number: decode(operations[number]) for number in ticking(possible_retries, self.tick)}
            decoded = dict(sorted(decoded.items()))

        for call in ticking(list(decoded.values()), self.tick):
            if isinstance(call.command, spec.Write):
                self.scopes.setdefault(spec.scope_of(call.command), []).append(call)

        for number in possible_retries:
            if len(self.uses(decoded[number])) > 1:
                self.raw[number] = None
            else:  # not a retry after all
                del decoded[number]
        self.decoded = decoded

    def _add_claims(self) -> None:
        """Record what each decoded reply proves, and update the lengths and entries of the logs accordingly."""
        for call in ticking(self.calls, self.tick):
            if call.reply is None:
                continue
            claims = claims_of(call, call in self.repeated)
            self.claims[call] = claims
            for key, claim in claims.items():
                log = self.logs[key]
                if claim.least > log.length:
                    log.length = claim.least
                for entry in claim.entries:
                    if log.known.get(entry.seq) != entry:
                        self.add_entry(log, entry)

    def add_entry(self, log: ObservedLog, entry: spec.Message) -> None:
        """Record an entry that a reply shows. If its position already has a different entry, keep both as variants."""
        first = log.entry(entry.seq)
        if first is None:
            log.known[entry.seq] = entry
            self.headers.append((entry.message_id, log.key, entry.seq, entry.author, entry.kind))
        elif first != entry:
            log.variants.setdefault(entry.seq, {first}).add(entry)

    def _bind(self) -> None:
        """Find the entries of repeated transactions, and match each write of unknown outcome to the entry it wrote."""
        scopes = [call.scope for call in (*self.unanswered, *self.repeated)]
        if not scopes:
            return

        txn_ids = {txn_id for _, _, txn_id in scopes}
        for key, log in sorted(self.logs.items()):
            for entry in log.known.values():
                if entry.txn_id in txn_ids:
                    self.written.setdefault(scope_of_entry(key, entry), []).append(Written(key, entry))

        for call in ticking(self.unanswered, self.tick):
            for key, entry in self.written.get(call.scope, ()):
                if content(entry) == content(entry_of(call.command)):
                    self.bound[call] = (key, entry.seq)

    def uses(self, call: Call) -> Sequence[Call]:
        """Return all operations that use the transaction of a write, in call order."""
        return self.scopes[call.scope]

    def is_bound_to(self, call: Call, log: int) -> bool:
        """Return whether a write of unknown outcome matches an entry of this log."""
        if call not in self.bound:
            return False
        bound_log, _ = self.bound[call]
        return bound_log == log

    def may_exist(self, call: Call) -> tuple[bool, ...]:
        """Return the possible answers to "did the caller of this write exist yet?": (True,), (False,) or both."""
        actor = actor_of(call.command)
        directory = self.logs[DIRECTORY]
        if actor is None:
            return (True,)

        if actor in self.users:
            creation = directory.reached(self.users[actor])
            if creation is not None and creation.time_ns < call.operation.call:
                return (True,)
            return (True, False)

        # No reply shows the user's creation, but a write of unknown outcome may have created the user.
        if directory.fillers or actor in directory.unplaced:
            return (True, False)
        return (False,)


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
        parsed = self[text] = parse_id(text)
        return parsed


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
        """Append a summary of each operation to ``evidence.raw``, or None if it needs decoding, and return self.

        This is the oracle's hottest loop, so the common cases are inlined to avoid a function call per operation.
        """
        evidence = self._evidence
        ids = self._ids
        txn_ids = self._txn_ids
        logs = evidence.logs
        claims = evidence.raw
        headers = evidence.headers

        for op in ticking(evidence.operations, evidence.tick):
            claim: RawClaim | None = None  # stays None for anything unusual, which is then decoded
            reply = op.output
            try:
                name, request = op.input
                if reply is UNKNOWN or op.outcome is not OK:
                    pass

                elif name in RAW_WRITES and reply["type"] == "posted":
                    kind, text_field = RAW_WRITES[name]
                    txn_id = request["txn_id"]
                    text = request[text_field] if text_field else ""
                    seq = reply["seq"]
                    as_of = reply["as_of"]
                    message_id = reply["message_id"]
                    has_right_types = type(txn_id) is type(text) is str and type(seq) is type(as_of) is int

                    if has_right_types and seq == as_of > 0 and message_id.isascii() and message_id.isdigit():
                        actor = request["actor"]
                        chat = ids[request["chat"]]
                        recorded = logs[chat].recorded
                        header = (int(message_id), chat, seq, ids[actor], kind)
                        message = (seq, message_id, kind, actor, txn_id, text)
                        if seq == len(recorded) + 1:  # the usual case of ``_add_message``
                            recorded.append(message)
                            headers.append(header)
                            txn_ids.append(txn_id)
                            claim = header
                        elif self._add_message(recorded, seq, message, header):
                            txn_ids.append(txn_id)
                            claim = header

                elif name == "read" and reply["type"] == "messages":
                    after = request["after"]
                    limit = request["limit"]
                    as_of = reply["as_of"]
                    page = reply["items"]
                    has_right_types = type(after) is type(limit) is type(as_of) is int and type(page) is list

                    if has_right_types and after >= 0 and limit >= 0 and as_of >= 0:
                        reader = ids[request["actor"]]
                        chat = ids[request["chat"]]
                        log = logs[chat]
                        available = as_of - after if as_of > after else 0
                        count = available if available < limit else limit
                        was_read_before = log.recorded[after : after + count] == page
                        if len(page) == count and (was_read_before or self._add_page(log, after, page)):
                            claim = (READ, chat, as_of, reader, None)
                            if as_of > log.length:
                                log.length = as_of

                else:
                    claim = self._membership_claim(name, request, reply)
            except DECODE_ERRORS:
                pass  # the decoder reports the error

            if claim is None:
                self.skipped.append(len(claims))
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
        numbers = []
        for number, op in enumerate(self._evidence.operations):
            name, request = op.input
            if name not in QUERIES and request["txn_id"] in shared and self._evidence.raw[number] is not None:
                numbers.append(number)
        return numbers

    def _membership_claim(self, name: str, request: Any, reply: Any) -> RawClaim | None:
        """Return the chat length and membership proved by a member list or a redundant join; otherwise None."""
        reply_type = reply["type"]
        as_of = reply["as_of"]
        if type(as_of) is not int or as_of < 0:
            return None

        if name == "list_members" and reply_type == "members" and type(reply["user_ids"]) is list:
            members = tuple([self._ids[user] for user in reply["user_ids"]])
        elif name == "join" and reply_type == "unchanged" and type(request["txn_id"]) is str:
            members = None
        else:
            return None

        # Parse the ids before recording anything, because a malformed one raises.
        chat = self._ids[request["chat"]]
        actor = self._ids[request["actor"]]
        log = self._evidence.logs[chat]
        log.length = max(log.length, as_of)
        if name == "join":
            self._txn_ids.append(request["txn_id"])
        return (READ, chat, as_of, actor, members)

    def _extend(self, recorded: list[Any], length: int) -> None:
        """Make room for ``length`` messages. Raise ``ValueError`` if the history is too short to contain them."""
        missing = length - len(recorded)
        if missing > self._capacity:
            raise ValueError(length)
        if missing > 0:
            self._capacity -= missing
            recorded += [None] * missing

    def _add_message(self, recorded: list[Any], seq: int, message: tuple[Any, ...], header: EntryHeader) -> bool:
        """Store the message of a successful write at position ``seq`` of ``recorded``, a chat's undecoded log.

        Return False if a read showed a different message there, or another write already reported that position.
        """
        self._extend(recorded, seq)
        existing = recorded[seq - 1]
        if existing is not None:
            was_read = type(existing) is dict  # reads store dicts, and writes store tuples
            return was_read and FIELDS(existing) == message

        recorded[seq - 1] = message
        self._evidence.headers.append(header)
        return True

    def _add_page(self, log: ObservedLog, after: int, page: list[Any]) -> bool:
        """Record a page that starts after position ``after``. Return False if it conflicts with the log."""
        recorded = log.recorded
        self._extend(recorded, after + len(page))
        for seq, item in enumerate(page, after + 1):
            existing = recorded[seq - 1]
            if existing is item:
                continue
            if type(existing) is dict:  # an earlier page showed this position
                if existing != item:
                    return False
                continue

            fields = FIELDS(item)
            shown_seq = fields[0]
            if type(shown_seq) is not int or shown_seq != seq:
                return False
            if existing is None:
                message = _message(fields)
                log.known[seq] = message
                self._evidence.headers.append((message.message_id, log.key, seq, message.author, message.kind))
            elif existing != fields:  # the write acknowledged at this position had a different message
                return False
            recorded[seq - 1] = item
        return True


# --- search constraints ------------------------------------------------------------------------------------------


def collect_evidence(history: Sequence[Operation]) -> Evidence:
    """Decode all operations and return what their replies show about each log, with constraints to prune the search."""
    operations = [_normalized(op) for op in history if op.outcome is not Outcome.FAIL]
    tick = getattr(history, "tick", lambda: None)
    evidence = Evidence(interruptible_like(operations, history), tick, raw=False)

    # A chat gets a log, which is empty, even if it appears only in unanswered requests.
    named = evidence.logs.keys() | {log_of(call.command) for call in evidence.unanswered}
    logs = _Logs({key: evidence.logs[key] for key in sorted(named)})
    evidence.logs = logs
    evidence.users = {entry.message_id: position for position, entry in logs[DIRECTORY].known.items()}
    evidence.responses_expire = _responses_expire(evidence)

    for log in logs.values():
        log.claimed = interruptible_like([], history)
        log.responses_expire = evidence.responses_expire
        # List the positions that no reply shows, but stop once they outnumber the operations that could have written
        # them. Otherwise one corrupt length could exhaust the memory.
        holes = (position for position in range(1, log.length + 1) if position not in log.known)
        log.holes = list(itertools.islice(holes, len(evidence.calls) + 1))

    _group_claims_by_log(evidence)
    _find_actors(evidence)
    _find_fillers(evidence)  # needs the actors
    _add_omitted_chats(evidence)  # needs the fillers
    return evidence


def _group_claims_by_log(evidence: Evidence) -> None:
    """Add what each reply proves about a log to that log's ``claimed`` list.

    Also record in ``decided_at`` the length at which each retried request was rejected or changed nothing. Its first
    attempt must have run at that length, which lets the search discard other orders early.
    """
    for call in evidence.calls:
        if call.reply is None:
            continue
        is_stored_no_op = call in evidence.repeated and call.is_no_op and not is_reuse(call.reply)
        for key, claim in evidence.claims[call].items():
            log = evidence.logs[key]
            log.claimed.append(Claimed(call, claim))
            if is_stored_no_op and not evidence.responses_expire:
                log.decided_at.setdefault(call.reply.as_of, set()).add(call.scope)


def _normalized(op: Operation) -> Operation:
    """Return the operation, marked as unknown if it succeeded without a reply or has a reply without succeeding."""
    if (op.outcome is OK) == (op.output is not UNKNOWN):
        return op
    return replace(op, output=UNKNOWN, outcome=Outcome.UNKNOWN)


def _responses_expire(evidence: Evidence) -> bool:
    """Return whether the history spans so much time that the service may have dropped responses stored for retries."""
    stamps_ms = sorted(entry_id >> spec.TIME_SHIFT for entry_id, *_ in evidence.headers)
    gaps_ms = [later - earlier for earlier, later in itertools.pairwise(stamps_ms)]

    # Responses expire by the service's log time, which one write advances by at most ``LOG_TIME_STEP_MS``.
    log_time_ms = sum(min(gap_ms, spec.LOG_TIME_STEP_MS) for gap_ms in gaps_ms)

    # Writes without an entry advance log time too, and their ids are unknown.
    writes = [call for call in evidence.calls if not call.is_query]
    unseen_writes = max(0, len(writes) - len(stamps_ms))
    log_time_ms += unseen_writes * spec.LOG_TIME_STEP_MS
    return min(sum(gaps_ms), log_time_ms) > spec.RETENTION_MS


def _find_actors(evidence: Evidence) -> None:
    """Record in ``evidence.actors`` whether the caller existed, for each operation that proves it either way.

    Users who existed although no reply shows their creation go in the directory's ``unplaced`` set.
    """
    for call in evidence.calls:
        actor = actor_of(call.command)
        is_repeated = call in evidence.repeated
        was_executed = call.reply is not None or (call in evidence.bound and not is_repeated)
        if actor is None or not was_executed or is_reuse(call.reply):
            continue
        if not is_rejected(call.reply, "unknown-user"):
            evidence.actors[call] = (actor, True)
        elif not is_repeated:  # a stored rejection may be older than the user
            evidence.actors[call] = (actor, False)

    acting = {actor for actor, exists in evidence.actors.values() if exists}
    evidence.logs[DIRECTORY].unplaced = frozenset(acting - evidence.users.keys())


def _find_fillers(evidence: Evidence) -> None:
    """Record which writes may have added the entries that no reply shows."""
    without_creation = [log for log in evidence.logs.values() if log.key != DIRECTORY and log.is_hole(1)]
    for call in evidence.unanswered:
        if call in evidence.bound:  # a reply shows its entry
            continue
        if call.target is Target.NEW_CHAT:  # its request names no chat, so it may have created any of these
            for log in without_creation:
                log.fillers.append(call)
        else:
            evidence.logs[log_of(call.command)].fillers.append(call)

    # Drop the writes of users who cannot exist. Retried ones stay, because a retry gets their stored rejection.
    for log in evidence.logs.values():
        log.fillers = [call for call in log.fillers if call in evidence.repeated or any(evidence.may_exist(call))]


def _add_omitted_chats(evidence: Evidence) -> None:
    """Record what each chat list proves by omitting a chat: its caller had not joined yet, or had already left."""
    claims_if_omitted: dict[int, dict[ObservedLog, Claim]] = defaultdict(dict)  # by user
    for log in evidence.logs.values():
        for user, claim in _omission_claims(log).items():
            claims_if_omitted[user][log] = claim

    for call in evidence.calls:
        if call.target is not Target.OWN_CHATS or not isinstance(call.reply, spec.Chats):
            continue
        actor = call.command.actor  # type: ignore[union-attr]
        claims = evidence.claims[call]
        for log, claim in claims_if_omitted[actor].items():
            if log.key not in claims:
                claims[log.key] = claim
                log.claimed.append(Claimed(call, claim))
                # The user may have left, unobserved, at any time until the list returned.
                log.leavers[actor] = max(call.operation.ret or 0, log.leavers.get(actor, 0))

    for log in evidence.logs.values():
        if log.leavers:
            _drop_early_leavers(log)


def _omission_claims(log: ObservedLog) -> dict[int, Claim]:
    """Return, for each user who may ever have been a member, what a chat list without this chat would prove."""
    changes: dict[int, list[spec.Message]] = defaultdict(list)
    for entry in log.known.values():
        if entry.kind in MEMBERSHIP:
            for user in spec.affected_members(entry):
                changes[user].append(entry)

    claims = {}
    for user, entries in changes.items():
        if not any(MEMBERSHIP[entry.kind].after for entry in entries):  # no entry makes the user a member
            continue
        if len(entries) == 1 and not log.holes:  # the user never left, so the list was read before the join
            claims[user] = Claim(most=entries[0].seq - 1)
        else:
            claims[user] = NO_CLAIM

    # Writes of unknown outcome may have added or removed members without any reply showing it.
    for call in log.fillers:
        for user in users_moved_by(call.command):
            if may_add_member(call.command):
                claims.setdefault(user, NO_CLAIM)
            elif user in claims:  # the user may have left after all
                claims[user] = NO_CLAIM
    return claims


def _drop_early_leavers(log: ObservedLog) -> None:
    """Remove from ``log.leavers`` the users whose chat lists all returned before the chat's last known message.

    ``log.leavers`` holds the users who may have left after that message, since their chat list omits the chat. Such a
    late leave cannot explain a list that returned earlier.
    """
    saw_shorter_log = [call for call, claim in log.claimed if claim.most is not None and claim.most < log.length]
    earliest_ns = max((call.operation.call for call in saw_shorter_log), default=0)
    log.leavers = {actor: listed_ns for actor, listed_ns in log.leavers.items() if listed_ns >= earliest_ns}
