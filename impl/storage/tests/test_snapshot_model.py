"""The snapshot store against its model, under crashes, failing calls, and damage to files and chunks.

A snapshot that was reported is complete and durable. Damage is never served as a payload, and a transfer resumes after
its last intact block.
"""

from collections import Counter
from functools import cache, partial
from random import Random

import pytest
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, rule
from msgspec.structs import asdict, replace

from telegraft.impl.raft.configuration import initial_configuration
from telegraft.impl.raft.messages import Base
from telegraft.impl.runtime import formats
from telegraft.impl.runtime.limits import Limits
from telegraft.impl.storage import snapshot_file, snapshots
from telegraft.impl.storage.errors import FormatTooNew, SnapshotDamaged, SnapshotMissing, StorageFailed
from telegraft.impl.storage.identity import Identity
from telegraft.impl.storage.repair.safety_copies import copies_of
from telegraft.impl.storage.snapshots import ReceiveProgress, Snapshot, SnapshotStore
from telegraft.impl.storage.tests.damaged_files import FILE_DAMAGE, damaged_file, places
from telegraft.impl.storage.tests.faulty_host import (
    ERROR,
    KILL,
    NO_SPACE,
    POWER_LOSS,
    Host,
    at_every_call,
    crashes,
    fault_lists,
    run_machine,
    seeds,
)
from telegraft.impl.storage.tests.snapshot_files import DIRECTORY, encode, intact_bytes, name_of, new_disk

pytestmark = pytest.mark.long

IDENTITY = Identity("snapshots", 2, 3)
MAX_BLOCK_BYTES = 80
MAX_CHUNK_BYTES = 160
SYNC_BYTES = 150
PAYLOADS = {index: Random(index).randbytes(size) for index, size in enumerate((81, 400, 0, 177), 1)}
DAMAGE = (*FILE_DAMAGE, "footer", "header")
FOREIGN = ("cluster", "group", "term", "configuration")
UNREADABLE_HEADERS = ([], 5, ["x"], [1], {})

indexes = st.sampled_from(list(PAYLOADS))
chunks = st.tuples(st.sampled_from((0, 0, 0, 0, -20, 1)), st.sampled_from((MAX_CHUNK_BYTES, 100, 30, 0)))
"""How far a chunk begins from the expected offset, and its size."""
ALL_CHUNKS = ((0, MAX_CHUNK_BYTES),) * 8


@pytest.fixture(autouse=True)
def small_limits(monkeypatch):
    monkeypatch.setattr(snapshots, "SYNC_BYTES", SYNC_BYTES)
    monkeypatch.setattr(snapshots, "MAX_CHUNK_BYTES", MAX_CHUNK_BYTES)
    monkeypatch.setattr(snapshot_file, "BLOCK_BYTES", MAX_BLOCK_BYTES)


class Abandoned(Exception):
    pass


@cache
def base(index):
    return Base(index, 7, initial_configuration([2]))


def path(index):
    return DIRECTORY / name_of(base(index))


def index_of(name):
    return int(name.split("-")[1])


