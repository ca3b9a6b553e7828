"""Exports and imports a replica's snapshots while it applies entries, and checks them and its checkpoints."""

from __future__ import annotations

import sqlite3
from collections.abc import Callable, Iterator
from contextlib import closing, suppress
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import islice
from pathlib import Path
from random import Random
from typing import Any

import msgspec

from harness.simulation.cluster.database_files import PLENTY_BYTES
from harness.simulation.workloads.state.replica import Interrupted, Replica, Snapshot, Stopped
from harness.simulation.workloads.state.verdict import require, require_equal, require_refusal
from impl.chat.state_machine import OutOfOrder
from impl.chat.store import snapshots
from impl.chat.store.snapshots import NEW_SUFFIX, SnapshotUnusable, StateSnapshot
from impl.node.state_machine import SnapshotAbandoned, SnapshotSource
from impl.runtime.checksum import crc32c

CONTENT = "snapshot-content"

WRONG_ROW = "change_runs WHERE chat_id = 0"
"""Selects the row that is added for a verification to find."""

PREFIX_BYTES = 8
"""A block begins with its length and its checksum. The next byte is its kind."""


def _all_blocks(source: SnapshotSource) -> Iterator[bytes]:
    blocks: list[bytes] = []
    size_bytes = source.write_to(blocks.append)
    require_equal(CONTENT, "the reported size of a snapshot", size_bytes, sum(map(len, blocks)))
    yield from blocks


@dataclass(eq=False)
class _Export:
    source: SnapshotSource
    generation: int
    remaining: Iterator[bytes]
    blocks: list[bytes] = field(default_factory=list)


