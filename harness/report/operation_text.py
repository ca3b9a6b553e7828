"""The request and the answer of an operation, in words.

Theory of operation
-------------------
The drawing of a contradiction, the tooltips and the search all use the same two sentences per operation, made here
and nowhere else. Ids are eighteen digits long and tell a reader nothing, so users and chats appear under the names
they were created with: ``Names`` learns them from the replies that gave out the ids. Two chats may share a name, and
an id may have been given out in a reply that was lost; then the id's last digits stand in.

This module knows the chat's operations. Any other operation, from a history of another system, is shown as its name and
its value: the page is less fluent then, and no less complete.
"""

from __future__ import annotations

import json
import re
from collections import Counter
from collections.abc import Callable, Iterable, Mapping
from typing import Any

from linearizability.history import Operation, Outcome, Record
from linearizability.report.formatting import plural, shortened, visible

TEXT_COLUMNS = 200
"""The part of a text that is shown and searched: enough to recognise it, and a page of 100,000 texts stays loadable."""

TAIL_DIGITS = 6
"""The number of last digits that distinguish an id from others: ids of one run share their leading digits."""


_MENTIONED = re.compile(r"\b(chat|user) (\d+)\b")


class Names:
    """Readable names for the ids of users and chats in one run."""

    def __init__(self, operations: Iterable[Operation]) -> None:
        self.users: dict[str, str] = {}
        self.chats: dict[str, str] = {}
        self.direct: dict[str, tuple[object, object]] = {}  # direct chats have no name: their two users
        for op in operations:
            told = reply(op)
            if told.get("type") == "user_created":
                self.users.setdefault(str(told.get("user_id")), _text(request(op).get("username")))
            elif op.input[0] == "open_direct" and "chat_id" in told:
                self.direct.setdefault(str(told["chat_id"]), (request(op).get("actor"), request(op).get("user_id")))
            elif told.get("type") == "chat_created":
                self.chats.setdefault(str(told.get("chat_id")), _text(request(op).get("name") or ""))
            elif told.get("type") == "chats":
                for item in _items(told):
                    self.chats.setdefault(str(item.get("chat_id")), _text(item.get("name") or ""))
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

    def put_into(self, text: str) -> str:
        """``text`` with ``chat <id>`` and ``user <id>`` under their names, where those are known."""

        def named(match: re.Match[str]) -> str:
            if match[1] == "user":
                return self.users.get(match[2]) or match[0]
            return self.chat(match[2]) if match[2] in self.direct or self.chats.get(match[2]) else match[0]

        return _MENTIONED.sub(named, text)


def request(op: Operation) -> Mapping[str, Any]:
    """The request, as recorded; empty if it is no object."""
    value = op.input[1]
    return value if isinstance(value, dict) else {}


def reply(op: Operation) -> Mapping[str, Any]:
    """The answer, as recorded; empty if there was none."""
    return op.output if op.outcome is Outcome.OK and isinstance(op.output, dict) else {}


def asked(op: Operation, names: Names) -> str:
    """The request in words: ``alice sends “hello” to #general``."""
    kind, asked = op.input[0], request(op)
    actor = names.user(asked.get("actor"))
    chat = names.chat(asked.get("chat"))
    match kind:
        case "create_user":
            return f"create user “{_text(asked.get('username'))}”"
        case "create_chat":
            return f"{actor} creates chat “{_text(asked.get('name'))}”"
        case "open_direct":
            return f"{actor} opens a direct chat with {names.user(asked.get('user_id'))}"
        case "join":
            return f"{actor} joins {chat}"
        case "leave":
            return f"{actor} leaves {chat}"
        case "send":
            return f"{actor} sends “{_text(asked.get('text'))}” to {chat}"
        case "read" if "chat" in asked:
            return f"{actor} reads {chat} after {asked.get('after')}, at most {asked.get('limit')}"
        case "list_members":
            return f"{actor} lists the members of {chat}"
        case "list_chats":
            return f"{actor} lists their chats"
        case "look_up_users":
            return f"{actor} looks up {', '.join(map(names.user, _list(asked, 'user_ids')))}"
        case "find_user":
            return f"find user “{_text(asked.get('username'))}”"
        case _:
            return visible(shortened(f"{kind} {_json(op.input[1])}", TEXT_COLUMNS))


def answered(op: Operation, end: Record | None, names: Names) -> str:
    """The answer in words: ``message 17``, ``rejected: not-a-member (at 5)``, ``not done: no-leader``.

    ``end`` is the record that ended the operation."""
    if op.outcome is Outcome.OK:
        told = reply(op)
        in_words = _REPLIES.get(str(told.get("type")))
        return in_words(told, names) if in_words else visible(shortened(_json(op.output), TEXT_COLUMNS))
    if end is None:
        return "outcome unknown: no answer before the history ends"
    said = end.value if isinstance(end.value, dict) else {}
    why = ", ".join(str(said[key]) for key in ("error", "detail") if said.get(key)) or "no reason recorded"
    return f"{'not done' if op.outcome is Outcome.FAIL else 'outcome unknown'}: {_text(why)}"


def messages_of(op: Operation) -> list[Mapping[str, Any]]:
    """The messages that a read returned, as recorded; empty for any other operation."""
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
    "unchanged": lambda reply, names: f"already so (log at {reply.get('as_of')})",
    "messages": _messages,
    "members": lambda reply, names: f"{plural(len(_list(reply, 'user_ids')), 'member')} (log at {reply.get('as_of')})",
    "chats": lambda reply, names: f"{plural(len(_list(reply, 'items')), 'chat')} (directory at {reply.get('as_of')})",
    "users": lambda reply, names: (
        f"{', '.join(_text(item.get('username')) for item in _items(reply)) or 'nobody'} "
        f"(directory at {reply.get('as_of')})"
    ),
    "rejected": lambda reply, names: f"rejected: {_text(reply.get('reason'))} (log at {reply.get('as_of')})",
}


def _text(value: object) -> str:
    return visible(shortened(value if isinstance(value, str) else _json(value), TEXT_COLUMNS))


def _tail(value: object) -> str:
    digits = _text(value)
    return visible(digits if len(digits) <= TAIL_DIGITS else "…" + digits[-TAIL_DIGITS:])


def _list(reply: Mapping[str, Any], key: str) -> list[Any]:
    value = reply.get(key)
    return value if isinstance(value, list) else []


def _items(reply: Mapping[str, Any]) -> list[Mapping[str, Any]]:
    return [item for item in _list(reply, "items") if isinstance(item, dict)]


def _json(value: object) -> str:
    return json.dumps(value, ensure_ascii=False, separators=(", ", ": "), default=str)
