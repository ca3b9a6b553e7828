"""Contract for message pagination."""

from types import SimpleNamespace
from typing import Any

from telegraft.impl.chat import commands
from telegraft.impl.chat.rules import chats
from telegraft.impl.chat.rules.context import Membership
from telegraft.model_checks.contracts.contract import bug, contract
from telegraft.spec import chat

LENGTH = 3
HUGE = 2**62


class FakeStateMachine:
    """A fake state machine and database with one chat of ``LENGTH`` messages."""

    def __init__(self) -> None:
        self.database: Any = SimpleNamespace(conn=self)
        self.cache: Any = SimpleNamespace(pages={}, page_start=lambda *_: (), remember_page=lambda *_: None)

    def execute(self, statement: str, parameters: tuple[int, int, int]) -> Any:
        """Emulate the SQL query for a page of messages: ``seq > after ORDER BY seq LIMIT limit``."""
        if "FROM files" in statement:
            return SimpleNamespace(fetchall=list)  # the messages have neither files nor labels
        _, after, limit = parameters
        assert limit >= 0  # SQLite treats a negative limit as no limit
        rows = [(seq, seq, "text", 1, "txn", "") for seq in range(1, LENGTH + 1) if after < seq]
        return [row for position, row in enumerate(rows) if position < limit]


def starts_one_message_earlier(original: Any) -> Any:
    def read_messages(machine: FakeStateMachine, query: commands.ReadMessages, membership: Membership) -> Any:
        return original(machine, commands.ReadMessages(1, 1, query.after - 1, query.limit), membership)

    return read_messages


@contract(
    "spec.chat, ReadMessages",
    bug("one-message-too-many", chats, "read_messages", starts_one_message_earlier),
    is_slow=True,
)
def page(after: int, limit: int, far_after: bool, far_limit: bool) -> bool:
    """Any ``after`` and ``limit``, even negative or huge, select the same messages as the specification.

    pre: -2 <= after <= 5 and -2 <= limit <= 5
    post: _
    """
    after = after + HUGE * far_after
    limit = limit + HUGE * far_limit
    machine: Any = FakeStateMachine()
    found = chats.read_messages(machine, commands.ReadMessages(1, 1, after, limit), Membership(True, LENGTH, True))
    messages = tuple(chat.Message(seq, seq, "text", 1, "txn", "") for seq in range(1, LENGTH + 1))
    state = chat.State((chat.User(1, "name"),), (chat.Chat(1, "", messages, frozenset({1})),))
    expected = chat.query(state, chat.ReadMessages(1, 1, after, limit))
    assert isinstance(expected, chat.Messages)
    return [one.seq for one in found.items] == [one.seq for one in expected.items] and found.as_of == expected.as_of