class StoreMachine(RuleBasedStateMachine):
    @initialize(
        block_bytes=st.sampled_from((MAX_BLOCK_BYTES, 40)),
        taken=st.lists(indexes, min_size=2, max_size=3),
        faults=fault_lists,
        seed=seeds,
    )
    def create(self, block_bytes=MAX_BLOCK_BYTES, taken=(), faults=(), seed=0):
        self.host = Host(seed)
        self.host.use(new_disk(seed=seed))
        self.block_bytes = block_bytes
        self.contents = {index: self.encode(index) for index in PAYLOADS}
        self.damaged = set()  # contents
        self.promised = set()  # indexes

        self.restart(KILL)
        for index in taken:
            self.take(index)
        self.host.faults = list(faults)

    @rule(crash=crashes)
    def restart(self, crash=None):
        self.host.restart(crash)
        limits = Limits(snapshot_block_bytes=self.block_bytes)
        self.store = SnapshotStore(self.host.view, DIRECTORY, IDENTITY, limits=limits)
        self.counts = Counter()
        self.verified = set()
        self.received_bytes = {}

    def encode(self, index, flaw=None, place=0):
        other_bases = {"term": replace(base(index), term=8), "configuration": Base(index, 7)}
        header = [
            formats.SNAPSHOT_FILE + 1 if flaw == "format" else formats.SNAPSHOT_FILE,
            "other" if flaw == "cluster" else IDENTITY.cluster,
            0 if flaw == "group" else IDENTITY.group,
            other_bases.get(flaw, base(index)),
        ]
        if flaw == "header":
            header = UNREADABLE_HEADERS[place % len(UNREADABLE_HEADERS)]
        content = encode(header, PAYLOADS[index], self.block_bytes, miscount=int(flaw == "footer"))
        return damaged_file(flaw, content, place) if flaw in FILE_DAMAGE else content

    def files(self):
        return self.host.disk.files(DIRECTORY)

    def complete(self):
        return {index_of(name): content for name, content in self.files().items() if "." not in name}

    def snapshot(self, index):
        return Snapshot(base(index), len(self.complete()[index]), path(index))

    def promise(self, index):
        if self.complete()[index] not in self.damaged:
            self.promised.add(index)

    @invariant()
    def check_files(self):
        complete = self.complete()
        durable = self.host.disk.files(DIRECTORY, durable=True)
        for index, content in complete.items():
            assert content == self.contents[index] or content in self.damaged
        for index in self.promised:
            assert complete[index] == durable[path(index).name] == self.contents[index]
        assert Counter(asdict(self.store.statistics())) == self.counts

    def attempt(self, operation, *expected):
        attempt = self.host.attempt(
            operation, *expected, waits_for_space=True, may_ignore=lambda failed: failed.call == "truncate"
        )
        assert not attempt.succeeded or not attempt.failed_calls
        self.host.check_released()
        if attempt.has_failed("sync_directory") and self.complete() and not attempt.has_crashed:
            with pytest.raises(StorageFailed):
                self.store.newest()
        if attempt.must_restart or len(attempt.failed_calls) > 1:
            self.restart()

        # A partial file that could not be removed is resumed as after a restart.
        names = [name for name in self.files() if not attempt.has_failed("remove", name)]
        self.received_bytes = {name: size for name, size in self.received_bytes.items() if name in names}
        return attempt

    # Writing

    @rule(index=indexes, split=st.integers(0, 200), meanwhile=st.sampled_from((None, None, "retain", "abandon")))
    def take(self, index, split=0, meanwhile=None):
        payload = PAYLOADS[index]
        progress_bytes = self.store.progress_bytes

        def write_to(write):
            write(payload[:split])
            if meanwhile == "retain":  # as another thread might
                self.promised -= set(range(index))
                self.store.retain(index)
            elif meanwhile == "abandon":
                raise Abandoned
            write(payload[split:])

        attempt = self.attempt(partial(self.store.save, base(index), write_to), Abandoned)
        if not attempt.must_restart and len(attempt.failed_calls) < 2 and not attempt.has_failed("remove"):
            is_untouched = attempt.has_failed("make_directory")
            assert is_untouched or f"{path(index).name}.draft" not in self.files()
        if attempt.succeeded:
            assert attempt.value == self.snapshot(index)
            self.note_new(index, "written")
            size_bytes = len(self.contents[index])
            assert self.store.progress_bytes - progress_bytes == size_bytes
            early_syncs = sum(call == "sync" for call, _ in self.host.changes) - 1
            assert len(payload) // (SYNC_BYTES + self.block_bytes) <= early_syncs <= size_bytes // SYNC_BYTES

    def note_new(self, index, counter):
        self.promised.add(index)
        self.verified.discard(index)
        self.counts[counter] += 1

    @rule(index=indexes)
    def copy_from_sibling(self, index):
        sibling = self.store.sibling("fetched")
        fetched = sibling.save(base(index), lambda write: write(PAYLOADS[index]))
        assert sibling.owns(fetched)
        assert not self.store.owns(fetched)
        assert self.host.disk.read_file(fetched.path) == self.contents[index]

        attempt = self.attempt(partial(self.store.copy_from, sibling, base(index)))
        if attempt.succeeded:
            assert attempt.value == self.snapshot(index)
            self.note_new(index, "written")
            sibling.clear()
            assert self.host.disk.files(fetched.path.parent) == {}

    @rule(index=st.sampled_from((2, 1, 3, 4, 5)))
    def retain(self, index):
        newest = path(index).name
        kept = {name for name in self.files() if index_of(name) > index or name == newest}
        self.promised -= set(range(index))
        if self.attempt(partial(self.store.retain, index)).succeeded:
            assert self.files().keys() == kept

    # Receiving

    @rule(
        index=indexes,
        sent=st.just(ALL_CHUNKS) | st.lists(chunks, min_size=1, max_size=6),
        flaw=st.none() | st.sampled_from(DAMAGE + FOREIGN),
        place=places,
    )
    def receive(self, index, sent=ALL_CHUNKS, flaw=None, place=0):
        content = self.encode(index, flaw, place)
        with pytest.raises(ValueError, match=str(MAX_CHUNK_BYTES)):
            self.store.store(base(index), 0, bytes(MAX_CHUNK_BYTES + 1), len(content))
        for shift, size_bytes in sent:
            if self.store_chunk(index, content, shift, size_bytes):
                return

    def store_chunk(self, index, content, shift, size_bytes):
        """Return whether the transfer has ended."""
        store = self.store
        part = f"{path(index).name}.part"
        held = self.files().get(part, b"")
        held = held[: self.received_bytes.get(part, intact_bytes(held))]
        offset = max(len(held) + shift, 0)
        data = content[offset : offset + size_bytes]
        existing = self.complete().get(index)
        progress_bytes = store.progress_bytes

        attempt = self.attempt(partial(store.store, base(index), offset, data, len(content)))
        if store is not self.store:
            return False
        if not attempt.succeeded:
            self.received_bytes[part] = store.received(base(index))
            assert self.received_bytes[part] == len(self.files().get(part, b""))
            assert not attempt.has_failed("sync") or f"{path(index).name}.draft.part" not in self.files()
            return False
        if existing is not None:
            assert attempt.value == ReceiveProgress(len(existing), complete=True)
            assert store.received(base(index)) == len(existing)
            self.promise(index)
            return True

        if offset == len(held) and data:
            held += data
            assert store.progress_bytes >= progress_bytes + len(data)
            assert offset or {name for name in self.files() if name.endswith(".part")} <= {part}
        if len(held) < len(content):
            assert attempt.value == ReceiveProgress(len(held), complete=False)
            assert self.files().get(part, b"") == held
            self.received_bytes[part] = len(held)
            return False

        assert part not in self.files()
        if held == self.contents[index]:
            assert attempt.value == ReceiveProgress(len(held), complete=True)
            self.note_new(index, "received")
        else:
            assert attempt.value == ReceiveProgress(0, complete=False)
            self.counts["started_over"] += 1
        return True

    # Reading

    @rule(index=indexes, flaw=st.sampled_from(DAMAGE), place=places)
    def damage(self, index, flaw="flip", place=100):
        if index not in self.complete():
            return
        content = self.encode(index, flaw, place)
        self.host.disk.put(path(index), content)
        self.damaged.add(content)
        self.promised.discard(index)

        with pytest.raises(SnapshotDamaged) as raised:
            snapshot_file.verify_snapshot(self.host.view, path(index))
        assert raised.value.file == path(index)
        assert intact_bytes(content) <= raised.value.offset <= (intact_bytes(content) or 16)

    @rule(index=indexes, offset=st.integers(0, 100), limit_bytes=st.sampled_from((1000, 1, 50)), reverify=st.booleans())
    def read(self, index, offset=0, limit_bytes=1000, reverify=False):
        content = self.complete().get(index)
        read = partial(self.store.read, base(index), offset, limit_bytes)
        attempt = self.attempt(partial(read, reverify=True) if reverify else read, SnapshotMissing)
        if attempt.must_restart:
            return

        if attempt.succeeded:
            assert content == self.contents[index] or (index in self.verified and not reverify)
            assert attempt.value == (content[offset:][: min(limit_bytes, MAX_CHUNK_BYTES)], len(content))
            self.verified.add(index)
            progress_bytes = self.store.progress_bytes
            read()
            assert self.store.progress_bytes == progress_bytes, "later chunks do not verify the file again"
            return

        assert content != self.contents[index]
        self.verified.discard(index)
        with pytest.raises(SnapshotMissing):
            read()
        if content is not None:
            self.note_set_aside(index, content)

    def note_set_aside(self, index, content):
        assert index not in self.complete()
        assert self.host.disk.files(DIRECTORY, durable=True).get(path(index).name) is None
        folders = copies_of(self.host.disk, DIRECTORY.parent, "snapshot")
        assert {path(index).name: content} in map(self.host.disk.files, folders)
        self.counts["set_aside"] += 1

    @rule(index=indexes)
    def open(self, index):
        content = self.complete().get(index)
        progress_bytes = self.store.progress_bytes
        blocks = []
        attempt = self.attempt(lambda: blocks.extend(self.store.open(base(index))), SnapshotMissing, SnapshotDamaged)
        payload = b"".join(blocks)
        assert PAYLOADS[index].startswith(payload)
        if attempt.was_interrupted:
            return

        assert self.store.progress_bytes - progress_bytes == len(payload)
        if content == self.contents[index]:
            assert (attempt.error, payload) == (None, PAYLOADS[index])
        else:
            assert type(attempt.error) is (SnapshotMissing if content is None else SnapshotDamaged)

    @rule(intact=st.booleans())
    def find_newest(self, intact):
        complete = self.complete()
        newest = max((index for index in complete if not intact or complete[index] not in self.damaged), default=0)
        attempt = self.attempt(self.store.newest_intact if intact else self.store.newest, SnapshotDamaged)
        if attempt.was_interrupted:
            self.restart()
            return
        if newest and not intact_bytes(complete[newest]):
            assert attempt.error, "a damaged header is not trusted"
            return

        assert (attempt.error, attempt.value) == (None, self.snapshot(newest) if newest else None)
        for index, content in complete.items():
            if index > newest:
                self.note_set_aside(index, content)
        if newest:
            self.promise(newest)
        if intact:
            self.verified.add(newest)

        self.host.attempt(self.store.newest, has_faults=False)
        assert self.host.changes == [], "names are synced once"