class Exports:
    """The open snapshots of one replica."""

    def __init__(self, replica: Replica) -> None:
        self._replica = replica
        self._open: list[_Export] = []

    def _begin(self) -> _Export:
        replica = self._replica
        replica.commit()
        replica.note("opens a snapshot")
        open_snapshot: Callable[..., SnapshotSource] = replica.machine.open_snapshot
        source = replica.insist(partial(open_snapshot, verify=replica.world.chance(0.3)))
        replica.counts["snapshots"] += 1
        require_equal(CONTENT, "the index of a snapshot", source.applied_index, replica.machine.applied_index)

        generation = -1 if replica.injected else replica.generation  # the process may have died since it was opened
        if isinstance(source, StateSnapshot) and replica.world.chance(0.7):
            return _Export(source, generation, source.blocks())
        return _Export(source, generation, _all_blocks(source))

    def _read(self, export: _Export, count: int) -> bool:
        """Read up to ``count`` blocks, and return whether the export is over. A complete one compacts the log."""
        replica = self._replica
        try:
            blocks = replica.call(lambda: list(islice(export.remaining, count)))
        except SnapshotAbandoned:
            has_cause = export.generation != replica.generation
            require(has_cause, "abandoned-snapshot", "a snapshot is abandoned without a cause")
            return True
        except Interrupted:
            return True

        export.blocks += blocks
        if len(blocks) == count:
            return False
        for block in export.blocks:
            is_valid = crc32c(block[:4] + block[PREFIX_BYTES:]) == int.from_bytes(block[4:PREFIX_BYTES], "little")
            require(is_valid, CONTENT, "a block has a wrong checksum, which the first release verifies")
            require(len(block) < 2 * snapshots.BLOCK_BYTES, "queue-bound", f"a block has {len(block)} bytes")
        if export.source.applied_index >= replica.snapshot.log_index:
            replica.note(f"has exported entry {export.source.applied_index}")
            replica.snapshot = Snapshot(export.source.applied_index, export.blocks)
        return True

    def advance(self) -> None:
        """Begin an export, or continue or cancel one."""
        world = self._replica.world
        if not self._open or world.chance(0.1):
            self._open.append(self._begin())
            return
        export = self._open.pop(0)
        if world.chance(0.1):
            export.source.close()
        elif not self._read(export, world.random.choice((3, 100))):
            self._open.append(export)

    def finish_all(self) -> None:
        while self._open:
            self._read(self._open.pop(), 1000)

    def take(self) -> Snapshot:
        """Return a snapshot of the whole log."""
        replica = self._replica
        replica.catch_up()
        while replica.snapshot.log_index < replica.history.last_index:
            self._read(self._begin(), 1000)
        return replica.snapshot

    def commit_and_checkpoint(self) -> None:
        """Check that a checkpoint follows a commit exactly if the -wal file is large and no snapshot needs it."""
        replica = self._replica
        machine = replica.machine
        opened = replica.databases.opened
        has_writes = replica.committed_index < machine.applied_index
        before = opened["checkpoint"]
        generation = replica.generation
        replica.commit()
        if not has_writes or replica.injected or replica.generation != generation:
            return

        readers = sum(connection.role == "reader" for connection in replica.databases.connections)
        require(readers <= len(self._open), "leak", "a finished snapshot or query keeps its connection")
        require_equal("statistics", "the open snapshots", machine.statistics().open_snapshots, readers)
        wal_bytes = replica.size_of("-wal")
        is_due = not readers and wal_bytes >= replica.limits.checkpoint_bytes
        is_automatic = machine.auto_checkpoint or wal_bytes >= replica.limits.max_wal_bytes
        what = f"(has run, is needed) of a checkpoint of {wal_bytes} bytes with {readers} readers"
        observed = (opened["checkpoint"] > before, machine.needs_checkpoint)
        require_equal("checkpoint", what, observed, (is_due and is_automatic, is_due and not is_automatic))
        if not is_due:
            return

        replica.call(machine.checkpoint, repeats=2)
        if not replica.injected:
            require(not machine.needs_checkpoint, "checkpoint", "a checkpoint is needed again without a commit")
            machine.checkpoint()
            # A checkpoint with nothing to copy can corrupt the file.
            require_equal("checkpoint", "the checkpoints after one commit", opened["checkpoint"] - before, 1)
            with closing(sqlite3.connect(f"{replica.path.as_uri()}?immutable=1", uri=True)) as without_wal:
                (index,) = without_wal.execute("SELECT applied_index FROM progress").fetchone()
            require_equal("checkpoint", "the applied index without the -wal file", index, machine.applied_index)

    def overflow(self, write: Callable[[], object], *, is_disk_full: bool) -> None:
        """Check that a snapshot which nobody reads is abandoned when, and only when, the -wal file is too large."""
        replica = self._replica
        self.finish_all()
        replica.catch_up()
        replica.commit()
        machine = replica.inner
        machine.export_snapshot(len)  # a complete export resets the allowance
        replica.counts["snapshots"] += 1
        machine.set_limits(replace(replica.limits, snapshot_wal_bytes=0))
        replica.world.files.free_bytes = 0 if is_disk_full else PLENTY_BYTES

        for allowance in (1, 2):
            abandoned = machine.statistics().snapshots_abandoned
            snapshot = machine.open_snapshot(verify=is_disk_full)
            replica.counts["snapshots"] += 1
            while snapshot.is_open:
                limit_bytes = min(allowance * replica.size_of(""), replica.world.files.free_bytes)
                fits = replica.size_of("-wal") <= limit_bytes
                write()
                replica.apply_without_errors(commit=True)
                what = f"whether a snapshot stays open with a limit of {limit_bytes} bytes"
                require_equal("abandoned-snapshot", what, snapshot.is_open, fits)
            require_refusal(SnapshotAbandoned, "reading an abandoned snapshot", partial(snapshot.write_to, len))
            require_equal("statistics", "abandoned snapshots", machine.statistics().snapshots_abandoned, abandoned + 1)

        replica.world.files.free_bytes = PLENTY_BYTES
        machine.set_limits(replica.limits)

    def rescue(self) -> None:
        """Delete a file of the open database. The machine must notice, and still export its state."""
        replica = self._replica
        snapshot = self.take()
        replica.commit()
        file = Path(f"{replica.path}{replica.world.random.choice(('', '-wal'))}")
        file.unlink()
        require_equal("state-files", "the file reported as missing", replica.machine.missing_file(), file.name)
        is_same = list(_all_blocks(replica.machine.open_snapshot())) == snapshot.blocks
        require(is_same, CONTENT, "the snapshot of a deleted database differs from the one before")
        replica.stop()
        for left in replica.path.parent.iterdir():
            left.unlink()
        replica.start()

    def verify_damaged(self) -> None:
        replica = self._replica
        replica.commit()
        replica.inner.database.conn.executescript("INSERT INTO change_runs VALUES (0, 1, 1)")
        source = replica.machine.open_snapshot(verify=True)
        replica.counts["snapshots"] += 1
        require_refusal(sqlite3.DatabaseError, "a derived row without a message", partial(source.write_to, len))
        replica.inner.database.conn.executescript(f"DELETE FROM {WRONG_ROW}")


# --- imports ---------------------------------------------------------------------------------------------------------


