"""Starts a node on a damaged data directory, with crashes and failing calls during the repair.

A node that starts with less than it had is fenced or, if it is alone, reports the loss. Its new log holds only entries
that once followed each other, and the old files are kept. Only a node that may be alone can refuse to start.
"""

from functools import partial
from itertools import combinations_with_replacement, product

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from telegraft.harness.simulation.checks.stored_log import LogState, read_segments, state_of
from telegraft.impl.node.disk.copies import StoredState
from telegraft.impl.raft.configuration import initial_configuration
from telegraft.impl.raft.log import ENTRY_OVERHEAD_BYTES
from telegraft.impl.raft.messages import Base, Entry, HardState
from telegraft.impl.runtime import formats
from telegraft.impl.runtime.limits import Limits
from telegraft.impl.storage import errors
from telegraft.impl.storage.identity import Identity
from telegraft.impl.storage.initialization import format_directory
from telegraft.impl.storage.peer_pins import Pin, Pins
from telegraft.impl.storage.repair import log_replacement
from telegraft.impl.storage.spans import Position
from telegraft.impl.storage.tests.damaged_files import (
    FILE_DAMAGE,
    LOG_DAMAGE,
    damaged_file,
    damaged_segment,
    places,
    with_frame,
    with_header,
)
from telegraft.impl.storage.tests.faulty_host import (
    DIRECTORY,
    ERROR,
    KILL,
    NO_SPACE,
    POWER_LOSS,
    REORDERING,
    Host,
    at_every_call,
    fault_lists,
)
from telegraft.impl.storage.tests.log_changes import Change, base_at, changes
from telegraft.impl.storage.tests.snapshot_files import encode, name_of
from telegraft.impl.storage.wal import Wal
from telegraft.impl.tests.budget import examples

pytestmark = pytest.mark.long

DAMAGE_ERRORS = (errors.LogDamaged, errors.SnapshotDamaged, errors.SnapshotNeeded, errors.EntriesLost)
ROLES = ("member", "joiner", "sole voter", "sole voter with a peer", "first voter of several")
THREE_SEGMENTS = (
    Change(entries=("long", "configuration")),
    Change("vote", vote=1),
    Change(entries=("long", "of a new term")),
    Change("replace", ("medium",)),
    Change(entries=("long", "long")),
    Change(),
)
REWRITTEN = (
    Change(entries=("short", "short", "short")),
    Change("install", depth=3),
    Change(),
    Change(entries=("short", "configuration")),
    Change(entries=("long", "long")),
    Change("replace", ("short", "short"), depth=3),
    Change("compact", depth=2),
    Change(entries=("of a new term",)),
    Change("replace"),
    Change("vote", depth=1),
)


@pytest.fixture(autouse=True)
def small_frames(monkeypatch):
    monkeypatch.setattr(log_replacement, "FRAME_BYTES", 4 * ENTRY_OVERHEAD_BYTES)


def payload_at(index):
    return b"the state at %d" % index


