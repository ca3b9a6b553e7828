"""The table of mentions follows from the messages, in whatever way they were written."""

import sqlite3
from contextlib import closing

import pytest

from telegraft.impl.chat.commands import CreateChat, CreateUser, Join, ListMentions, Send, SendAbout, encode_command
from telegraft.impl.chat.snowflake import ID_MAX
from telegraft.impl.chat.state_machine import ChatStateMachine
from telegraft.impl.raft.messages import Entry

ANN, BOB, TEA = 1, 2, 3


# An earlier release has written the last message and nothing more, or has recorded the mentions by its own rules.
@pytest.mark.parametrize("index", ["applied_index - 1", "(SELECT applied_index FROM progress)"])
def test_mentions_are_rebuilt_after_an_earlier_release_wrote_the_file(tmp_path, index):
    path = tmp_path / "chat.db"
    commands = [
        CreateUser("t", "ann"),
        CreateUser("t", "bob"),
        CreateChat(ANN, "t", "tea"),
        Join(BOB, TEA, "t"),
        Send(ANN, TEA, "t1", "hello @bob"),
        Send(ANN, TEA, "t2", "@bob?"),
        SendAbout(ANN, TEA, "t3", "reply", 3, "~~~\n@bob"),
    ]
    machine = ChatStateMachine.open(path)
    machine.apply([Entry(n, 1, encode_command(command)) for n, command in enumerate(commands, 1)])
    found = machine.query(ListMentions(BOB, ID_MAX, 9))
    assert [item.message.text for item in found.items] == ["@bob?", "hello @bob"]
    machine.close()
    with closing(sqlite3.connect(path)) as connection:
        connection.execute("DELETE FROM mentions WHERE seq = 4")
        connection.execute(f"UPDATE follows SET applied_index = {index}")
        connection.commit()
    machine = ChatStateMachine.open(path)
    assert machine.query(ListMentions(BOB, ID_MAX, 9)) == found
    machine.close()
