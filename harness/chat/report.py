"""Presents a chat history in the run report: operations as sentences, and the messages that reads returned.

Ids have eighteen digits and mean nothing to a reader, so users and chats appear under the names they were created with.
If two chats share a name, or the reply with an id was lost, the last digits of the id are shown.
"""

import re
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import cached_property
from typing import Any

from linearizability.history import CheckError, History, Operation, Outcome, by_call, validated
from linearizability.report.log_length_plot import LogPlot, select_plots
from linearizability.report.sections import copyable
from linearizability.shared_output.formatting import count, plural, shortened, visible
from linearizability.shared_output.html_document import Column, note, section, table
from linearizability.shared_output.markup import EMPTY, Html, html
from telegraft.harness.chat.node_report import NodeRecording
from telegraft.harness.chat.oracle import chat_model
from telegraft.harness.chat.oracle.commands import BY_NAME
from telegraft.harness.report.recorded_run import TEXT_COLUMNS, short_text

TAIL_DIGITS = 6
"""The number of last digits that distinguish an id from others: ids of one run share their leading digits."""


_TEXT_FIELDS = ("message_id", "kind", "author", "txn_id", "text")
_Message = tuple[int, int, str, str, str, str, str]  # chat, seq and the text fields

_MENTIONED = re.compile(r"\b(chat|user) (\d+)\b")


class Names:
    """Readable names for the ids of users and chats in one run."""

    def __init__(self, operations: Iterable[Operation]) -> None:
        self.users: dict[str, str] = {}
        self.chats: dict[str, str] = {}
        self.direct: dict[str, tuple[object, object]] = {}  # direct chats have no name: their two users
        for op in operations:
            response = reply(op)
            if response.get("type") == "user_created":
                self.users.setdefault(str(response.get("user_id")), short_text(request(op).get("username")))
            elif op.input[0] == "open_direct" and "chat_id" in response:
                self.direct.setdefault(str(response["chat_id"]), (request(op).get("actor"), request(op).get("user_id")))
            elif response.get("type") == "chat_created":
                self.chats.setdefault(str(response.get("chat_id")), short_text(request(op).get("name") or ""))
            elif response.get("type") == "chats":
                for item in _items(response):
                    self.chats.setdefault(str(item.get("chat_id")), short_text(item.get("name") or ""))
        self._shared = {name for name, times in Counter(self.chats.values()).items() if times > 1}

    def user(self, user_id: object) -> str:
        return self.users.get(str(user_id)) or f"user {_tail(user_id)}"

    def chat(self, chat_id: object) -> str:
        if users := self.direct.get(str(chat_id)):
            return f"the direct chat of {' and '.join(map(self.user, users))}"
        name = self.chats.get(str(chat_id))
        if not name:
            return f"chat {_tail(chat_id)}"
        return f"#{name} ({_tail(chat_id)})" if name in self._shared else f"#{name}"

    def substitute(self, text: str) -> str:
        """Replace ``chat <id>`` and ``user <id>`` in ``text`` with their names, where known."""

        def named(match: re.Match[str]) -> str:
            if match[1] == "user":
                return self.users.get(match[2]) or match[0]
            return self.chat(match[2]) if match[2] in self.direct or self.chats.get(match[2]) else match[0]

        return _MENTIONED.sub(named, text)