def new_machine(**options):
    machine = StoreMachine()
    machine.create(**options)
    return machine


@pytest.mark.hypothesis
def test_store_matches_its_model_after_any_steps():
    run_machine(StoreMachine, in_gate=40, steps=25)


def taking(machine):
    machine.take(1, meanwhile="abandon")
    machine.take(1)
    machine.find_newest(intact=False)
    machine.check_files()
    machine.retain(2)


def receiving(machine):
    machine.receive(2, [(0, 30)])
    machine.receive(1, [(0, 100), (1, 30), (-20, 30)])
    machine.restart(KILL)
    machine.receive(1)
    machine.receive(1)


def reading(machine):
    faults = machine.host.faults
    machine.host.faults = []
    for index in (1, 3, 4):
        machine.take(index)
        machine.read(index)
    machine.damage(3)
    machine.damage(4)

    machine.host.faults = faults
    machine.read(3, reverify=True)
    machine.find_newest(intact=True)
    machine.open(1)
    machine.read(1)


@pytest.mark.parametrize("work", [taking, receiving, reading])
@pytest.mark.parametrize(
    "kinds", [[ERROR], [NO_SPACE], [ERROR, NO_SPACE], [NO_SPACE, ERROR], [KILL], [POWER_LOSS]], ids=", ".join
)
def test_store_matches_its_model_with_a_fault_at_any_call(work, kinds):
    for faults in at_every_call(*kinds):
        machine = new_machine(seed=faults[0].delay)
        machine.host.faults = faults
        work(machine)
        machine.check_files()


