"""A data directory against its model, from its formatting to its quarantine, under crashes and failing calls.

Each change of a small file is atomic, and durable once it returns. One damaged copy loses nothing. A directory that is
foreign, too new or incomplete is refused and left alone.
"""

import errno
import json
import secrets
from functools import partial
from itertools import count

import pytest
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, rule
from msgspec.structs import replace

from telegraft.impl.raft.configuration import initial_configuration
from telegraft.impl.raft.messages import Base, Entry, HardState
from telegraft.impl.runtime import formats
from telegraft.impl.runtime.checksum import crc32c
from telegraft.impl.runtime.limits import Limits
from telegraft.impl.storage import errors
from telegraft.impl.storage.identity import Identity, read_identity, read_identity_file
from telegraft.impl.storage.initialization import check_formatted, format_directory
from telegraft.impl.storage.peer_pins import MAX_PINS_PER_NODE, PeerVersion, Pin
from telegraft.impl.storage.repair.integrity_file import Integrity, Mark
from telegraft.impl.storage.repair.quarantine import set_aside
from telegraft.impl.storage.tests.damaged_files import FILE_DAMAGE, damaged_file, places
from telegraft.impl.storage.tests.faulty_host import (
    DIRECTORY,
    ERROR,
    KILL,
    NO_SPACE,
    POWER_LOSS,
    REORDERING,
    Host,
    at_every_call,
    crashes,
    fault_lists,
    run_machine,
    seeds,
)
from telegraft.impl.storage.wal import Wal

pytestmark = pytest.mark.long

LIMITS = Limits(segment_bytes=512)
OWNER = Identity("town", 1)
BASE = Base(configuration=initial_configuration([1, 2, 3]))
FORMATS = {
    "identity": (formats.OLDEST_IDENTITY, formats.IDENTITY),
    "pins": (formats.PINS, formats.PINS),
    "log.integrity": (formats.INTEGRITY, formats.INTEGRITY),
}
WITH_COPY = ("identity", "pins")

owners = st.sampled_from((OWNER, Identity("c", 2, incarnation=5), Identity("c" * 255, 3)))
pins = st.builds(Pin, st.sampled_from((4, 4, 4, 5)), st.integers(0, 12), st.sampled_from("abc"))
numbers = st.integers(1, 99)


@pytest.fixture(autouse=True)
def incarnations_of_one_length(monkeypatch):
    """The length of a file affects how it tears, and so whether an example can be replayed."""
    drawn = count(10**15)
    monkeypatch.setattr(secrets, "randbelow", lambda _: next(drawn))


def edited(content, **fields):
    """Return a small file with other fields and a correct checksum."""
    line = json.dumps(json.loads(content.splitlines()[0]) | fields).encode()
    return b"%s\ncrc32c %08x\n" % (line, crc32c(line))


def is_system_directory(failed):
    is_forbidden = failed.error.errno in (errno.EACCES, errno.EPERM, errno.EROFS, errno.EINVAL)
    return is_forbidden and failed.call == "sync_directory" and failed.path in DIRECTORY.parent.parents


