"""Damages copies of a data directory, and starts a node on each, with crashes and failing calls during the repair.

Damage is reported where it is. A node that starts with less than it had is fenced or, if it is alone, reports a lost
end. Its new log holds only entries that once followed each other, and the old files are kept. Only a sole voter may
refuse to start, and a lost snapshot costs neither the log nor the vote.
"""

from __future__ import annotations

from functools import partial
from typing import Any

import msgspec
from msgspec.structs import replace

from harness.simulation.checks.stored_log import LogState, read_segments, state_of
from harness.simulation.workloads.storage import log_damage, snapshot_files
from harness.simulation.workloads.storage.promises import require, require_equal
from harness.simulation.workloads.storage.records import APPEND_ONLY_KINDS, KINDS, base_at, draw_record
from harness.simulation.workloads.storage.rig import DIRECTORY, SECTORS, Rig, snapshot_as_machine, substituted
from impl.node.data_directory import OpenDirectory, open_directory
from impl.node.integrity.copies import StoredState
from impl.raft.configuration import initial_configuration
from impl.raft.log import ENTRY_OVERHEAD_BYTES
from impl.raft.messages import Base, Entry, HardState
from impl.runtime import formats
from impl.runtime.limits import Limits
from impl.storage import errors, log_replacement
from impl.storage.identity import Identity
from impl.storage.initialization import format_directory
from impl.storage.peer_pins import Pin, Pins
from impl.storage.spans import Position
from impl.storage.wal import Recovered, Wal

SNAPSHOTS = DIRECTORY / "snapshots"
REPAIRS = 7
FRAME_BYTES = 4 * ENTRY_OVERHEAD_BYTES
DAMAGE_ERRORS = (errors.LogDamaged, errors.SnapshotDamaged, errors.SnapshotNeeded, errors.EntriesLost)


def run_round(rig: Rig) -> None:
    history = _History(rig)
    with substituted(log_replacement, FRAME_BYTES=FRAME_BYTES):
        for _ in range(REPAIRS):
            _Repair(history).run()
    history.damage_last_write()
    history.forge()
    history.damage_while_open()
    history.interrupt_installation()


def _payload(index: int) -> bytes:
    return b"the state at %d" % index