def _in_chunks(random: Random, blocks: list[bytes]) -> list[bytes]:
    stream = b"".join(blocks)
    size = random.choice((7 + len(stream) // 1000, 1000, len(stream) + 1))
    return [stream[start : start + size] for start in range(0, len(stream), size)]


def install(replica: Replica, snapshot: Snapshot, *, is_rebuild: bool) -> None:
    """Replace a replica's state, and check the new one, also through its caches."""
    machine = replica.machine
    assert snapshot.blocks is not None
    chunks = _in_chunks(replica.world.random, snapshot.blocks)
    replica.note(f"{'is rebuilt from' if is_rebuild else 'installs'} the snapshot of entry {snapshot.log_index}")
    if snapshot.log_index <= machine.applied_index and not is_rebuild:
        require_refusal(OutOfOrder, "a snapshot that is not ahead", partial(machine.restore, chunks))
        require(not replica.size_of(NEW_SUFFIX), "leak", "a refused snapshot leaves its database behind")
        return

    replica.snapshot = snapshot
    replica.generation += 1
    aside = replica.remove_set_aside()
    new = Path(f"{replica.path}{NEW_SUFFIX}")
    new.touch(0o600)
    new.write_bytes(b"what a killed import has left")
    while True:
        with suppress(Interrupted):
            replica.call(partial(machine.rebuild if is_rebuild else machine.restore, chunks), repeats=0.05)
            break
        if any(injected.call.startswith("db.state") for injected in replica.injected):
            raise Stopped  # the new file cannot be read
        if all(injected.call != "file.remove" for injected in replica.injected):
            require(not new.exists(), "leak", "a failed import leaves a file behind")

    replica.replaced(snapshot.log_index)
    require(not replica.world.files.has_unsynced_names, "state-durability", "the new database's name is not synced")
    require_equal("state-files", "whether the old database is kept", aside.exists(), is_rebuild)
    require_equal(CONTENT, "the applied index after an import", machine.applied_index, snapshot.log_index)
    for query in replica.queries:
        with suppress(Interrupted):
            replica.ask(query)
    replica.compare_state()


def _with_header(blocks: list[bytes], **fields: Any) -> list[bytes]:
    header = msgspec.msgpack.decode(blocks[0][PREFIX_BYTES + 1 :], type=snapshots.Header)
    content = msgspec.msgpack.encode(msgspec.structs.replace(header, **fields))
    return [snapshots.encode_block(snapshots.HEADER, content), *blocks[1:]]


def _with_flipped_bit(random: Random, blocks: list[bytes]) -> list[bytes]:
    position = random.randrange(1, len(blocks))
    block = bytearray(blocks[position])
    block[random.randrange(PREFIX_BYTES, len(block))] ^= 1 << random.randrange(8)
    return [*blocks[:position], bytes(block), *blocks[position + 1 :]]


DAMAGE: dict[str, Callable[[Random, list[bytes]], list[bytes]]] = {
    "no blocks": lambda _, blocks: [],
    "no header": lambda _, blocks: blocks[1:],
    "no footer": lambda _, blocks: blocks[:-1],
    "a missing block": lambda _, blocks: [blocks[0], *blocks[2:]],
    "a repeated block": lambda _, blocks: [*blocks[:2], *blocks[1:]],
    "blocks in reverse order": lambda _, blocks: [blocks[0], *blocks[-2:0:-1], blocks[-1]],
    "a second footer": lambda _, blocks: [*blocks, blocks[-1]],
    "bytes after its end": lambda _, blocks: [*blocks, blocks[-1][:-1]],
    "a zeroed block": lambda _, blocks: [blocks[0], bytes(len(blocks[1])), *blocks[2:]],
    "a flipped bit": _with_flipped_bit,
    "another program's header": lambda _, blocks: _with_header(blocks, magic="other"),
    "another cluster's header": lambda _, blocks: _with_header(blocks, cluster="other"),
    "a newer format": lambda _, blocks: _with_header(blocks, format=snapshots.LATEST_FORMAT + 1),
    "a changed number": lambda _, blocks: _with_header(blocks, users=999),
    "a number out of range": lambda _, blocks: _with_header(blocks, last_id=2**63),
    "a field of another type": lambda _, blocks: _with_header(blocks, last_id="1"),
}


def offer_damaged(replica: Replica, snapshot: Snapshot) -> None:
    """Check that no kind of damaged snapshot replaces the state."""
    assert snapshot.blocks is not None
    random = replica.world.random
    for name, damage in DAMAGE.items():
        blocks = damage(random, snapshot.blocks)
        if blocks != snapshot.blocks:
            chunks = _in_chunks(random, blocks)
            require_refusal(SnapshotUnusable, f"a snapshot with {name}", partial(replica.machine.rebuild, chunks))
    replica.compare_state()