class DirectoryMachine(RuleBasedStateMachine):
    def __init__(self):
        super().__init__()
        self.host = Host()
        self.quarantines = 0

    # Formatting and opening

    @initialize(owner=owners, is_id_given=st.booleans(), faults=fault_lists, seed=seeds)
    def create(self, owner=OWNER, is_id_given=False, faults=(), seed=0):
        host = self.host
        host.random.seed(seed)
        host.faults += faults
        self.owner = owner
        options = {"directory_id": "d" * 32} if is_id_given else {}
        while "identity" not in host.files():
            with host.refusing(errors.NotFormatted):
                self.open()
            attempt = host.attempt(partial(self.format, owner, **options), may_ignore=is_system_directory)
            for failed in filter(is_system_directory, attempt.failed_calls):
                assert getattr(attempt.error, "error", None) is not failed.error
                for directory in DIRECTORY.parent.parents:  # such a directory has existed for long
                    host.disk.sync_directory(directory)
            host.check_released()
            if attempt.succeeded:
                self.check_durable()
                break
            host.restart()
        self.open_empty(BASE, **options)

    @rule(faults=fault_lists)
    def schedule(self, faults):
        self.host.faults = list(faults)

    def format(self, owner, **options):
        format_directory(self.host.view, DIRECTORY, owner, BASE, segment_bytes=LIMITS.segment_bytes, **options)

    def open(self):
        return self.host.open_directory(self.owner, LIMITS)

    def content(self):
        opened = self.opened
        stored = read_identity_file(self.host.disk, DIRECTORY)
        assert stored.directory_id == opened.directory_id
        assert len(opened.directory_id) == 32
        return {
            "identity": opened.identity,
            "directory_id": opened.directory_id,
            "base": opened.base,
            "pins": opened.pins.all,
            "versions": opened.pins.versions,
            "addresses": opened.pins.addresses,
            "is_superseded": opened.pins.is_superseded,
            "integrity": opened.integrity.stored,
        }

    def open_empty(self, base, **options):
        """Open a new directory, whose formatting may have been killed just before its last sync, and use its log."""
        self.expected = {
            "identity": self.owner,
            "base": base,
            "pins": (),
            "versions": (),
            "addresses": {},
            "is_superseded": False,
            "integrity": Integrity(formats.INTEGRITY),
            **options,
        }
        self.reopen(KILL, has_faults=False)
        self.check_durable()

        wal = self.opened.wal
        assert (self.opened.hard_state, self.opened.entries) == (HardState(), [])
        assert wal.statistics().allocated_bytes == LIMITS.segment_bytes
        for index in (1, 2):
            wal.append(HardState(1, 1), [Entry(index, 1, b"w" * 200)])
        wal.sync()

    @rule(crash=crashes)
    def reopen(self, crash=None, has_faults=True, **attempted):
        host = self.host
        host.restart(crash)
        before = host.files()
        attempt = host.attempt(self.open, has_faults=has_faults)
        if not attempt.succeeded:
            host.check_released()
            self.reopen(**attempted)
            return

        self.opened = attempt.value
        content = self.content()
        for name, value in self.expected.items():
            assert content[name] in (value, attempted.get(name, value)), name
        if not attempt.failed_calls:
            files = host.files()
            for name in WITH_COPY:
                assert files.get(f"{name}.copy") == files.get(name)
            if "directory_id" in self.expected:
                restored = [name for name in WITH_COPY if files.get(name) != before.get(name)]
                assert [line["file"] for line in host.logged] == restored
        self.expected = content

    def check_durable(self):
        current = self.host.files()
        durable = self.host.disk.files(DIRECTORY, durable=True)
        for name in sorted({*current, *durable} - {"log.synced", "lock"}):
            assert name.endswith(".draft") or current.get(name) == durable.get(name), name

    # Small files

    def change(self, name, value, operation, file=None):
        attempt = self.host.attempt(operation, waits_for_space=True)
        if attempt.must_restart:
            self.reopen(**{name: value})
            return

        if attempt.succeeded:
            self.expected[name] = value
            self.check_durable()
            files = self.host.files()
            if file and (f"{file}.copy" in files or not attempt.failed_calls):
                assert files[f"{file}.copy"] == files[file]
        assert self.content() == self.expected

    @rule(own=pins, reported=st.lists(pins, max_size=12))
    def add_pins(self, own, reported=()):
        stored = self.opened.pins
        known = {pin[:2]: pin for pin in self.expected["pins"]}
        for pin in (own, *reported):
            assert stored.directory_of(*pin[:2]) == (known[pin[:2]].directory_id if pin[:2] in known else "")

        # The first directory of an incarnation counts. Only a node's own pin displaces its oldest one.
        known.setdefault(own[:2], own)
        for pin in reported:
            if sum(node_id == pin.node_id for node_id, _ in known) < MAX_PINS_PER_NODE:
                known.setdefault(pin[:2], pin)
        for key in [key for key in known if key[0] == own.node_id][:-MAX_PINS_PER_NODE]:
            del known[key]
        self.change("pins", tuple(known.values()), partial(stored.add, stored.new_pins(own, reported)), "pins")

    @rule(revision=numbers)
    def set_versions(self, revision):
        versions = (PeerVersion(4, 1, revision, 6, 5, False),)
        self.change("versions", versions, partial(self.opened.pins.set_versions, versions), "pins")

    @rule(node_id=st.integers(1, 3), port=numbers)
    def set_address(self, node_id, port):
        addresses = self.expected["addresses"] | {node_id: f"peer:{port}"}
        self.change("addresses", addresses, partial(self.opened.pins.set_address, node_id, f"peer:{port}"), "pins")

    @rule()
    def mark_superseded(self):
        self.change("is_superseded", True, self.opened.pins.mark_superseded)

    @rule(runs=numbers)
    def save_integrity(self, runs):
        integrity = Integrity(formats.INTEGRITY, runs=runs, marks={4: Mark(1, "run", 2, 3, runs)})
        self.change("integrity", integrity, partial(self.opened.integrity.save, integrity))

    @rule(
        name=st.sampled_from(WITH_COPY),
        suffix=st.sampled_from(("", ".copy")),
        kind=st.sampled_from((None, *FILE_DAMAGE)),
        place=places,
    )
    def damage_one_copy(self, name, suffix="", kind=None, place=0):
        content = self.host.files().get(name)
        if content and content == self.host.files().get(f"{name}.copy"):
            self.host.put(name + suffix, kind and damaged_file(kind, content, place))
            self.reopen()
            while self.host.files().get(name) != content:  # a full disk has put the repair off
                self.reopen()

    @rule()
    def downgrade(self):
        """Give the identity the oldest format, which has no directory id and no copy."""
        self.host.put("identity", edited(self.host.files()["identity"], format=2, directory_id=""))
        self.host.put("identity.copy", None)
        del self.expected["directory_id"]
        self.reopen()

    # Quarantine

    @rule()
    def quarantine(self):
        host = self.host
        host.restart(POWER_LOSS)
        host.put("notes.txt", b"not a file of the node")
        host.put("chat.db", b"state")
        old_files = {name: content for name, content in host.files().items() if name not in ("lock", "notes.txt")}

        moved = self.set_aside()
        assert moved.before == self.owner
        assert replace(moved.after, incarnation=self.owner.incarnation) == self.owner
        assert moved.after.incarnation not in (1, self.owner.incarnation)

        folders = [name for name in host.disk.list_directory(DIRECTORY) if name.startswith("damaged-")]
        newest = max(int(name.removeprefix("damaged-")) for name in folders)  # a crash can leave a gap in the numbers
        assert moved.folder == DIRECTORY / f"damaged-{newest}"
        kept = {}
        for number in range(newest, self.quarantines, -1):
            kept |= host.disk.files(DIRECTORY / f"damaged-{number}", durable=True)
        assert old_files.items() <= kept.items()
        assert host.files().keys() & {"notes.txt", "chat.db"} == {"notes.txt"}

        self.quarantines = newest
        self.owner = moved.after
        self.check_durable()
        self.open_empty(Base())

    def set_aside(self):
        host = self.host
        while True:
            move = partial(set_aside, host.view, DIRECTORY, segment_bytes=LIMITS.segment_bytes)
            attempt = host.attempt(move, may_ignore=is_system_directory)
            host.check_released()
            if attempt.succeeded:
                return attempt.value

            host.restart()
            if "identity" not in host.files():
                with pytest.raises(errors.QuarantineInterrupted, match="--set-aside"):
                    check_formatted(host.view, DIRECTORY)
                with host.refusing(errors.QuarantineInterrupted):
                    self.format(replace(self.owner, incarnation=1))
            elif read_identity(host.disk, DIRECTORY) != self.owner:  # it was done, and is now done once more
                host.disk.sync_directory(DIRECTORY)
                self.owner = read_identity(host.disk, DIRECTORY)


