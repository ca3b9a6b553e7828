"""The content of a history, gathered: the entries of each log, and how long each log became.

Theory of operation
-------------------
The first of the steps of ``whole``. Every acknowledgement and every message shown tells an entry of a log (a chat, or
the directory of users) with its position and its id; every reply tells a length that some log had come to. Nothing is
judged here: if two answers disagree about a position, or a number is larger than this history can explain, the pass
ends, and the exact partitions decide.

A transaction is carried out at most once, by its first use that took effect. Uses with the same request differ only in
their intervals, so the use that was called first may be taken for it: it could take effect whenever a later one could.
The others were told the first answer again.

An operation of unknown outcome is bound to the entry with its transaction and text. One that is bound to none may have
left an entry that no answer shows (``unseen``), or did nothing.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Container, Sequence

from harness.chat.oracle.commands import (
    BY_TYPE,
    DIRECTORY,
    QUERIES,
    Scope,
    entry_of,
    is_reuse,
    made_by,
    scope_of_entry,
    subject,
)
from harness.chat.oracle.fast_path import LOOK, Log, Plain
from harness.chat.oracle.history_records import Decoded, Decoder
from linearizability import Operation
from linearizability.history import OK
from linearizability.limits import ticking
from spec import chat as spec


class Decodings(dict[int, Decoded]):
    """The command and the reply of each operation, by number, decoded at the first use."""

    def __init__(self, operations: Sequence[Operation]) -> None:
        self._operations = operations
        self._decode = Decoder().decoded

    def __missing__(self, number: int) -> Decoded:
        found = self[number] = self._decode(self._operations[number])
        return found


class Gathered:
    """The content of a history, in the types of the specification.

    ``operations``  in the order of their calls: a *number* is a place in this list;
    ``plain``       the claims of the plain ones;
    ``decoded``     by number the command and the reply, for the others;
    ``logs``        chats by their id, and the directory;
    ``places``      of the entries that an answer shows, nearly in the order of their ids;
    ``first_use``   by number, for writing operations whose outcome is unknown or whose transaction was used again:
                    whether the operation is the first use of its transaction;
    ``bound``       by number, for the ``decoded`` ones: the log and position of the entry that the operation left;
    ``loose``       numbers of operations of unknown outcome, each the first use of its transaction, that are bound to
                    no entry, and whose answer no other use was told;
    ``spent``       those of them, by the scope of their transaction, whose other uses were told that it is used up:
                    they left an entry that no answer shows, or were refused;
    ``asked_again`` by scope of each transaction that was used several times: the numbers of its uses;
    ``tick``        to be called at each search through many items.
    """

    def __init__(self, operations: Sequence[Operation], tick: Callable[[], None]) -> None:
        self.operations = operations
        self.tick = tick
        self.plain = Plain(operations, tick)
        self.decoded = Decodings(operations)
        self.logs = self.plain.logs
        self.logs[DIRECTORY] = Log()
        self.places = self.plain.places
        self.first_use: dict[int, bool] = {}
        self.bound: dict[int, tuple[int, int]] = {}
        self.loose: list[int] = []
        self.spent: dict[Scope, int] = {}
        self.asked_again: dict[Scope, list[int]] = {}

    def tell(self, key: int, entry: spec.Message) -> bool:
        """Take in an entry that an answer shows. Returns whether its position is possible, and no other entry was shown
        there."""
        if entry.seq < 1:
            return False
        log = self.logs[key]
        before = log.entry(entry.seq)
        if before is None:
            log.known[entry.seq] = entry
            log.length = max(log.length, entry.seq)
            self.places.append((entry.message_id, key, entry.seq, entry.author, entry.kind))
        return before is None or before == entry


def gather(operations: Sequence[Operation], tick: Callable[[], None]) -> Gathered | None:
    """The content that the operations show; None if they contradict each other, or if one is of a kind that is left to
    the partitions. Raises ``HistoryError`` for an operation that the chat service does not have."""
    gathered = Gathered(operations, tick)
    transactions = gathered.plain.transactions
    unknown: list[int] = []
    for number in ticking(gathered.plain.others, tick):
        op = operations[number]
        command, reply = gathered.decoded[number]
        if reply is None:
            if op.outcome is OK or op.ret is not None:
                return None
            unknown.append(number)
        elif op.outcome is not OK or not _tell(gathered, number, command, reply):
            return None
        if isinstance(command, spec.Write):
            transactions.append(command.txn_id)
    if len(set(transactions)) < len(transactions):
        _find_uses(gathered, {txn_id for txn_id, count in Counter(transactions).items() if count > 1})
    for log in gathered.logs.values():
        log.length = max(log.length, len(log.recorded))
        if log.length > len(operations):
            return None
    return gathered if _bind(gathered, unknown) else None


def _tell(gathered: Gathered, number: int, command: spec.Command, reply: spec.Reply) -> bool:
    """Take in the entries and lengths that one reply tells. Returns whether the command can have such a reply, and it
    contradicts no other reply."""
    if not isinstance(reply, (*BY_TYPE[type(command)].replies, spec.Rejected)) or isinstance(reply, spec.Messages):
        return False  # replies with messages are plain, unless something is wrong with them
    made = made_by(command, reply)
    if made is not None:
        gathered.bound[number] = made[:2]
        return gathered.tell(made[0], entry_of(command, made[1], made[2]))
    if isinstance(reply, spec.Chats):
        for chat, _, length, *_ in reply.items:
            listed = gathered.logs[chat]
            if length > listed.length:
                listed.length = length
    log = gathered.logs[subject(command)]
    if reply.as_of > log.length:
        log.length = reply.as_of
    return True


def _find_uses(gathered: Gathered, repeated: Container[str]) -> None:
    """Find the uses of the transactions with these ids; within one scope, they are the same transaction."""
    said = gathered.plain.said
    uses: dict[Scope, list[int]] = {}
    for number, op in enumerate(gathered.operations):
        f, request = op.input
        if f not in QUERIES and request["txn_id"] in repeated:
            command = gathered.decoded[number][0]
            assert isinstance(command, spec.Write)
            uses.setdefault(spec.scope_of(command), []).append(number)
    for scope, numbers in uses.items():
        if len(numbers) > 1:
            gathered.asked_again[scope] = numbers
            for number in numbers:
                plain, said[number] = said[number], None
                if plain is not None and plain[0] != LOOK:
                    gathered.logs[plain[1]].entry(plain[2])  # it is known from now on


def leaves(command: spec.Command, entry: spec.Message) -> bool:
    """Whether this command would leave this entry."""
    return entry_of(command, entry.seq, entry.message_id) == entry


def _bind(gathered: Gathered, unknown: Sequence[int]) -> bool:
    """Find the entries of operations of unknown outcome and of repeated transactions. Returns whether they fit."""
    decoded, again = gathered.decoded, gathered.asked_again
    wanted: dict[Scope, tuple[int, int] | None] = dict.fromkeys(again)
    for number in unknown:
        command = decoded[number][0]
        if isinstance(command, spec.Write):
            wanted[spec.scope_of(command)] = None
    transactions = {scope[2] for scope in wanted}
    for key, log in gathered.logs.items():
        for entry in log.known.values():
            if entry.txn_id in transactions and (scope := scope_of_entry(key, entry)) in wanted:
                if wanted[scope] is not None:
                    return False  # one transaction with two entries
                wanted[scope] = (key, entry.seq)
    for scope, place in wanted.items():
        uses = again.get(scope)
        if uses is not None and not _bind_uses(gathered, uses, place):
            return False
    for number in unknown:
        command = decoded[number][0]
        if isinstance(command, spec.Query) or number in gathered.first_use:
            continue
        scope = spec.scope_of(command)
        if scope in again:
            continue
        place = wanted[scope]
        gathered.first_use[number] = True
        if place is None:
            gathered.loose.append(number)
        elif leaves(command, gathered.logs[place[0]].known[place[1]]):
            gathered.bound[number] = place
        else:
            return False  # the entry of another command under this transaction
    gathered.loose.sort()
    return True


def _bind_uses(gathered: Gathered, uses: Sequence[int], place: tuple[int, int] | None) -> bool:
    """Decide which use of one transaction was the first, as far as that matters. Returns whether the answers fit."""
    decoded = gathered.decoded
    fresh = [n for n in uses if (reply := decoded[n][1]) is not None and not is_reuse(reply)]
    if place is not None:
        entry = gathered.logs[place[0]].known[place[1]]
        same = [n for n in uses if leaves(decoded[n][0], entry)]
        if not same:
            return False
        gathered.bound[same[0]] = place
    elif fresh:
        asked = _body(decoded[fresh[0]][0])
        same = [n for n in uses if _body(decoded[n][0]) == asked]
    else:
        refused = {_body(decoded[n][0]) for n in uses if decoded[n][1] is not None}
        same = [n for n in uses if _body(decoded[n][0]) not in refused][:1]
        if not same:
            return False  # it is used up, and no operation can have done it
        gathered.loose += same
        if refused:
            command = decoded[same[0]][0]
            assert isinstance(command, spec.Write)
            gathered.spent[spec.scope_of(command)] = same[0]
    for number in uses:
        gathered.first_use[number] = number == same[0]
        if number != same[0]:
            gathered.bound.pop(number, None)
    return set(fresh) <= set(same)


def _body(command: spec.Command) -> tuple[type, spec.Command]:
    """A key that is equal only for equal commands. Tuples of different types may be equal: a join and a leave are."""
    return type(command), command