class History:
    """An intact data directory, and all that its log has ever held."""

    def __init__(self, role="member", steps=THREE_SEGMENTS, segment_bytes=500):
        self.host = Host()
        self.role = role
        self.identity = Identity("town", 1, incarnation=7 if role == "joiner" else 1)
        self.limits = Limits(segment_bytes=segment_bytes)
        self.began_alone = role not in ("member", "joiner")
        self.voters = (1,) if self.began_alone else (1, 2, 3)
        self.state = LogState(base=Base() if role == "joiner" else Base(0, 0, initial_configuration(self.voters)))
        self.terms_before = {}

        disk = self.host.disk
        format_directory(disk, DIRECTORY, self.identity, self.state.base, segment_bytes=segment_bytes)
        disk.make_directory(DIRECTORY / "snapshots")
        if role != "sole voter":
            Pins(disk, DIRECTORY).add([Pin(2, 1, "peer")])
        self.write(steps)

        self.intact_disk = disk
        self.segments = read_segments(self.host.files())
        self.frames = [(segment, frame) for segment in self.segments for frame in segment.frames]
        self.restore()

    def write(self, steps):
        wal = self.open().wal
        for change in steps:
            if self.began_alone and change.kind in ("replace", "install"):
                change = change._replace(kind="append")
            record = change.record(self.state, (1,) if self.role.startswith("sole") else (1, 2, 3))
            wal.append(*record)
            self.state = self.state.after(record)
            self.terms_before |= {entry: self.state.term_at(entry.index - 1) for entry in record.entries}
        wal.close()
        self.host.put("log.synced", self.host.files()["log.synced"])  # so that every copy has it

    def restore(self):
        self.host.use(self.intact_disk.crash(self.host.random))

    def open(self, **options):
        return self.host.open_directory(self.identity, self.limits, self.voters, **options)

    def open_log(self):
        return Wal.open(self.host.view, DIRECTORY, self.identity, check_tail=True)[0]

    def put_snapshot(self, base, damage=None, place=0):
        content = encode([formats.SNAPSHOT_FILE, "town", 0, base], payload_at(base.index), 100)
        if base.index and damage != "removal":
            self.host.put(f"snapshots/{name_of(base)}", damaged_file(damage, content, place) if damage else content)

    def durable_state(self, opened):
        state = LogState(opened.hard_state, opened.base or Base(), tuple(opened.entries))
        assert state_of(read_segments(self.host.disk.files(DIRECTORY, durable=True))) == state
        return state

    def check_damage_at(self, segment, offset):
        with self.host.refusing(errors.LogDamaged) as raised:
            self.open_log()
        error = raised.value
        assert (error.file, error.offset) == (DIRECTORY / segment.name, offset)
        for named in (error.problem, error.file, offset, "--set-aside"):
            assert str(named) in str(error)
        assert str(error) != str(errors.LogDamaged(error.file, offset, error.problem)), "it says what is intact"
        self.host.check_released()

    def check_repair(self, log_damage, snapshot_damage=(), snapshot_lag=99, database_lag=0):
        """Damage a copy and start on it. Frames and lags count from the end. Return the open directory, if any."""
        host = self.host
        last_index = self.state.last.index
        self.restore()
        self.put_snapshot(base_at(self.state, last_index - snapshot_lag), *snapshot_damage)
        for kind, number, place in log_damage:
            segment, frame = self.frames[-1 - number % len(self.frames)]
            content = host.files().get(segment.name, b"")
            if content[frame.offset :] == segment.content[frame.offset :] and "header" not in kind:
                segment = segment._replace(content=content)  # keeps the damage to an earlier frame
            host.put(segment.name, damaged_segment(kind, segment, frame, place))
        damaged = {name: content for name, content in host.files().items() if name.endswith(".segment")}

        applied = Base() if database_lag is None else base_at(self.state, last_index - database_lag)
        opened = self.start(applied)
        if opened is None:
            assert self.began_alone
            assert damaged.items() <= host.files().items()
            return None

        self.check_log(opened, applied, is_damaged=bool(log_damage))
        if opened.newest is not None:
            assert opened.machine.getvalue() == payload_at(opened.newest.base.index)
        if log_damage:
            folders = log_replacement.damaged_log_folders(host.disk, DIRECTORY)
            copies = [host.disk.files(folder, durable=True) for folder in folders]
            marks = {"keep": b""} if opened.integrity.stored.unrepaired else {}
            assert damaged | marks in copies
        return opened

    def start(self, applied):
        database = StoredState(Position.of(applied), lambda: [payload_at(applied.index)], DIRECTORY / "database")
        databases = [database] if applied.index else []
        start = partial(self.open, stored_index=lambda _: applied.index, find_databases=lambda _: databases)
        while True:
            attempt = self.host.attempt(start, *DAMAGE_ERRORS)
            if attempt.error is not None:
                self.host.check_released()
            if not attempt.was_interrupted:
                return attempt.value
            self.host.restart()

    def check_log(self, opened, applied, is_damaged):
        opened.wal.check_invariants()
        new = self.durable_state(opened)
        for entry in new.entries:
            assert self.terms_before[entry] == new.term_at(entry.index - 1)

        integrity = opened.integrity.stored
        if integrity.fenced or integrity.unrepaired:
            assert is_damaged
            assert integrity.fenced or self.role == "sole voter"
            assert self.host.disk.is_durable(DIRECTORY / "log.integrity")
        else:
            assert Position.of(new.last) == Position.of(self.state.last)
            assert self.began_alone or new.hard_state == self.state.hard_state
        assert integrity.fenced or new.last.index >= applied.index