@pytest.fixture
def machine():
    """A closed directory with all small files."""
    machine = DirectoryMachine()
    machine.create()
    machine.add_pins(Pin(4, 1, "a"))
    machine.save_integrity(1)
    machine.opened.close()
    assert machine.opened.machine.closed
    yield machine
    machine.host.check_released()


@pytest.mark.hypothesis
def test_directory_matches_its_model_after_any_steps():
    run_machine(DirectoryMachine, in_gate=25, steps=14)


WORK = {
    "format": DirectoryMachine.create,
    "change": partial(DirectoryMachine.set_versions, revision=1),
    "restore a copy": partial(DirectoryMachine.damage_one_copy, name="identity"),
    "quarantine": DirectoryMachine.quarantine,
}


@pytest.mark.parametrize("work", WORK)
@pytest.mark.parametrize("kind", [ERROR, NO_SPACE, KILL, REORDERING])
def test_directory_matches_its_model_with_a_fault_at_any_call(work, kind):
    for faults in at_every_call(kind):
        machine = DirectoryMachine()
        if work != "format":
            machine.create(seed=faults[0].delay)
        machine.host.faults = faults
        WORK[work](machine)


def test_formatting_that_was_killed_survives_a_reordering_when_it_is_repeated():
    for faults in at_every_call(KILL, REORDERING):
        machine = DirectoryMachine()
        machine.host.faults = faults
        machine.create()