def test_retain_removes_older_snapshots_and_unfinished_files_up_to_its_index():
    machine = new_machine(taken=(1, 2, 4))
    machine.damage(1)
    machine.read(1)
    machine.receive(3, [(0, 30)])
    for index in range(1, 6):
        machine.retain(index)
    machine.take(2, meanwhile="retain")


@pytest.mark.parametrize("flaw", DAMAGE)
def test_damaged_file_is_neither_accepted_nor_served(flaw):
    for place in range(len(UNREADABLE_HEADERS)):
        machine = new_machine()
        machine.receive(2, flaw=flaw, place=place)
        machine.receive(2)
        machine.damage(2, flaw, place)
        machine.open(2)
        machine.find_newest(intact=False)
        machine.read(2)
        machine.check_files()


@pytest.mark.parametrize("flaw", ["format", *FOREIGN])
def test_foreign_file_is_neither_accepted_nor_opened(flaw):
    machine = new_machine()
    if flaw in FOREIGN:
        machine.receive(1, flaw=flaw)
    machine.copy_from_sibling(1)
    machine.host.disk.put(path(1), machine.encode(1, flaw))

    error = SnapshotDamaged if flaw in FOREIGN else FormatTooNew
    with pytest.raises(error, match=path(1).name):
        machine.store.open(base(1))
    if flaw in ("format", "cluster", "group"):
        with pytest.raises(error, match=path(1).name):
            machine.store.newest()