lags = st.sampled_from((99, 0, 1, 3, 8))
damages = st.fixed_dictionaries(
    {
        "log_damage": st.lists(st.tuples(st.sampled_from(LOG_DAMAGE), st.integers(0, 20), places), max_size=2),
        "snapshot_damage": st.just(()) | st.tuples(st.sampled_from((*FILE_DAMAGE, "removal")), places),
        "snapshot_lag": lags,
        "database_lag": st.none() | lags,
    }
)


@settings(max_examples=examples(50))
@given(
    role=st.sampled_from(ROLES),
    steps=st.lists(changes, min_size=3, max_size=20),
    segment_bytes=st.sampled_from((500, 1000, 3000)),
    copies=st.lists(damages, min_size=1, max_size=6),
    faults=fault_lists,
)
def test_node_hides_no_loss_after_any_damage_to_any_history(role, steps, segment_bytes, copies, faults):
    history = History(role, steps, segment_bytes)
    history.host.faults = list(faults)
    for damage in copies:
        history.check_repair(**damage)


@pytest.mark.parametrize("role", ["member", "sole voter"])
def test_node_hides_no_loss_after_each_kind_of_damage_to_each_frame(role):
    history = History(role)
    for place, (kind, number) in enumerate(product(LOG_DAMAGE, range(len(history.frames)))):
        history.check_repair([(kind, number, place)], database_lag=(0, 1, None)[place % 3])


@pytest.mark.parametrize(("role", "segment_bytes"), [("member", 500), ("joiner", 3000), ("sole voter", 1000)])
def test_node_hides_no_loss_after_losing_any_two_frames_of_a_rewritten_log(role, segment_bytes):
    history = History(role, REWRITTEN, segment_bytes)
    for numbers in combinations_with_replacement(range(len(history.frames)), 2):
        lag = (99, 1)[sum(numbers) % 2]
        history.check_repair([("zeros", number, 5) for number in numbers[::-1]], snapshot_lag=lag, database_lag=None)


@pytest.mark.parametrize("role", ROLES)
@pytest.mark.parametrize("damage", [("removal",), ("flip", 0), ("extra byte",)])
def test_lost_snapshot_costs_neither_the_log_nor_the_vote(role, damage):
    history = History(role, (*THREE_SEGMENTS, Change("compact", depth=1)))
    history.put_snapshot(Base(1, 1))  # which the log does not continue
    history.intact_disk = history.host.disk

    opened = history.check_repair([], damage)
    if role.startswith("sole"):
        assert opened is None
    else:
        assert opened.lacks_snapshot
        assert history.durable_state(opened) == history.state
    history.check_repair([("flip", 1, 30)], damage)


@pytest.mark.parametrize("role", ["member", "sole voter"])
def test_log_that_ends_before_the_database_fences_a_member_and_stops_a_sole_voter(role):
    history = History(role)
    opened = history.start(Base(history.state.last.index + 1, history.state.last.term))
    assert opened.integrity.stored.fenced if role == "member" else opened is None


@pytest.mark.parametrize(
    ("role", "kind"),
    [
        ("member", ERROR),
        ("member", REORDERING),
        ("member", POWER_LOSS),
        ("member", NO_SPACE),
        ("sole voter", NO_SPACE),
        ("sole voter", KILL),
    ],
)
def test_repair_ends_with_the_same_log_after_a_fault_at_any_call(role, kind, monkeypatch):
    monkeypatch.setattr(log_replacement, "FRAME_BYTES", 0)
    history = History(role, THREE_SEGMENTS[:4])
    history.limits = Limits(segment_bytes=100)  # so that the new log has several
    repair = partial(history.check_repair, [("flip", 0, 30)])
    expected = history.durable_state(repair())
    assert len(read_segments(history.host.files())) > 2 or not expected.entries
    for history.host.faults in at_every_call(kind):
        assert history.durable_state(repair()) == expected
        assert not any(name.startswith(log_replacement.STAGED_PREFIX) for name in history.host.files())