def test_only_a_direct_contact_evicts_a_pin_and_other_records_are_kept():
    machine = DirectoryMachine()
    machine.create()
    machine.set_address(1, 1)
    machine.set_versions(1)
    many = [Pin(4, incarnation, name) for incarnation in range(MAX_PINS_PER_NODE + 2) for name in "ab"]
    machine.add_pins(Pin(5, 1, "a"), many)
    machine.add_pins(Pin(4, 99, "a"), many)
    machine.set_address(2, 1)
    machine.set_versions(2)
    machine.mark_superseded()
    machine.downgrade()


def test_directory_is_formatted_once_and_never_while_it_is_open(machine):
    opened = machine.open()
    with machine.host.refusing(errors.DirectoryInUse) as raised:
        machine.format(OWNER)
    assert str(DIRECTORY) in str(raised.value)
    opened.close()

    with machine.host.refusing(errors.AlreadyFormatted) as raised:
        machine.format(Identity("other", 2))
    assert str(OWNER) in str(raised.value)


@pytest.mark.parametrize("fields", [{"node_id": 9}, {"cluster": "other"}, {"group": 3}, {"incarnation": 2}], ids=str)
def test_directory_of_another_node_is_refused_and_both_are_named(machine, fields):
    stranger = replace(OWNER, **fields)
    with machine.host.refusing(errors.WrongIdentity) as raised:
        Wal.open(machine.host.view, DIRECTORY, stranger, format_new=True)
    for named in (DIRECTORY / "identity", OWNER, stranger):
        assert str(named) in str(raised.value)

    if fields.keys() & {"node_id", "cluster"}:  # a node's configuration has no others
        with machine.host.refusing(errors.WrongIdentity) as at_start:
            machine.host.open_directory(stranger, LIMITS)
        assert str(at_start.value) == str(raised.value)


def refusal_of(machine, name, content, kind):
    machine.host.put(name, content)
    for copy in (None, content):
        machine.host.put(f"{name}.copy", copy)
        with machine.host.refusing(kind) as raised:
            machine.open()
        assert str(DIRECTORY / name) in str(raised.value)
    return raised.value


