"""Builds and reads the data directories of stopped nodes."""

from contextlib import closing

from telegraft.impl.chat.commands import CreateUser, encode_command
from telegraft.impl.chat.node.data_directory import DATABASE, open_chat_directory
from telegraft.impl.cli.backups.restore import restore
from telegraft.impl.raft.configuration import initial_configuration
from telegraft.impl.raft.messages import Base, Entry, HardState
from telegraft.impl.runtime.config import NodeConfig
from telegraft.impl.storage.disk import RealDisk
from telegraft.impl.storage.identity import Identity
from telegraft.impl.storage.initialization import format_directory

MEMBERS = (1, 2, 3)

SEGMENT_BYTES = 64 * 1024
"""Each command reads whole segments, and large ones need a reserve of random bytes."""


def entry(index, name):
    return Entry(index, 3, encode_command(CreateUser(f"t-{name}", name, proposed_id=index * 1000 << 22)))


def dated(index):
    """How an operator is told of that entry."""
    return f"entry {index} (2025-01-01 00:00:{index:02} UTC)"


def config(tmp_path, node_id, cluster="after"):
    return NodeConfig(
        cluster=cluster,
        node_id=node_id,
        data_dir=tmp_path / f"new-{node_id}",
        http="127.0.0.1:1",
        peer="127.0.0.1:2",
        peers=dict.fromkeys(MEMBERS, "127.0.0.1:2"),
    )


def stopped_follower(tmp_path, cluster="old", *, stored=5, applied=2, node_id=1):
    at = config(tmp_path, node_id, cluster)
    format_directory(
        RealDisk(),
        at.data_dir,
        Identity(cluster, node_id),
        Base(configuration=initial_configuration(MEMBERS)),
        segment_bytes=SEGMENT_BYTES,
    )
    entries = [entry(index, f"user-{index}") for index in range(1, 6)]
    with closing(open_chat_directory(RealDisk(), at, at.data_dir / DATABASE)) as opened:
        opened.wal.append(HardState(3), [])
        for one in entries[:stored]:
            opened.wal.append(None, [one])
        opened.wal.sync()
        opened.machine.apply(entries[:applied])
    return at


def users_in(tmp_path, backup):
    at = config(tmp_path / "inspected", 1)
    restore(at, backup)
    with closing(open_chat_directory(RealDisk(), at, at.data_dir / DATABASE)) as opened:
        return opened.machine.progress.users