@pytest.mark.parametrize("marker", [None, b"", b"\xff" * 12])
@pytest.mark.parametrize(("last", "kind"), [("short", "flip"), ("short", "garbage"), ("like a hole", "flip")])
def test_damage_to_the_last_frame_is_found_without_a_sync_marker(marker, last, kind):
    history = History(steps=[Change(entries=(last,))])
    history.host.put("log.synced", marker)
    segment, frame = history.frames[-1]
    for place in range(0, 40, 5):
        history.host.put(segment.name, damaged_segment(kind, segment, frame, place))
        history.check_damage_at(segment, frame.offset)


def test_lost_frame_or_segment_is_reported_where_the_log_breaks():
    history = History()
    for segment, frame in history.frames:
        history.host.put(segment.name, damaged_segment("zeros", segment, frame, 5))
        history.check_damage_at(segment, frame.offset)
        history.restore()

    history.host.put(history.segments[1].name, None)
    history.check_damage_at(history.segments[2], 0)


@pytest.mark.parametrize(
    "forgery",
    [
        {"field": "kind"},
        {"field": "sequence"},
        {"field": "previous_crc"},
        {"body": b"\xc1"},
        {"body": msgspec.msgpack.encode((HardState(), []))},
        {"body": msgspec.msgpack.encode((None, [Entry(99, 99, b"")]))},
        {"body": msgspec.msgpack.encode((None, [], Base(99, 99), False))},
    ],
)
def test_intact_frame_that_does_not_continue_the_log_is_damage(forgery):
    history = History()
    segment, frame = history.frames[-1]
    history.host.put("log.synced", None)
    history.host.put(segment.name, with_frame(segment, frame, **forgery))
    history.check_damage_at(segment, frame.offset)


@pytest.mark.parametrize("position", [0, -1])
@pytest.mark.parametrize("field", ["first_sequence", "previous_crc", "last_index", "last_term"])
def test_intact_header_that_does_not_continue_the_log_is_damage(position, field):
    history = History()
    segment = history.segments[position]
    header = segment.header._replace(**{field: getattr(segment.header, field) ^ 1})
    history.host.put(segment.name, with_header(segment, header))
    history.check_damage_at(segment, 0)


@pytest.mark.parametrize(
    ("node_id", "newer_by", "error"),
    [(2, 0, errors.WrongIdentity), (1, 1, errors.FormatTooNew), (1, -1, errors.FormatTooOld)],
)
def test_foreign_segment_is_neither_read_nor_repaired(node_id, newer_by, error):
    history = History()
    host = history.host
    segment = history.segments[-1]
    header = segment.header._replace(node_id=node_id)
    host.put(segment.name, with_header(segment, header, formats.LOG_SEGMENT + newer_by))
    with host.refusing(error) as reading:
        history.open_log()

    host.put(history.segments[0].name, b"")
    with host.refusing(error) as repairing:
        history.open()
    assert str(repairing.value) == str(reading.value)
    if error is errors.WrongIdentity:
        assert str(reading.value) == str(
            error(DIRECTORY / segment.name, str(Identity("town", 2)), str(history.identity))
        )


def test_entry_that_is_damaged_while_the_log_is_open_is_reported_at_its_frame():
    history = History(steps=[Change()] * 6, segment_bytes=8000)
    wal = history.open_log()
    for segment, frame in history.frames[1:]:
        history.host.put(segment.name, damaged_segment("flip", segment, frame, 30))
        (entry,) = frame.record.entries
        with history.host.refusing(errors.LogDamaged) as raised:
            wal.read(entry.index, entry.index)
        assert (raised.value.file.name, raised.value.offset) == (segment.name, frame.offset)


@pytest.mark.parametrize("newer_by", [0, 1])
def test_snapshot_received_before_a_crash_replaces_a_log_that_lacks_its_entry(newer_by):
    history = History()
    state = history.state
    term = state.hard_state.term + newer_by
    for index in range(1, state.last.index + 3):
        base = replace(base_at(state, index), index=index, term=term)
        history.restore()
        history.put_snapshot(base)
        replaced = LogState(HardState(term) if newer_by else state.hard_state, base)
        assert history.durable_state(history.open()) == (state if state.term_at(index) == term else replaced)
