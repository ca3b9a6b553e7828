"""Takes a data directory from its formatting to its quarantine, with crashes and failing calls in every step.

Each change of a small file is atomic, and durable once it returns. One damaged copy loses nothing. A directory that is
another's, too new or incomplete is refused by name and left alone, and is never formatted again as the same member.
"""

from __future__ import annotations

import errno
import json
from collections.abc import Callable
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from msgspec.structs import replace

from harness.simulation.failing_disk import FailedCall
from harness.simulation.workloads.storage.promises import require, require_equal
from harness.simulation.workloads.storage.rig import DIRECTORY, KILL, POWER_LOSS, Rig, snapshot_as_machine, substituted
from harness.simulation.workloads.storage.snapshot_files import spoiled
from impl.node.data_directory import OpenDirectory, open_directory
from impl.raft.configuration import initial_configuration
from impl.raft.messages import Base, Entry, HardState
from impl.runtime import formats
from impl.runtime.checksum import crc32c
from impl.runtime.limits import Limits
from impl.storage import errors, identity
from impl.storage.identity import Identity, note_accounts, read_identity_file
from impl.storage.initialization import check_formatted, format_directory
from impl.storage.integrity_file import Integrity, Mark
from impl.storage.peer_pins import MAX_PINS_PER_NODE, PeerVersion, Pin
from impl.storage.quarantine import set_aside
from impl.storage.wal import Wal

STEPS = 12
LIMITS = Limits(segment_bytes=512)
FORMATS = {
    "identity": (formats.OLDEST_IDENTITY, formats.IDENTITY),
    "pins": (formats.PINS, formats.PINS),
    "log.integrity": (formats.INTEGRITY, formats.INTEGRITY),
}
INVALID_FIELDS: tuple[dict[str, object], ...] = (
    {"cluster": ""},
    {"cluster": "é" * 128},
    {"node_id": 0},
    {"node_id": "1"},
    {"group": -1},
    {"incarnation": 0},
    {"incarnation": 2**63},
    {"directory_id": ""},
)


def run_round(rig: Rig) -> None:
    secrets = SimpleNamespace(
        token_hex=lambda size: rig.random.randbytes(size).hex(),
        randbelow=lambda bound: rig.deal("incarnation", (0, bound - 1, rig.random.randrange(bound))),
    )
    with substituted(identity, secrets=secrets):
        _DirectoryRound(rig).run()


def _edited(content: bytes, **fields: object) -> bytes:
    """Return a small file with other fields and a correct checksum."""
    line = json.dumps(json.loads(content.splitlines()[0]) | fields).encode()
    return b"%s\ncrc32c %08x\n" % (line, crc32c(line))


def _is_system_directory(failed: FailedCall) -> bool:
    is_forbidden = failed.error.errno in (errno.EACCES, errno.EPERM, errno.EROFS, errno.EINVAL)
    return is_forbidden and failed.call == "sync_directory" and failed.path in DIRECTORY.parent.parents