class _History:
    """An intact data directory, and all that its log has ever held."""

    def __init__(self, rig: Rig) -> None:
        self.rig = rig
        role = rig.deal("role", ("member", "member", "joiner", "sole", "sole", "grown"))
        self.identity = Identity("repairs", 1, incarnation=7 if role == "joiner" else 1)
        self.has_peers = role != "sole" or rig.chance(0.2)
        self.may_seem_alone = role in ("sole", "grown")
        self.has_accounts = rig.chance(0.5)
        self.limits = Limits(segment_bytes=rig.random.choice((500, 1000, 3000)))
        initial_voters = (1,) if role in ("sole", "grown") else (1, 2, 3)
        self.config = rig.config(self.identity, peers={voter: f"127.0.0.1:{voter}" for voter in initial_voters})
        self.initial = Base() if role == "joiner" else Base(configuration=initial_configuration(initial_voters))
        self.state = LogState(base=self.initial)
        self.terms_before: dict[Entry, int | None] = {}
        self.last_indexes = [0, 0]  # after each frame, by its sequence number

        kinds = APPEND_ONLY_KINDS if initial_voters == (1,) else (*KINDS, "replace", "replace")
        if rig.chance(0.35):
            kinds = tuple(kind for kind in kinds if kind not in ("compact", "install"))
        self._write(kinds, (1,) if role == "sole" else (1, 2, 3))
        self._disk = rig.disk
        self._marker = rig.files()["log.synced"]
        self.segments = read_segments(rig.files())

    def _write(self, kinds: tuple[str, ...], voters: tuple[int, ...]) -> None:
        rig = self.rig
        format_directory(
            rig.view,
            DIRECTORY,
            self.identity,
            self.initial,
            segment_bytes=self.limits.segment_bytes,
            directory_id="d" * 32,
            has_accounts=self.has_accounts,
        )
        rig.disk.make_directory(SNAPSHOTS)
        if self.has_peers:
            Pins(rig.view, DIRECTORY).add([Pin(2, 1, "peer")])
        wal = self.open().wal
        for _ in range(rig.random.choice((3, 10, 16, 22))):
            record = draw_record(rig.random, self.state, kinds, voters)
            wal.append(*record)
            self.state = self.state.after(record)
            self.last_indexes.append(self.state.last.index)
            self.terms_before |= {entry: self.state.term_at(entry.index - 1) for entry in record.entries}
        wal.close()

    def restore(self) -> None:
        self.rig.begin(self._disk.crash(self.rig.random, SECTORS))
        self.rig.note(f"a log has {self.state}")
        self.rig.disk.put(DIRECTORY / "log.synced", self._marker)

    def snapshot_file(self, base: Base) -> bytes:
        header = [formats.SNAPSHOT_FILE, self.identity.cluster, 0, base]
        return snapshot_files.encode([*header, True] if self.has_accounts else header, _payload(base.index), 100)

    def open(self, **options: Any) -> OpenDirectory[Any]:
        return open_directory(self.rig.view, self.config, snapshot_as_machine, limits=self.limits, **options)

    def open_log(self) -> tuple[Wal, Recovered]:
        return Wal.open(self.rig.view, DIRECTORY, self.identity, check_tail=True)

    def blames_beginning(self, error: errors.LogDamaged) -> bool:
        """Return whether a log seems to lack its beginning, as it may once the compaction at its end is lost."""
        oldest = self.segments[0]
        intact = [frame for segment in self.segments for frame in segment.frames][: error.good_frames]
        bases = (oldest.header.base, *(frame.record.base for frame in intact))
        lacks_base = all(base is None or base.index < oldest.header.last_index for base in bases)
        return lacks_base and oldest.header.last_index > 0 and (error.file.name, error.offset) == (oldest.name, 0)

    def require_damage_at(self, name: str, offset: int) -> errors.LogDamaged:
        error: errors.LogDamaged = self.rig.require_refusal("open the log", self.open_log, errors.LogDamaged)
        if not self.blames_beginning(error):
            require_equal("the place of the damage", (error.file, error.offset), (DIRECTORY / name, offset))
        require(error.problem in str(error) and "Intact before it" in str(error), f"the message is unclear: {error}")
        self.rig.require_released()
        return error

    def damage_last_write(self) -> None:
        """Check that damage that no tear explains is found even without a sync marker."""
        rig = self.rig
        self.restore()
        if rig.chance(0.3):  # a payload whose zeros look like a hole
            wal, _ = Wal.open(rig.view, DIRECTORY, self.identity, segment_bytes=self.limits.segment_bytes)
            wal.append(None, [Entry(self.state.last.index + 1, self.state.last.term + 1, bytes(1100))])
            wal.close()
        rig.disk.put(DIRECTORY / "log.synced", rig.random.choice((None, b"", b"\xff" * 12)))
        segment = read_segments(rig.files())[-1]
        for frame in (*[segment.frames[-1]] * 4, rig.random.choice(segment.frames)):
            kind = rig.random.choice(("flip", "garbage"))
            if frame is not segment.frames[-1]:
                kind = "zeros"
            elif bytes(512) in segment.content[frame.offset : frame.end]:
                kind = "flip"
            rig.note(f"{kind} in frame {frame.sequence}, without a sync marker")
            rig.disk.put(DIRECTORY / segment.name, log_damage.damaged(kind, segment, frame, rig.random))
            self.require_damage_at(segment.name, frame.offset)

    def forge(self) -> None:
        """Check that content with correct checksums is refused if it belongs elsewhere, like a misdirected write."""
        rig = self.rig
        self.restore()
        if len(self.segments) > 2:
            rig.note("the second segment is missing")
            rig.disk.put(DIRECTORY / self.segments[1].name, None)
            self.require_damage_at(self.segments[2].name, 0)
            self.restore()

        segment = self.segments[-1]
        path = DIRECTORY / segment.name
        frame = segment.frames[-1]
        far = self.last_indexes[-2] + 2
        invalid = rig.deal("record", ((None, [Entry(far, 999, b"")]), (None, [], Base(far, 999), False)))
        forgery: dict[str, Any] = rig.deal(
            "frame", ({"field": 3}, {"field": 4}, {"body": msgspec.msgpack.encode(invalid)})
        )
        rig.note("the last frame is replaced with one that does not continue the log")
        rig.disk.put(path, log_damage.with_frame(segment, frame, **forgery))
        self.require_damage_at(segment.name, frame.offset)

        header = segment.header
        if len(self.segments) > 1 or header.first_sequence == 1:
            field = rig.deal("header", ("first_sequence", "previous_crc", "last_index", "last_term"))
            rig.note(f"the last header has another {field}")
            rig.disk.put(path, log_damage.with_header(segment, header._replace(**{field: getattr(header, field) ^ 1})))
            self.require_damage_at(segment.name, 0)

        foreign: tuple[tuple[bytes, type[Exception]], ...] = (
            (log_damage.with_header(segment, header._replace(node_id=2)), errors.WrongIdentity),
            (log_damage.with_header(segment, header, formats.LOG_SEGMENT + 1), errors.FormatTooNew),
            (log_damage.with_header(segment, header, formats.LOG_SEGMENT - 1), errors.FormatTooOld),
        )
        content, kind = rig.deal("foreign", foreign)
        rig.disk.put(path, content)
        rig.require_refusal("open with a foreign segment", self.open_log, kind)
        if len(self.segments) > 1:
            rig.disk.put(DIRECTORY / self.segments[0].name, b"")
        rig.require_refusal("repair with a foreign segment", self.open, kind)

    def damage_while_open(self) -> None:
        rig = self.rig
        if not self.state.entries:
            return
        self.restore()
        wal, _ = self.open_log()
        entry = rig.random.choice(self.state.entries)
        for segment in self.segments:
            for frame in segment.frames:
                if entry in frame.record.entries:
                    rig.disk.put(DIRECTORY / segment.name, log_damage.damaged("flip", segment, frame, rig.random))
                    read = partial(wal.read, entry.index, entry.index)
                    error = rig.require_refusal("read a damaged entry", read, errors.LogDamaged)
                    require_equal("the offset of the damage", error.offset, frame.offset)

    def interrupt_installation(self) -> None:
        """Check that a snapshot that was received just before a crash replaces the log if that lacks its entry."""
        rig = self.rig
        state = self.state
        self.restore()
        index = rig.random.choice((state.last.index, rig.random.randint(state.base.index, state.last.index))) + 1
        term = max(state.hard_state.term + rig.random.randrange(2), 1)
        base = replace(base_at(state, index), index=index, term=term)
        rig.disk.put(SNAPSHOTS / snapshot_files.name_of(base), self.snapshot_file(base))
        if state.term_at(index) != term:
            state = LogState(state.hard_state if term == state.hard_state.term else HardState(term), base)
        rig.note(f"open with a snapshot at {index} of term {term}")
        require_equal("the log", self.durable_state(self.open()), state)

    def durable_state(self, opened: OpenDirectory[Any]) -> LogState:
        state = LogState(opened.hard_state, opened.base or Base(), tuple(opened.entries))
        require_equal("the durable log", state_of(read_segments(self.rig.disk.files(DIRECTORY, durable=True))), state)
        return state