@pytest.mark.parametrize("name", FORMATS)
def test_small_file_of_another_format_is_refused(machine, name):
    oldest, newest = FORMATS[name]
    content = machine.host.files()[name]
    refusal_of(machine, name, edited(content, format=oldest - 1), errors.FormatTooOld)
    error = refusal_of(machine, name, edited(content, format=newest + 1), errors.FormatTooNew)
    assert (error.file, error.found, error.supported) == (DIRECTORY / name, newest + 1, newest)


@pytest.mark.parametrize("name", WITH_COPY)
@pytest.mark.parametrize("kind", FILE_DAMAGE)
def test_small_file_without_an_intact_copy_is_refused(machine, name, kind):
    refusal_of(machine, name, damaged_file(kind, machine.host.files()[name], 20), errors.LogDamaged)


@pytest.mark.parametrize(
    ("field", "value"),
    [
        ("cluster", ""),
        ("cluster", "é" * 128),
        ("node_id", 0),
        ("node_id", "1"),
        ("group", -1),
        ("incarnation", 0),
        ("incarnation", 2**63),
        ("directory_id", ""),
    ],
    ids=lambda value: str(value)[:20],
)
def test_identity_with_an_invalid_field_is_refused(machine, field, value):
    refusal_of(machine, "identity", edited(machine.host.files()["identity"], **{field: value}), errors.LogDamaged)


def test_damaged_integrity_file_is_noticed_but_fences_no_node_with_an_intact_log(machine):
    machine.host.put("log.integrity", machine.host.files()["log.integrity"][:-2])
    opened = machine.open()
    assert (opened.integrity.was_damaged, opened.integrity.stored) == (True, Integrity(formats.INTEGRITY))
    opened.integrity.save(opened.integrity.stored)
    assert not opened.integrity.was_damaged
    opened.close()


def remove(host, *prefixes):
    for name in host.files():
        if name.startswith(prefixes):
            host.put(name, None)


@pytest.mark.parametrize(
    ("lost", "error"),
    [
        (["identity"], errors.LogDamaged),
        (["log-"], errors.LogDamaged),
        (["identity", "log-"], errors.OrphanedNodeFiles),
    ],
)
def test_directory_that_has_lost_files_is_not_taken_for_a_new_one(machine, lost, error):
    host = machine.host
    remove(host, *lost)
    with host.refusing(error):
        machine.format(OWNER)
    with host.refusing(error):
        Wal.open(host.view, DIRECTORY, OWNER, format_new=True)
    if "identity" in lost:
        with host.refusing(error):
            machine.open()
    if error is errors.OrphanedNodeFiles:
        with host.refusing(error):
            set_aside(host.view, DIRECTORY)


@pytest.mark.parametrize("index", [1, 9])
def test_emptied_directory_with_an_old_sync_marker_can_begin_at_a_snapshot(machine, index):
    remove(machine.host, "identity", "log-", "pins")
    base = replace(BASE, index=index, term=1)
    format_directory(machine.host.view, DIRECTORY, OWNER, base, segment_bytes=64)
    wal, recovered = Wal.open(machine.host.view, DIRECTORY, OWNER, check_tail=True)
    wal.close()
    assert recovered.base == base


@pytest.mark.parametrize("identity", [None, b"garbage"])
def test_quarantine_finds_the_owner_in_any_intact_segment_and_guesses_none(machine, identity):
    host = machine.host
    host.put("identity", identity)
    host.put("identity.copy", None)
    segments = {name: content for name, content in host.files().items() if name.endswith(".segment")}
    for name in segments:
        host.put(name, b"garbage")
    with host.refusing(errors.LogDamaged):
        set_aside(host.view, DIRECTORY)

    host.put(max(segments), segments[max(segments)])
    machine.quarantine()
    machine.opened.close()