class _DirectoryRound:
    _opened: OpenDirectory[Any]

    def __init__(self, rig: Rig) -> None:
        self._rig = rig
        self._random = rig.random
        cluster = rig.deal("cluster", ("c", "town", "c" * 255))
        self._owner = Identity(cluster, rig.random.randint(1, 3), incarnation=rig.random.choice((1, 5)))
        self._base = Base(configuration=initial_configuration([1, 2, 3]))
        self._expected: dict[str, Any] = {}
        self._attempted: dict[str, Any] = {}
        self._quarantines = 0

    def run(self) -> None:
        steps = {
            self._add_pins: 5,
            self._change_other: 6,
            self._damage_one_copy: 3,
            self._make_unusable: 3,
            self._lose_files: 1,
            self._downgrade: 1,
        }
        self._format()
        for _ in range(STEPS):
            self._rig.pick(steps)()
        for _ in range(self._random.choice((1, 1, 2))):
            self._quarantine()

    # --- opening -----------------------------------------------------------------------------------------------------

    def _open_as(self, owner: Identity | None = None) -> OpenDirectory[Any]:
        config = self._rig.config(owner or self._owner)
        return open_directory(self._rig.view, config, snapshot_as_machine, limits=LIMITS)

    def _content(self) -> dict[str, Any]:
        opened = self._opened
        stored = read_identity_file(self._rig.disk, DIRECTORY)
        assert stored is not None
        require_equal("the stored directory id", stored.directory_id, opened.directory_id)
        return {
            "identity": opened.identity,
            "directory id": opened.directory_id,
            "has_accounts": stored.has_accounts,
            "base": opened.base,
            "pins": opened.pins.all,
            "versions": opened.pins.versions,
            "addresses": opened.pins.addresses,
            "is_superseded": opened.pins.is_superseded,
            "integrity": opened.integrity.stored,
        }

    def _reopen(self, crash: str = "") -> None:
        rig = self._rig
        while True:
            rig.restart(crash)
            before = rig.files()
            # Until one start has succeeded, a power loss can undo a formatting that missed its last sync.
            is_formatted = rig.disk.files(DIRECTORY, durable=True).keys() & {"identity", "identity.copy"}
            attempt = rig.attempt("open", self._open_as, has_faults=bool(is_formatted))
            if attempt.value is not None:
                break
            if not attempt.has_crashed:
                rig.require_released()
        self._opened = attempt.value

        content = self._content()
        for name, value in self._expected.items():
            if content[name] != self._attempted.get(name, value):
                require_equal(name, content[name], value)
        require_equal("the length of the directory id", len(self._opened.directory_id), 32)
        if not attempt.failed_calls:
            files = rig.files()
            for name in ("identity", "pins"):
                require_equal(f"the copy of {name}", files.get(f"{name}.copy"), files.get(name))
            if "directory id" in self._expected:
                restored = [name for name in ("identity", "pins") if files.get(name) != before.get(name)]
                require_equal("the number of warnings about restored files", len(rig.logged), len(restored))
        self._expected = content
        self._attempted = {}

    def _expect_empty(self, base: Base, *, has_accounts: bool) -> None:
        self._expected = {
            "identity": self._owner,
            "has_accounts": has_accounts,
            "base": base,
            "pins": (),
            "versions": (),
            "addresses": {},
            "is_superseded": False,
            "integrity": Integrity(formats.INTEGRITY),
        }

    # --- formatting --------------------------------------------------------------------------------------------------

    def _format_as(self, owner: Identity, **options: Any) -> None:
        format_directory(self._rig.view, DIRECTORY, owner, self._base, segment_bytes=LIMITS.segment_bytes, **options)

    def _format(self) -> None:
        rig = self._rig
        options = rig.deal("options", ({}, {"has_accounts": True, "directory_id": "d" * 32}))
        while "identity" not in rig.files():
            rig.require_refusal("open before formatting", self._open_as, errors.NotFormatted)
            open_log = partial(Wal.open, rig.view, DIRECTORY, self._owner)
            rig.require_refusal("open the log before formatting", open_log, errors.NotFormatted)

            format_it = partial(self._format_as, self._owner, **options)
            attempt = rig.attempt("format", format_it, may_ignore=_is_system_directory)
            for failed in filter(_is_system_directory, attempt.failed_calls):
                require(getattr(attempt.error, "error", None) is not failed.error, f"it gives up after {failed}")
                for directory in DIRECTORY.parent.parents:  # such a directory has existed for long
                    rig.disk.sync_directory(directory)
            if not attempt.has_crashed:
                rig.require_released()
            if attempt.succeeded:
                self._require_durable(DIRECTORY)
                require("identity" in rig.files(), "a formatted directory has no identity")
            else:
                rig.restart()

        self._expect_empty(self._base, has_accounts=bool(options))
        if options:
            self._expected["directory id"] = "d" * 32
        self._reopen_formatted()
        rig.require_refusal("format while open", partial(self._format_as, self._owner), errors.DirectoryInUse)
        self._opened.close()
        rig.require_released()
        require(self._opened.machine.closed, "the state machine stays open")
        rig.require_refusal("format again", partial(self._format_as, self._owner), errors.AlreadyFormatted)
        stranger = rig.deal("stranger", (replace(self._owner, node_id=9), replace(self._owner, cluster="other")))
        rig.require_refusal("open as another node", partial(self._open_as, stranger), errors.WrongIdentity)
        open_log = partial(Wal.open, rig.view, DIRECTORY, stranger, format_new=True)
        error = rig.require_refusal("open the log as another node", open_log, errors.WrongIdentity)
        require(str(DIRECTORY / "identity") in str(error), f"the identity file is not checked: {error}")
        self._reopen()

    def _reopen_formatted(self) -> None:
        """Open a new directory, whose formatting may have been killed just before its last sync, and use its log."""
        self._reopen(KILL)
        self._require_durable(DIRECTORY)
        opened = self._opened
        require(not opened.entries and not opened.hard_state.term, "a new log is not empty")
        require_equal("the size of a new log", opened.wal.statistics().allocated_bytes, LIMITS.segment_bytes)
        for index in range(1, self._random.choice((2, 4))):
            opened.wal.append(HardState(1, 1), [Entry(index, 1, b"w" * 200)])
        opened.wal.sync()

    def _require_durable(self, directory: Path) -> None:
        current = self._rig.disk.files(directory)
        durable = self._rig.disk.files(directory, durable=True)
        for name in sorted({*current, *durable} - {"log.synced", "lock"}):
            require(name.endswith(".draft") or current.get(name) == durable.get(name), f"{name} is not durable")

    # --- small files -------------------------------------------------------------------------------------------------

    def _change(self, name: str, value: object, operation: Callable[[], None], file: str = "") -> None:
        rig = self._rig
        attempt = rig.attempt(f"change {name}", operation, waits_for_space=True)
        if attempt.must_restart:
            self._attempted = {name: value}
            self._reopen()
            return
        if attempt.succeeded:
            self._expected[name] = value
            self._require_durable(DIRECTORY)
            files = rig.files()
            if file and (f"{file}.copy" in files or not attempt.failed_calls):
                require_equal(f"the copy of {file}", files.get(f"{file}.copy"), files[file])
        for key, actual in self._content().items():
            require_equal(key, actual, self._expected[key])

    def _add_pins(self) -> None:
        def draw_pin() -> Pin:
            return Pin(
                self._random.choice((4, 4, 4, 4, 5)), self._random.randrange(30), f"{self._random.getrandbits(16):x}"
            )

        own = draw_pin()
        reported = [draw_pin() for _ in range(self._random.choice((2, 20, 20)))]
        pins = self._opened.pins

        # The first directory of an incarnation counts. Only a node's own word displaces its oldest pin.
        known = {pin[:2]: pin for pin in self._expected["pins"]}
        for pin in (own, *reported):
            pinned = known[pin[:2]].directory_id if pin[:2] in known else ""
            require_equal("a pinned directory", pins.directory_of(pin.node_id, pin.incarnation), pinned)
        known.setdefault(own[:2], own)
        for pin in reported:
            if sum(node_id == pin.node_id for node_id, _ in known) < MAX_PINS_PER_NODE:
                known.setdefault(pin[:2], pin)
        for key in [key for key in known if key[0] == own.node_id][:-MAX_PINS_PER_NODE]:
            del known[key]
        self._change("pins", tuple(known.values()), partial(pins.add, pins.new_pins(own, reported)), "pins")

    def _change_other(self) -> None:
        rig = self._rig
        pins = self._opened.pins
        number = self._random.randrange(1, 100)
        name = rig.deal("change", ("versions", "addresses", "is_superseded", "has_accounts", "integrity", "integrity"))
        match name:
            case "versions":
                versions = (PeerVersion(4, 1, number, 6, 5, False),)
                self._change(name, versions, partial(pins.set_versions, versions), "pins")
            case "addresses":
                addresses = self._expected[name] | {number % 3: f"peer:{number}"}
                self._change(name, addresses, partial(pins.set_address, number % 3, f"peer:{number}"), "pins")
            case "is_superseded":
                self._change(name, True, pins.mark_superseded)
            case "has_accounts":
                self._change(name, True, partial(note_accounts, rig.view, DIRECTORY), "identity")
            case _:
                integrity = Integrity(formats.INTEGRITY, runs=number, marks={4: Mark(1, "run", 2, 3, number)})
                self._change(name, integrity, partial(self._opened.integrity.save, integrity))

    def _damage_one_copy(self) -> None:
        rig = self._rig
        files = rig.files()
        name = self._random.choice([name for name in FORMATS if name in files] or ["none"])
        if name == "log.integrity":
            rig.disk.put(DIRECTORY / name, files[name][:-2])
            del self._expected["integrity"]
            self._reopen()
            require(self._opened.integrity.was_damaged, "a damaged integrity file passes for intact")
            require(not self._opened.integrity.stored.fenced, "a node whose log was never damaged is fenced")
            self._expected["integrity"] = Integrity(formats.INTEGRITY)
            self._opened.integrity.save(self._expected["integrity"])
        elif name in files and files[name] == files.get(f"{name}.copy"):
            victim = name + self._random.choice(("", "", ".copy"))
            rig.note(f"{victim} is damaged or lost")
            rig.disk.put(DIRECTORY / victim, self._random.choice((None, spoiled(files[name], self._random))))
            self._reopen()
            while rig.files().get(name) != files[name]:  # a full disk has put the repair off
                self._reopen()

    def _downgrade(self) -> None:
        """Make the identity that of the oldest format, which has no directory id and no copy."""
        content = _edited(self._rig.files()["identity"], format=2, directory_id="", has_accounts=False)
        self._rig.note("the identity has the oldest format")
        self._rig.disk.put(DIRECTORY / "identity", content)
        self._rig.disk.put(DIRECTORY / "identity.copy", None)
        self._expected["has_accounts"] = False
        del self._expected["directory id"]
        self._reopen()

    def _refuse_with(self, step: str, changed: dict[str, bytes | None], check: Callable[[], object]) -> None:
        """Run ``check`` on a copy of the disk whose files differ."""
        rig = self._rig
        rig.restart(KILL)
        self._open_as().close()  # finishes any repair, which would count as a change
        original = rig.disk
        rig.use(original.crash(self._random))
        for name, content in (original.files(DIRECTORY) | changed).items():
            rig.disk.put(DIRECTORY / name, content)
        rig.note(step)
        check()
        rig.require_released()
        rig.use(original)
        self._opened = self._open_as()

    def _make_unusable(self) -> None:
        rig = self._rig
        files = rig.files()
        name = self._random.choice([name for name in FORMATS if name in files])
        oldest, newest = FORMATS[name]
        choices: list[tuple[bytes, type[Exception]]] = [
            (_edited(files[name], format=newest + 1), errors.FormatTooNew),
            (_edited(files[name], format=oldest - 1), errors.FormatTooOld),
        ]
        if name != "log.integrity":
            choices.append((spoiled(files[name], self._random), errors.LogDamaged))
            choices.append((files[name][:-3] + b"?\n", errors.LogDamaged))
        if name == "identity":
            choices += [(_edited(files[name], **fields), errors.LogDamaged) for fields in INVALID_FIELDS]
        content, kind = rig.deal(f"unusable {name}", choices)

        def check() -> None:
            error = rig.require_refusal("open", self._open_as, kind)
            require(str(DIRECTORY / name) in str(error), f"the error does not name {name}: {error}")
            if kind is errors.FormatTooNew:
                named = (error.file, error.found, error.supported)
                require_equal("the file and the formats", named, (DIRECTORY / name, newest + 1, newest))

        copy = self._random.choice((None, content))
        self._refuse_with(f"{name} is unusable", {name: content, f"{name}.copy": copy}, check)

    def _lose_files(self) -> None:
        rig = self._rig
        lost = rig.deal("lost", (("identity",), ("log-",), ("identity", "log-")))
        changed: dict[str, bytes | None] = {
            name: None for name in (*rig.files(), "identity.copy") if name.startswith(lost)
        }
        changed["chat.db"] = b"state"
        kind = errors.OrphanedNodeFiles if len(lost) == 2 else errors.LogDamaged

        def check() -> None:
            rig.require_refusal("format", partial(self._format_as, self._owner), kind)
            if "identity" in lost:
                rig.require_refusal("open", self._open_as, kind)
            if kind is errors.OrphanedNodeFiles:
                rig.require_refusal("set aside", partial(set_aside, rig.view, DIRECTORY), kind)
                self._format_for_restore()

        self._refuse_with(f"the files {'* and '.join(lost)}* are lost", changed, check)

    def _format_for_restore(self) -> None:
        """Format a directory that was emptied by hand, but for its sync marker, to continue from a snapshot."""
        rig = self._rig
        for name in ("chat.db", "pins"):
            rig.disk.put(DIRECTORY / name, None)
        base = replace(self._base, index=rig.deal("restored", (1, 9)), term=1)
        format_directory(rig.view, DIRECTORY, self._owner, base, segment_bytes=64)
        wal, recovered = Wal.open(rig.view, DIRECTORY, self._owner, check_tail=True)
        wal.close()
        require_equal("the base of the new log", recovered.base, base)

    # --- quarantine --------------------------------------------------------------------------------------------------

    def _quarantine(self) -> None:
        rig = self._rig
        rig.restart(POWER_LOSS)
        rig.disk.put(DIRECTORY / "notes.txt", b"not a file of the node")
        rig.disk.put(DIRECTORY / "chat.db", b"state")
        is_identity_intact = rig.chance(0.7)
        if not is_identity_intact:
            self._lose_identity()
        old_files = {name: content for name, content in rig.files().items() if name not in ("lock", "notes.txt")}

        # Without its identity, a directory whose segments have moved could not tell whose it is.
        while True:
            move = partial(set_aside, rig.view, DIRECTORY, segment_bytes=LIMITS.segment_bytes)
            attempt = rig.attempt("set aside", move, has_faults=is_identity_intact, may_ignore=_is_system_directory)
            if not attempt.has_crashed:
                rig.require_released()
            if attempt.value is not None:
                break
            rig.restart()
            if "identity" not in rig.files():
                check = partial(check_formatted, rig.view, DIRECTORY)
                error = rig.require_refusal("check", check, errors.QuarantineInterrupted)
                require("--set-aside" in str(error), f"the error does not say how to finish: {error}")
                bootstrap = partial(self._format_as, replace(self._owner, incarnation=1))
                rig.require_refusal("format as an initial member", bootstrap, errors.QuarantineInterrupted)
            elif rig.files()["identity"] != old_files["identity"]:  # it was done, and is now done once more
                rig.disk.sync_directory(DIRECTORY)
                self._owner = identity.read_identity(rig.disk, DIRECTORY) or self._owner

        moved = attempt.value
        require_equal("the former owner", moved.before, self._owner)
        require_equal("the new owner", replace(moved.after, incarnation=self._owner.incarnation), self._owner)
        require(moved.after.incarnation != 1, "the node returns as an initial member")
        names = rig.disk.list_directory(DIRECTORY)
        newest = max(int(name.removeprefix("damaged-")) for name in names if name.startswith("damaged-"))
        require_equal("the folder", moved.folder, DIRECTORY / f"damaged-{newest}")
        kept: dict[str, bytes] = {}
        for number in range(newest, self._quarantines, -1):
            kept |= rig.disk.files(DIRECTORY / f"damaged-{number}", durable=True)
        require(old_files.items() <= kept.items(), "files are lost instead of being set aside")
        require("notes.txt" in rig.files() and "chat.db" not in rig.files(), "the wrong files are set aside")

        self._quarantines = newest
        self._owner = moved.after
        self._expect_empty(Base(), has_accounts=False)
        self._require_durable(DIRECTORY)
        self._reopen_formatted()

    def _lose_identity(self) -> None:
        """Damage the identity and all segments, check that no owner is guessed, and then restore the last segment."""
        rig = self._rig
        rig.disk.put(DIRECTORY / "identity", rig.deal("identity", (None, b"garbage")))
        rig.disk.put(DIRECTORY / "identity.copy", None)
        segments = {name: content for name, content in rig.files().items() if name.endswith(".segment")}
        for name in segments:
            rig.disk.put(DIRECTORY / name, b"garbage")
        rig.require_refusal("set aside without an owner", partial(set_aside, rig.view, DIRECTORY), errors.LogDamaged)
        rig.disk.put(DIRECTORY / max(segments), segments[max(segments)])