class _Repair:
    """One damaged copy of a history."""

    def __init__(self, history: _History) -> None:
        history.restore()
        rig = history.rig
        state = history.state
        self._history = history
        self._rig = rig

        some_index = rig.random.randint(state.base.index, state.last.index)
        self._applied = rig.random.choice((Base(), base_at(state, some_index), base_at(state, state.last.index)))
        self._target = rig.deal("target", (*["log"] * 6, "log twice", "log twice", "snapshot", "snapshot", "both"))
        rig.note(f"its database is at {self._applied.index}, and the damage hits: {self._target}")

        self._store_snapshot(base_at(state, rig.random.choice((state.base.index, some_index))))
        self._kinds = [self._damage_log() for _ in range({"snapshot": 0, "log twice": 2}.get(self._target, 1))]
        self._files = {name: content for name, content in rig.files().items() if name.endswith(".segment")}

    def _store_snapshot(self, base: Base) -> None:
        random = self._rig.random
        intact = self._history.snapshot_file(base)
        content: bytes | None = intact
        if self._target in ("snapshot", "both"):
            content = random.choice((None, b"garbage", snapshot_files.spoiled(intact, random)))
        if base.index:
            self._rig.disk.put(SNAPSHOTS / snapshot_files.name_of(base), content)

    def _damage_log(self) -> str:
        rig = self._rig
        frames = [(segment, frame) for segment in self._history.segments for frame in segment.frames]
        segment, frame = rig.random.choice(frames[-2:] if rig.chance(0.25) else frames)
        kind = rig.deal("damage", log_damage.KINDS)
        rig.note(f"{kind} at frame {frame.sequence} of {frames[0][1].sequence} to {frames[-1][1].sequence}")
        rig.disk.put(DIRECTORY / segment.name, log_damage.damaged(kind, segment, frame, rig.random))
        return kind

    def _open(self) -> OpenDirectory[Any]:
        index = self._applied.index
        database = StoredState(Position.of(self._applied), lambda: [_payload(index)], DIRECTORY / "database")
        return self._history.open(stored_index=lambda _: index, find_databases=lambda _: [database] if index else [])

    def run(self) -> None:
        rig = self._rig
        has_faults = rig.chance(0.6)
        while True:
            attempt = rig.attempt("start", self._open, *DAMAGE_ERRORS, has_faults=has_faults)
            if attempt.error is not None:
                rig.require_released()
            if not attempt.was_interrupted:
                break
            rig.restart()

        if attempt.value is None:
            require(self._history.may_seem_alone, f"a member is refused with {type(attempt.error).__name__}")
            require(self._files.items() <= rig.files().items(), "a refused repair has changed the log")
            rig.journal.coverage["storage: repair refused"] += 1
        else:
            self._check_log(attempt.value)
            self._check_files(attempt.value)

    def _check_log(self, opened: OpenDirectory[Any]) -> None:
        history = self._history
        old = history.state
        new = history.durable_state(opened)
        for entry in new.entries:
            has_followed = history.terms_before[entry] == new.term_at(entry.index - 1)
            require(has_followed, f"entry {entry.index} of the new log has never followed its predecessor")

        integrity = opened.integrity.stored
        if integrity.fenced or integrity.unrepaired:
            require(self._kinds, "a node with an intact log reports a loss")
            require(integrity.fenced or not history.has_peers, "a node with peers goes on alone")
            require(self._rig.disk.is_durable(DIRECTORY / "log.integrity"), "a crash would hide the loss")
        else:
            require_equal("the end of a log that passes for intact", Position.of(new.last), Position.of(old.last))
            require(history.may_seem_alone or new.hard_state == old.hard_state, "it has lost its vote unnoticed")
        require(integrity.fenced or new.last.index >= self._applied.index, "it goes on without an applied entry")

    def _check_files(self, opened: OpenDirectory[Any]) -> None:
        disk = self._rig.disk
        if opened.newest is not None:
            require_equal("the restored state", opened.machine.getvalue(), _payload(opened.newest.base.index))
        if self._kinds:
            kept = [disk.files(folder, durable=True) for folder in log_replacement.damaged_log_folders(disk, DIRECTORY)]
            require(self._files in kept, "the old segments are not kept")
            self._rig.journal.coverage["storage: log repaired"] += 1