class ChatRecording(NodeRecording):
    """A recorded run of the chat workload, prepared for display in the report."""

    group_noun = "chat"
    search_hint = "message text, transaction id, #record"
    first_kinds = tuple(BY_NAME)

    @cached_property
    def names(self) -> Names:
        return Names(self.history.operations)

    def group_operations(self, history: History) -> tuple[list[str], dict[int, int]]:
        chats: dict[str, int] = {}
        group_of: dict[int, int] = {}
        for op in sorted([*history.operations, *history.failed], key=by_call):
            if (chat := request(op).get("chat")) is not None:
                group_of[op.index] = chats.setdefault(str(chat), len(chats))
        return [self.names.chat(chat) for chat in chats], group_of

    def with_names(self, text: str) -> str:
        return self.names.substitute(text)

    def request_text(self, op: Operation) -> str:
        return describe_request(op, self.names) or super().request_text(op)

    def response_text(self, op: Operation) -> str:
        describe = _REPLIES.get(str(reply(op).get("type")))
        return describe(reply(op), self.names) if describe else super().response_text(op)

    def core_notes(self) -> dict[int, str]:
        return _transactions(self.core)

    def own_steps(self) -> Html:
        """Begin with the advice for a violation that the replay of the chat's log found."""
        is_of_side_check = self.verdict.history_verdict in ("valid", "unknown")
        if is_of_side_check or not self.verdict.evidence:
            return super().own_steps()
        return html(
            t"<li><p>Compare the chat's rules with their specification. If they agree, the cause is probably in the "
            t"API or in replication.</p>{copyable('', 'rules', 'telegraft model chat')}</li>{super().own_steps()}"
        )

    def own_sections(self) -> Html:
        """Return the table of the checked responses to each command and query, if the verdict has them."""
        if not (counts := self.verdict.coverage):
            return EMPTY
        columns = [Column("command or query"), *(Column(name, "n") for name in ("checked", "rejected", "in a fault"))]
        rows = [
            [name, count(row.checked), count(row.rejected), count(row.under_faults)] for name, row in counts.items()
        ]
        covered = sum(row.checked > row.rejected for row in counts.values())
        summary = note(f"{covered} of {len(counts)} were accepted and match the specification. Counts include retries.")
        return section("commands", "Commands and queries", summary + table(columns, rows))

    def log_lengths(self) -> list[LogPlot]:
        try:
            logs = chat_model().logs(validated(self.history.operations))
        except CheckError:
            return []
        named = {self.with_names(log): claims for log, claims in logs.items()}
        return select_plots(named, [op.index for op in self.core])

    def columns(self) -> dict[str, list[Any]]:
        return {"txn": [visible(str(request(op).get("txn_id") or "")) for op in self.operations]} | super().columns()

    def script_data(self) -> dict[str, Any]:
        """Return the data for the report's JavaScript, including one copy of each message that a read returned.

        ``messages`` has ``[chat, seq, message_id, kind, author, txn_id, text]``, sorted by chat and position. ``saw``
        maps each read to ranges ``[first, count]`` in that list: a single range, unless replicas disagreed.
        """
        seen = {
            str(position): [_message(item, self.group_of.get(op.index, -1)) for item in messages_of(op)]
            for position, op in enumerate(self.operations)
        }
        distinct = sorted({message for messages in seen.values() for message in messages})
        number = {message: position for position, message in enumerate(distinct)}

        saw = {}
        for position, messages in seen.items():
            if messages:
                saw[position] = _runs([number[message] for message in messages])
        rows = [_message_row(message, self.names) for message in distinct]
        return super().script_data() | {"saw": saw, "messages": rows}


def request(op: Operation) -> Mapping[str, Any]:
    """Return the recorded request, or an empty mapping if it is not an object."""
    value = op.input[1]
    return value if isinstance(value, dict) else {}


def reply(op: Operation) -> Mapping[str, Any]:
    """Return the recorded response, or an empty mapping if there was none."""
    return op.output if op.outcome is Outcome.OK and isinstance(op.output, dict) else {}


def describe_request(op: Operation, names: Names) -> str | None:
    """Return a sentence such as ``alice sends “hello” to #general``, or None for an unknown kind of operation."""
    kind = op.input[0]
    fields = request(op)
    actor = names.user(fields.get("actor"))
    chat = names.chat(fields.get("chat"))

    match kind:
        case "create_user":
            return f"create user “{short_text(fields.get('username'))}”"
        case "create_chat":
            return f"{actor} creates chat “{short_text(fields.get('name'))}”"
        case "open_direct":
            return f"{actor} opens a direct chat with {names.user(fields.get('user_id'))}"
        case "join":
            return f"{actor} joins {chat}"
        case "leave":
            return f"{actor} leaves {chat}"
        case "send":
            return f"{actor} sends “{short_text(fields.get('text'))}” to {chat}"
        case "read" if "chat" in fields:
            return f"{actor} reads {chat} after {fields.get('after')}, at most {fields.get('limit')}"
        case "list_members":
            return f"{actor} lists the members of {chat}"
        case "list_chats":
            return f"{actor} lists their chats"
        case "look_up_users":
            return f"{actor} looks up {', '.join(map(names.user, _list(fields, 'user_ids')))}"
        case "find_user":
            return f"find user “{short_text(fields.get('username'))}”"
        case _:
            return None


def messages_of(op: Operation) -> list[Mapping[str, Any]]:
    """Return the messages in a read's response; empty for other operations."""
    return _items(reply(op)) if reply(op).get("type") == "messages" else []


