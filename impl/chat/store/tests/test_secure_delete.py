"""What was deleted is not left in the free room of the database file."""

import sqlite3
from contextlib import closing

from telegraft.impl.chat.commands import CreateChat, CreateUser, Send, SendAbout
from telegraft.impl.chat.state_machine import ChatStateMachine
from telegraft.impl.chat.tests.logs import entries_of, snapshot_of, stamp

MESSAGES = 300


def test_deleted_texts_are_overwritten(tmp_path):
    path = tmp_path / "chat.db"
    machine = ChatStateMachine.open(path)
    (ann,) = machine.apply(entries_of([CreateUser("t-ann", "ann", stamp(1000))]))
    (tea,) = machine.apply(entries_of([CreateChat(ann.user_id, "t-tea", "tea", stamp(1001))], after=1))
    sends = [Send(ann.user_id, tea.chat_id, f"t{n}", f"a secret {n}" * (n % 50)) for n in range(MESSAGES)]
    posted = machine.apply(entries_of(sends, after=2))
    machine.commit()
    machine.checkpoint()
    assert b"a secret" in path.read_bytes()
    deletions = [SendAbout(ann.user_id, tea.chat_id, f"d{one.seq}", "delete", one.seq, "") for one in posted]
    machine.apply(entries_of(deletions, after=2 + MESSAGES))
    machine.close()
    assert b"a secret" not in path.read_bytes()
    assert [file.name for file in tmp_path.iterdir() if file.name.endswith("-wal")] == []


def test_texts_from_a_snapshot_are_overwritten_whatever_the_default_of_sqlite(tmp_path):
    def connect(*arguments, **options):
        connection = sqlite3.connect(*arguments, **options)
        connection.execute("PRAGMA secure_delete = OFF")
        return connection

    ann = stamp(1000)
    tea = stamp(1001)
    sends = [Send(ann, tea, f"t{n}", "a secret " * 100) for n in range(6)]
    kept = [Send(ann, tea, f"k{n}", "tea " * 500) for n in range(4)]  # so that the table stays larger than a page
    log = entries_of([CreateUser("t", "ann", ann), CreateChat(ann, "t", "tea", tea), *sends, *kept])
    deletions = [SendAbout(ann, tea, f"d{seq}", "delete", seq, "") for seq, _ in enumerate(sends, 2)]

    path = tmp_path / "chat.db"
    with closing(ChatStateMachine.open(path, connect=connect)) as machine:
        machine.restore(snapshot_of(log))
        assert b"a secret" in path.read_bytes()
        machine.apply(entries_of(deletions, after=len(log)))
    assert path.read_bytes().count(b"a secret") == 0
