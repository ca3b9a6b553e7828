"""The table of mentions follows from the messages, in whatever way they were written."""

import sqlite3
from contextlib import closing

import pytest

from impl.chat.commands import CreateChat, CreateUser, Join, ListMentions, Send, encode_command
from impl.chat.snowflake import ID_MAX
from impl.chat.state_machine import ChatStateMachine
from impl.chat.store.mentions import names_in
from impl.raft.messages import Entry

ANN, BOB, TEA = 1, 2, 3


@pytest.mark.parametrize(
    ("text", "names"),
    [
        ("@ann", ["ann"]),
        ("Ask @Ann, or @bob.c-d_e...", ["ann", "bob.c-d_e"]),
        ("\u4f60\u597d@ann\u518d\u89c1 (@ann)", ["ann"]),
        ("ann@bob.example @ @. @-x", []),
        ("@@ann", ["ann"]),
    ],
)
def test_names(text, names):
    assert list(names_in(text)) == names


def test_a_file_on_which_an_earlier_release_went_on_is_caught_up_with(tmp_path):
    path = tmp_path / "chat.db"
    commands = [
        CreateUser("t", "ann"),
        CreateUser("t", "bob"),
        CreateChat(ANN, "t", "tea"),
        Join(BOB, TEA, "t"),
        Send(ANN, TEA, "t1", "hello @bob"),
        Send(ANN, TEA, "t2", "@bob?"),
    ]
    machine = ChatStateMachine.open(path)
    machine.apply([Entry(n, 1, encode_command(command)) for n, command in enumerate(commands, 1)])
    found = machine.query(ListMentions(BOB, ID_MAX, 9))
    assert [item.message.text for item in found.items] == ["@bob?", "hello @bob"]
    machine.close()
    with closing(sqlite3.connect(path)) as connection:  # it would have written the last message, and nothing more
        connection.execute("DELETE FROM mentions WHERE seq = 4")
        connection.execute("UPDATE follows SET applied_index = applied_index - 1")
        connection.commit()
    machine = ChatStateMachine.open(path)
    assert machine.query(ListMentions(BOB, ID_MAX, 9)) == found
    machine.close()
