"""Plain operations: acknowledged messages, and lengths that members were told. They are compared as they were recorded.

Theory of operation
-------------------
A long history is mostly sends and reads, which show the same messages in nearly the same form. So neither is decoded.
The messages of a chat are collected as they were recorded (``Log.recorded``): a send with its answer is one message,
and so is a join or a leave. A read shows a page of messages, which is compared as a whole, however long it is. Little
remains to be checked of the operation itself (``Said``): whether the chat had exactly that length at that instant, and
whether the author or reader was a member. A join by a member says no more than this either, and a list of members
little more.

A message that a read shows, and that no plain operation is known to have left, is decoded and becomes ``known``:
``gathered`` finds its author, and the replay checks that this is what the author's command leaves.

All other operations are decoded one by one: those with any other request or reply, with a page that contradicts the log
or is too short, or with a damaged field.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from operator import itemgetter
from typing import Any, TypeAlias

from harness.chat.oracle.commands import COMMANDS
from harness.chat.oracle.history_records import NOT_AS_RECORDED, id_of
from linearizability import UNKNOWN, Operation
from linearizability.history import OK
from linearizability.limits import ticking
from spec import chat as spec

FIELDS = itemgetter("seq", "message_id", "kind", "author", "txn_id", "text")
"""The fields of a message as reads show it, in the order of ``spec.Message``."""

POSTS = {
    kind.name: (kind.appends, kind.text) for kind in COMMANDS if kind.name in ("join", "leave", "send") and kind.appends
}
"""By name of the request: the kind of message that it leaves, and the field that becomes its text, if there is one.
Others are not plain: whether they are allowed depends on more than membership."""

Place: TypeAlias = tuple[int, int, int, int, str]
"""The id of an entry, its log, its position, its author and its kind."""

Look: TypeAlias = tuple[int, int, int, int, tuple[int, ...] | None]
"""``LOOK``, a chat, its length, the member who was told it, and all members if the member asked for them."""

LOOK = -1
"""No message has this id."""

Said: TypeAlias = Place | Look

Recorded: TypeAlias = list[dict[str, Any] | tuple[Any, ...] | None]
"""The messages of a chat, by position less 1: each as a read showed it, or the ``FIELDS`` that its author knows, or
None."""


class Log:
    """The content of one log, a chat or the directory of users, as a history shows it.

    ``length``    the greatest length that was told;
    ``known``     by position, the entries that were not left by plain operations, and perhaps some that were;
    ``recorded``  the messages that plain operations show;
    ``unseen``    by position, the entries that no answer shows, with id 0, once they have been guessed.
    """

    __slots__ = ("known", "length", "recorded", "unseen")

    def __init__(self) -> None:
        self.length = 0
        self.known: dict[int, spec.Message] = {}
        self.recorded: Recorded = []
        self.unseen: dict[int, spec.Message] = {}

    def entry(self, position: int) -> spec.Message | None:
        """The entry at this position; None if no answer shows it."""
        found = self.known.get(position)
        if found is None and 0 < position <= len(self.recorded):
            recorded = self.recorded[position - 1]
            if recorded is not None:
                found = _decoded(FIELDS(recorded) if isinstance(recorded, dict) else recorded)
                self.known[position] = found
        return found


def _decoded(fields: tuple[Any, ...]) -> spec.Message:
    """A message as the specification has it. Raises one of ``NOT_AS_RECORDED``."""
    seq, name, kind, author, txn_id, text = fields
    if not (type(kind) is type(txn_id) is type(text) is str):
        raise TypeError
    return spec.Message(seq, id_of(name), kind, id_of(author), txn_id, text)


class Ids(dict[str, int]):
    """Ids of users and chats by their strings: they are few and recur often."""

    def __missing__(self, name: str) -> int:
        found = self[name] = id_of(name)
        return found


class Plain:
    """The plain operations of one history.

    ``said``          the claim of each operation, by number; None for one that is not plain;
    ``others``        numbers of those that are not plain;
    ``logs``          of the chats, by their ids, as far as plain operations tell;
    ``places``        of the entries that they tell of, nearly in the order of their ids;
    ``transactions``  ids of the transactions of plain operations.
    """

    def __init__(self, operations: Sequence[Operation], tick: Callable[[], None]) -> None:
        self.said: list[Said | None] = []
        self.others: list[int] = []
        self.logs: defaultdict[int, Log] = defaultdict(Log)
        self.places: list[Place] = []
        self.transactions: list[str] = []
        self._ids = Ids()
        self._room = len(operations)  # all logs together have no more entries than there are operations
        self._take(ticking(operations, tick))

    def _take(self, operations: Iterator[Operation]) -> None:
        """Read all operations in one loop, without a function call for each: no other code runs more often."""
        ids, logs, said, others = self._ids, self.logs, self.said, self.others
        places, transactions = self.places, self.transactions
        for op in operations:
            plain: Said | None = None
            reply = op.output
            try:
                f, request = op.input
                if reply is UNKNOWN or op.outcome is not OK:
                    pass
                elif f in POSTS and reply["type"] == "posted":
                    kind, field = POSTS[f]
                    seq, as_of, name = reply["seq"], reply["as_of"], reply["message_id"]
                    txn_id, text = request["txn_id"], request[field] if field else ""
                    if (
                        type(txn_id) is type(text) is str
                        and type(seq) is type(as_of) is int
                        and seq == as_of > 0
                        and name.isascii()
                        and name.isdigit()
                    ):
                        actor, chat = request["actor"], ids[request["chat"]]
                        recorded = logs[chat].recorded
                        place = (int(name), chat, seq, ids[actor], kind)
                        message = (seq, name, kind, actor, txn_id, text)
                        if seq == len(recorded) + 1:
                            recorded.append(message)
                            places.append(place)
                            plain = place
                        elif self._has(recorded, message, place):
                            plain = place
                        if plain is not None:
                            transactions.append(txn_id)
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
                        due = as_of - after if as_of > after else 0
                        if len(page) == (due if due < limit else limit) and (
                            log.recorded[after : after + len(page)] == page or self._fits(chat, log, after, page)
                        ):
                            plain = (LOOK, chat, as_of, reader, None)
                            if as_of > log.length:
                                log.length = as_of
                else:
                    plain = self._look(f, request, reply)
            except NOT_AS_RECORDED:
                pass
            if plain is None:
                others.append(len(said))
            said.append(plain)

    def _look(self, f: str, request: Any, reply: Any) -> Said | None:
        """The claim of a repeated join by a member, or of a list of members; None if the operation is neither."""
        answer, as_of = reply["type"], reply["as_of"]
        members: tuple[int, ...] | None = None
        if type(as_of) is not int or as_of < 0:
            return None
        if f == "list_members" and answer == "members" and type(reply["user_ids"]) is list:
            members = tuple([self._ids[user] for user in reply["user_ids"]])
        elif not (f == "join" and answer == "unchanged" and type(request["txn_id"]) is str):
            return None
        look = (LOOK, self._ids[request["chat"]], as_of, self._ids[request["actor"]], members)
        log = self.logs[look[1]]
        log.length = max(log.length, as_of)
        if members is None:
            self.transactions.append(request["txn_id"])
        return look

    def _extend(self, recorded: Recorded, length: int) -> None:
        """Make room for ``length`` messages. Raises ``ValueError`` for a position that no entry of this history has."""
        missing = length - len(recorded)
        if missing > self._room:
            raise ValueError(length)
        if missing > 0:
            self._room -= missing
            recorded += [None] * missing

    def _has(self, recorded: Recorded, message: tuple[Any, ...], place: Place) -> bool:
        """Whether an acknowledged message fits what is recorded; if it is new, it becomes part of the log."""
        seq = message[0]
        self._extend(recorded, seq)
        before = recorded[seq - 1]
        if before is not None:
            return type(before) is dict and FIELDS(before) == message
        recorded[seq - 1] = message
        self.places.append(place)
        return True

    def _fits(self, chat: int, log: Log, after: int, page: list[Any]) -> bool:
        """Whether a page that begins after position ``after`` fits; what is new in it becomes part of the log."""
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
                log.known[seq] = message = _decoded(fields)
                self.places.append((message.message_id, chat, seq, message.author, message.kind))
            elif before != fields:
                return False
            recorded[seq - 1] = item
        return True