def _messages(reply: Mapping[str, Any], names: Names) -> str:
    seqs = [item.get("seq") for item in _items(reply)]
    if not seqs:
        return f"nothing (log at {reply.get('as_of')})"
    span = f"message {seqs[0]}" if len(seqs) == 1 else f"messages {seqs[0]}–{seqs[-1]}"
    return f"{span} (log at {reply.get('as_of')})"


_REPLIES: Mapping[str, Callable[[Mapping[str, Any], Names], str]] = {
    "user_created": lambda reply, names: f"created as user {reply.get('user_id')}",
    "chat_created": lambda reply, names: f"created as chat {reply.get('chat_id')}",
    "chat_found": lambda reply, names: f"exists as chat {reply.get('chat_id')}",
    "posted": lambda reply, names: f"message {reply.get('seq')}",
    "unchanged": lambda reply, names: f"unchanged (log at {reply.get('as_of')})",
    "messages": _messages,
    "members": lambda reply, names: f"{plural(len(_list(reply, 'user_ids')), 'member')} (log at {reply.get('as_of')})",
    "chats": lambda reply, names: f"{plural(len(_list(reply, 'items')), 'chat')} (directory at {reply.get('as_of')})",
    "users": lambda reply, names: (
        f"{', '.join(short_text(item.get('username')) for item in _items(reply)) or 'nobody'} "
        f"(directory at {reply.get('as_of')})"
    ),
    "rejected": lambda reply, names: f"rejected: {short_text(reply.get('reason'))} (log at {reply.get('as_of')})",
}


def _tail(value: object) -> str:
    digits = short_text(value)
    return visible(digits if len(digits) <= TAIL_DIGITS else "…" + digits[-TAIL_DIGITS:])


def _list(reply: Mapping[str, Any], key: str) -> list[Any]:
    value = reply.get(key)
    return value if isinstance(value, list) else []


def _items(reply: Mapping[str, Any]) -> list[Mapping[str, Any]]:
    return [item for item in _list(reply, "items") if isinstance(item, dict)]


def _transactions(core: Sequence[Operation]) -> dict[int, str]:
    """Return, by operation index, a note that names the operation's transaction id. A read's note instead says at which
    positions it saw the messages that the other given operations sent, and any duplicated messages."""
    own = {op.index: str(request(op)["txn_id"]) for op in core if request(op).get("txn_id")}
    sent = {(str(request(op).get("actor")), own[op.index]) for op in core if op.index in own}
    at: dict[int, dict[tuple[str, str], list[int]]] = defaultdict(lambda: defaultdict(list))
    everywhere: dict[tuple[str, str], set[int]] = defaultdict(set)
    for op in core:
        for item in messages_of(op):
            transaction = str(item.get("author")), str(item.get("txn_id"))
            at[op.index][transaction].append(item.get("seq", 0))
            everywhere[transaction].add(item.get("seq", 0))
    notes = {index: f"transaction {txn_id}" for index, txn_id in own.items()}
    for index, positions in at.items():
        notes[index] = "; ".join(
            f"transaction {transaction[1]} at {' and '.join(map(str, seqs))}"
            for transaction, seqs in positions.items()
            if transaction in sent or len(everywhere[transaction]) > 1
        )
    return notes


def _message(item: Any, chat: int) -> _Message:
    """Return a message as a hashable tuple, so that it is formatted once however many reads returned it."""
    seq = item["seq"] if isinstance(item.get("seq"), int) else 0
    message_id, kind, author, txn_id, text = (str(item.get(key, "")) for key in _TEXT_FIELDS)
    return chat, seq, message_id, kind, author, txn_id, text


def _message_row(message: _Message, names: Names) -> list[int | str]:
    chat, seq, message_id, kind, author, txn_id, text = message
    excerpt = shortened(text, TEXT_COLUMNS)
    return [chat, seq, visible(message_id), visible(kind), names.user(author), visible(txn_id), visible(excerpt)]


def _runs(numbers: list[int]) -> list[list[int]]:
    """Run-length encode consecutive numbers: ``[4, 5, 6, 9]`` -> ``[[4, 3], [9, 1]]``."""
    runs: list[list[int]] = []
    for value in numbers:
        if runs and value == runs[-1][0] + runs[-1][1]:
            runs[-1][1] += 1
        else:
            runs.append([value, 1])
    return runs
