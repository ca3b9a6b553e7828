"""Damages the database of a chat node, and waits for its rebuild."""

import sqlite3
from contextlib import closing

import trio

from telegraft.impl.node.tests.scripted_cluster import until

TEXT = "pay 1000"


def flip(file, tree="messages", mark=TEXT, mask=8):
    """Flip a bit in the fourth last byte of ``mark``, in the root page of a table or index."""
    with closing(sqlite3.connect(f"file:{file}?vfs=unix-excl", uri=True)) as connection:
        connection.execute("PRAGMA wal_checkpoint(PASSIVE)")
        (page,) = connection.execute("SELECT rootpage FROM sqlite_schema WHERE name = ?", (tree,)).fetchone()
    content = file.read_bytes()
    offset = content.rindex(mark.encode(), (page - 1) * 4096, page * 4096) + len(mark) - 4
    with file.open("r+b") as opened:
        opened.seek(offset)
        opened.write(bytes([content[offset] ^ mask]))


def alter(cluster, node_id, statement="UPDATE messages SET text = 'pay 9000' WHERE text = 'pay 1000'"):
    machine = cluster.machines[node_id].process.state_machine
    machine.commit()
    with machine.database.conn as connection:
        assert connection.execute(statement).rowcount


async def send_and_commit(chat):
    await chat.send(chat.leader, TEXT)
    await trio.sleep(0.5)


async def rebuilt(node, times=1):
    await until(lambda: node.statistics().applier.rebuilds == times and not node.status().alarms)
