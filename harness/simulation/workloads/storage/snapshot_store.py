"""Drives a snapshot store through crashes, failing calls, and damage to its files and to the chunks that it receives.

A file with a snapshot's name always has exactly that snapshot's bytes, unless it was damaged afterwards. A snapshot
that was reported is durable. Damage is never served as a payload, and a transfer resumes after its last intact block.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from functools import partial
from random import Random
from typing import TypeVar

from msgspec.structs import asdict, replace

from harness.simulation.workloads.storage.promises import require, require_equal, require_within
from harness.simulation.workloads.storage.rig import DIRECTORY, Attempt, Rig, substituted
from harness.simulation.workloads.storage.snapshot_files import encode, intact_bytes, name_of, spoiled
from impl.node.state_machine import SnapshotAbandoned
from impl.raft.configuration import initial_configuration
from impl.raft.messages import Base
from impl.runtime import formats
from impl.runtime.limits import Limits
from impl.storage import snapshot_file, snapshots
from impl.storage.errors import FormatTooNew, SnapshotDamaged, SnapshotMissing, StorageFailed
from impl.storage.identity import Identity
from impl.storage.snapshots import ReceiveProgress, Snapshot, SnapshotStore

T = TypeVar("T")

IDENTITY = Identity("snapshots", 2, 3)
FOLDER = DIRECTORY / "snapshots"
STEPS = 30
MAX_BLOCK_BYTES = 80
MAX_CHUNK_BYTES = 160
SYNC_BYTES = 150


def run_round(rig: Rig) -> None:
    for directory in reversed((DIRECTORY, *DIRECTORY.parents[:-1])):
        rig.disk.make_directory(directory)
        rig.disk.sync_directory(directory.parent)
    with (
        substituted(snapshots, SYNC_BYTES=SYNC_BYTES, MAX_CHUNK_BYTES=MAX_CHUNK_BYTES),
        substituted(snapshot_file, BLOCK_BYTES=MAX_BLOCK_BYTES),
    ):
        _StoreRound(rig).run()


def _base(index: int) -> Base:
    return Base(index, 7, initial_configuration([2]))


def _index_of(name: str) -> int:
    return int(name.split("-")[1])


class _StoreRound:
    def __init__(self, rig: Rig) -> None:
        self._rig = rig
        self._random = rig.random
        self._block_bytes = rig.random.choice((MAX_BLOCK_BYTES // 2, MAX_BLOCK_BYTES))
        self._has_accounts = rig.chance(0.5)
        self._payloads: dict[int, bytes] = {}
        self._contents: dict[int, bytes] = {}
        self._damaged: set[bytes] = set()
        self._promised: set[int] = set()
        self._start()

    def _start(self) -> None:
        limits = Limits(snapshot_block_bytes=self._block_bytes)
        new_store = partial(SnapshotStore, self._rig.view, FOLDER, IDENTITY, limits=limits)
        self._store = new_store(has_accounts=True) if self._has_accounts else new_store()
        self._counts: Counter[str] = Counter()
        self._verified: set[int] = set()
        self._received_bytes: dict[str, int] = {}

    def run(self) -> None:
        steps = {
            self._take: 5,
            self._receive: 7,
            self._read: 5,
            self._open: 2,
            self._find_newest: 4,
            self._retain: 3,
            self._damage: 3,
            self._misplace: 1,
            self._copy: 1,
            self._restart: 1,
        }
        for _ in range(STEPS):
            self._rig.pick(steps)()
            self._check_files()

    # --- the model ---------------------------------------------------------------------------------------------------

    def _header(self, index: int) -> list[object]:
        header: list[object] = [formats.SNAPSHOT_FILE, IDENTITY.cluster, IDENTITY.group, _base(index)]
        return [*header, True] if self._has_accounts else header

    def _draw_index(self, *, new_share: float) -> int:
        if self._payloads and not self._rig.chance(new_share):
            return max(len(self._payloads) - self._random.choice((0, 0, 1, 2)), 1)
        index = len(self._payloads) + 1
        size_bytes = self._block_bytes * self._random.randrange(6) + self._random.choice((0, 1, 17))
        self._payloads[index] = Random(index).randbytes(size_bytes)
        self._contents[index] = encode(self._header(index), self._payloads[index], self._block_bytes)
        return index

    def _files(self) -> dict[str, bytes]:
        return self._rig.disk.files(FOLDER)

    def _complete(self) -> dict[int, bytes]:
        return {_index_of(name): content for name, content in self._files().items() if "." not in name}

    def _snapshot(self, index: int) -> Snapshot:
        return Snapshot(_base(index), len(self._complete()[index]), FOLDER / name_of(_base(index)))

    def _check_files(self) -> None:
        complete = self._complete()
        for index, content in complete.items():
            require(content == self._contents[index] or content in self._damaged, f"snapshot {index} has wrong bytes")
        durable = self._rig.disk.files(FOLDER, durable=True)
        for index in self._promised:
            is_durable = index in complete and durable.get(name_of(_base(index))) == self._contents[index]
            require(is_durable, f"snapshot {index} was reported as complete, but is not durable")
        for name, count in asdict(self._store.statistics()).items():
            require_equal(f"the statistic {name}", count, self._counts[name])

    def _promise(self, index: int) -> None:
        if self._complete().get(index) not in self._damaged:
            self._promised.add(index)

    def _attempt(self, step: str, operation: Callable[[], T], *expected: type[Exception]) -> Attempt[T]:
        rig = self._rig
        attempt = rig.attempt(
            step, operation, *expected, waits_for_space=True, may_ignore=lambda failed: failed.call == "truncate"
        )
        require(not attempt.succeeded or not attempt.failed_calls, "it succeeds although a call has failed")
        if not attempt.has_crashed:
            rig.require_released()
        if attempt.has_failed("sync_directory") and self._complete():
            try:
                self._store.newest()
                require(False, "a snapshot counts as complete after a failed sync of its directory")
            except StorageFailed:
                pass
        if attempt.must_restart or len(attempt.failed_calls) > 1:
            self._restart()
        # A partial file that could not be removed is resumed as after a restart.
        files = [name for name in self._files() if not attempt.has_failed("remove", name)]
        self._received_bytes = {name: size for name, size in self._received_bytes.items() if name in files}
        return attempt

    def _restart(self) -> None:
        self._rig.restart()
        self._start()

    # --- writing -----------------------------------------------------------------------------------------------------

    def _take(self) -> None:
        rig = self._rig
        index = self._draw_index(new_share=0.6)
        payload = self._payloads[index]
        middle = self._random.randint(0, len(payload))
        event = self._random.choice(("", "", "", "retain", "abandon"))
        progress_bytes = self._store.progress_bytes

        def write_to(write: Callable[[bytes], None]) -> None:
            write(payload[:middle])
            if event == "retain":  # as another thread might
                self._promised = {promised for promised in self._promised if promised >= index}
                self._store.retain(index)
            elif event == "abandon":
                raise SnapshotAbandoned
            write(payload[middle:])

        attempt = self._attempt(f"take {index}", partial(self._store.save, _base(index), write_to), SnapshotAbandoned)
        if not attempt.must_restart and len(attempt.failed_calls) < 2 and not attempt.has_failed("remove"):
            require(f"{name_of(_base(index))}.draft" not in self._files(), "a draft is left behind")
        if attempt.succeeded:
            self._note_new(index, attempt.value)
            size_bytes = len(self._contents[index])
            require_equal("the progress", self._store.progress_bytes - progress_bytes, size_bytes)
            syncs = sum(call == "sync" for call, _ in rig.changes)
            least = 1 + len(payload) // (SYNC_BYTES + self._block_bytes)
            require_within("the number of syncs", syncs, least, 1 + size_bytes // SYNC_BYTES)

    def _note_new(self, index: int, snapshot: Snapshot | None) -> None:
        require_equal("the new snapshot", snapshot, self._snapshot(index))
        self._promised.add(index)
        self._verified.discard(index)
        self._counts["written"] += 1

    def _copy(self) -> None:
        index = self._draw_index(new_share=0.5)
        sibling = self._store.sibling("fetched")
        fetched = sibling.save(_base(index), lambda write: write(self._payloads[index]))
        require(sibling.owns(fetched) and not self._store.owns(fetched), "a sibling's snapshot has the wrong owner")
        require_equal("the sibling's file", self._rig.disk.read_file(fetched.path), self._contents[index])
        attempt = self._attempt(f"copy {index}", partial(self._store.copy_from, sibling, _base(index)))
        if attempt.succeeded:
            self._note_new(index, attempt.value)
            sibling.clear()
            require_equal("the content of a cleared store", self._rig.disk.files(fetched.path.parent), {})

    def _retain(self) -> None:
        index = self._draw_index(new_share=0.1)
        before = self._files()
        self._promised = {promised for promised in self._promised if promised >= index}
        if self._attempt(f"retain {index}", partial(self._store.retain, index)).succeeded:
            newest = name_of(_base(index))
            kept = [name for name in before if _index_of(name) > index or name == newest or name.endswith(".damaged")]
            require_equal("the list of files", sorted(self._files()), sorted(kept))

    # --- receiving ---------------------------------------------------------------------------------------------------

    def _draw_damaged(self, index: int) -> bytes:
        kind = self._rig.deal("damage", ("bytes", "bytes", "bytes", "footer", "header"))
        if kind == "footer":
            return encode(self._header(index), self._payloads[index], self._block_bytes, miscount=1)
        if kind == "header":
            header = self._rig.deal("header", ([], 5, ["x"], [1], {}))
            return encode(header, self._payloads[index], self._block_bytes)
        return spoiled(self._contents[index], self._random)

    def _misplaced(self, index: int, field: int) -> bytes:
        """Return an intact snapshot of another format, cluster, group or entry."""
        header = self._header(index)
        header[field] = (formats.SNAPSHOT_FILE + 1, "other", 0, replace(_base(index), term=8))[field]
        return encode(header, self._payloads[index], self._block_bytes)

    def _receive(self) -> None:
        rig = self._rig
        index = self._draw_index(new_share=0.6)
        content = self._contents[index]
        if rig.chance(0.2):
            content = self._draw_damaged(index)
        elif rig.chance(0.15):
            content = self._misplaced(index, rig.deal("sender", (1, 2, 3)))
        if rig.chance(0.1):
            store = partial(self._store.store, _base(index), 0, bytes(MAX_CHUNK_BYTES + 1), len(content))
            rig.require_refusal("store too much", store, ValueError)

        for _ in range(self._random.choice((2, 12, 12))):
            if rig.chance(0.1):
                self._restart()
            if not self._store_chunk(index, content):
                return

    def _store_chunk(self, index: int, content: bytes) -> bool:
        """Send the next chunk or a wrong one. Return whether the transfer goes on."""
        base = _base(index)
        part = f"{name_of(base)}.part"
        held = self._files().get(part, b"")
        held = held[: self._received_bytes.get(part, intact_bytes(held))]
        offset = max(len(held) + self._random.choice((0, 0, 0, 0, 0, 0, -20, 1)), 0)
        data = content[offset : offset + self._random.choice((30, 100, MAX_CHUNK_BYTES, MAX_CHUNK_BYTES))]
        existing = self._complete().get(index)
        store = self._store
        progress_bytes = store.progress_bytes

        attempt = self._attempt(f"store {index} at {offset}", partial(store.store, base, offset, data, len(content)))
        if store is not self._store:
            return True
        if not attempt.succeeded:
            self._received_bytes[part] = store.received(base)
            require_equal("the progress", self._received_bytes[part], len(self._files().get(part, b"")))
            if attempt.has_failed("sync"):
                require(f"{name_of(base)}.draft.part" not in self._files(), "a file is kept after its sync failed")
            return True
        if existing is not None:
            require_equal("the progress", attempt.value, ReceiveProgress(len(existing), True))
            require_equal("the received size", store.received(base), len(existing))
            self._promise(index)
            return False

        if offset == len(held) and data:
            held += data
            require(store.progress_bytes >= progress_bytes + len(data), "a stored chunk is not counted as progress")
            others = [name for name in self._files() if name.endswith(".part") and name != part]
            require(offset or not others, "a new transfer leaves the files of earlier ones")
        if len(held) < len(content):
            require_equal("the progress", attempt.value, ReceiveProgress(len(held), False))
            require_equal("the partial file", self._files().get(part, b""), held)
            self._received_bytes[part] = len(held)
            return True

        require(part not in self._files(), "a finished transfer leaves its partial file")
        if held == self._contents[index]:
            require_equal("the progress", attempt.value, ReceiveProgress(len(held), True))
            self._counts["received"] += 1
            self._promised.add(index)
            self._verified.discard(index)
        else:
            require_equal("the progress after damage", attempt.value, ReceiveProgress(0, False))
            self._counts["started_over"] += 1
        return False

    # --- reading -----------------------------------------------------------------------------------------------------

    def _damage(self) -> None:
        for index in sorted(self._complete())[-self._random.choice((1, 1, 2)) :]:
            self._rig.note(f"snapshot {index} is damaged")
            content = self._draw_damaged(index)
            path = FOLDER / name_of(_base(index))
            self._rig.disk.put(path, content)
            self._damaged.add(content)
            self._promised.discard(index)
            verify = partial(snapshot_file.verify_snapshot, self._rig.view, path)
            error = self._rig.require_refusal("verify", verify, SnapshotDamaged)
            require_equal("the damaged file", error.file, path)
            require_within("the offset of the damage", error.offset, intact_bytes(content), intact_bytes(content) or 16)
        self._random.choice((self._find_newest, self._read))()

    def _misplace(self) -> None:
        if not self._complete():
            return
        index = max(self._complete())
        original = self._complete()[index]
        field = self._rig.deal("misplaced", range(4))
        error = FormatTooNew if field == 0 else SnapshotDamaged
        self._rig.disk.put(FOLDER / name_of(_base(index)), self._misplaced(index, field))
        self._rig.require_refusal("open a foreign file", partial(self._store.open, _base(index)), error)
        if field < 3:
            self._rig.require_refusal("find a foreign file", self._store.newest, error)
        self._rig.disk.put(FOLDER / name_of(_base(index)), original)

    def _read(self) -> None:
        index = self._draw_index(new_share=0.0)
        content = self._complete().get(index)
        offset = self._random.randrange(100)
        limit_bytes = self._random.choice((1, 50, 1000))
        reverifies = self._rig.chance(0.4)
        read = partial(self._store.read, _base(index), offset, limit_bytes)

        attempt = self._attempt(f"read {index}", partial(read, True) if reverifies else read, SnapshotMissing)
        if attempt.must_restart:
            return
        if attempt.succeeded:
            is_trusted = content == self._contents[index] or (index in self._verified and not reverifies)
            require(content is not None and is_trusted, "a damaged or missing snapshot is served")
            assert content is not None
            chunk = content[offset : offset + min(limit_bytes, MAX_CHUNK_BYTES)]
            require_equal("the chunk and the size", attempt.value, (chunk, len(content)))
            self._verified.add(index)
            progress_bytes = self._store.progress_bytes
            read()
            require_equal("the progress after another chunk", self._store.progress_bytes, progress_bytes)
            return

        require(content != self._contents[index], "an intact snapshot is reported as missing")
        self._verified.discard(index)
        if attempt.failed_calls:
            again = self._rig.attempt("read again", read, SnapshotMissing, has_faults=False)
            require(again.error, "a snapshot that was found damaged is served")
        if content is not None:
            self._note_set_aside(index, content)

    def _note_set_aside(self, index: int, content: bytes) -> None:
        is_aside = index not in self._complete() and self._files().get(f"{name_of(_base(index))}.damaged") == content
        require(is_aside, f"the damaged snapshot {index} is not set aside")
        self._counts["set_aside"] += 1

    def _open(self) -> None:
        index = self._draw_index(new_share=0.0)
        content = self._complete().get(index)
        progress_bytes = self._store.progress_bytes
        blocks: list[bytes] = []
        attempt = self._attempt(
            f"open {index}", lambda: blocks.extend(self._store.open(_base(index))), SnapshotMissing, SnapshotDamaged
        )
        payload = b"".join(blocks)
        require(self._payloads[index].startswith(payload), "a damaged block is served")
        if attempt.was_interrupted:
            return
        require_equal("the progress", self._store.progress_bytes - progress_bytes, len(payload))
        if content == self._contents[index]:
            require(attempt.succeeded and payload == self._payloads[index], "an intact snapshot is not read whole")
        else:
            require_equal("the error", type(attempt.error), SnapshotMissing if content is None else SnapshotDamaged)

    def _find_newest(self) -> None:
        complete = self._complete()
        wants_intact = self._rig.chance(0.5)
        candidates = [index for index, content in complete.items() if not wants_intact or content not in self._damaged]
        newest = max(candidates, default=0)
        find = self._store.newest_intact if wants_intact else self._store.newest

        attempt = self._attempt("find the newest", find, SnapshotDamaged)
        if attempt.was_interrupted:
            self._restart()
        elif not attempt.succeeded:
            require(newest and not intact_bytes(complete[newest]), "an intact header is reported as damaged")
        else:
            require(not newest or intact_bytes(complete[newest]), "a damaged header is trusted")
            require_equal("the newest snapshot", attempt.value, self._snapshot(newest) if newest else None)
            for index, content in complete.items():
                if index > newest:
                    self._note_set_aside(index, content)
            if newest:
                self._promise(newest)
            if wants_intact:
                self._verified.add(newest)
            self._rig.attempt("find it again", self._store.newest, has_faults=False)
            require_equal("the list of repeated syncs", self._rig.changes, [])
