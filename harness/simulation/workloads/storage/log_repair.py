"""Damages copies of a data directory, and starts a node on each, with crashes and failing calls during the repair.

Damage is reported where it is. The repaired log is fenced, holds only entries that once followed each other, and holds
all of which that can be proved. The old files are kept. A sole voter starts only with everything that it certainly had,
and reports an end that may be lost.
"""

from __future__ import annotations

from contextlib import nullcontext
from functools import partial
from itertools import pairwise
from types import SimpleNamespace
from typing import Any

import msgspec
from msgspec.structs import replace

from harness.simulation.checks.stored_log import FRAME_HEADER, LogState, read_segments, state_of
from harness.simulation.workloads.storage import log_damage, snapshot_files
from harness.simulation.workloads.storage.log_damage import Remains
from harness.simulation.workloads.storage.promises import require, require_equal, require_within
from harness.simulation.workloads.storage.records import APPEND_ONLY_KINDS, KINDS, base_at, draw_record
from harness.simulation.workloads.storage.rig import DIRECTORY, SECTORS, Rig, snapshot_as_machine, substituted
from impl.node.data_directory import OpenDirectory, open_directory
from impl.node.integrity.log_repair import LogRepair, StoredState
from impl.raft.configuration import initial_configuration
from impl.raft.log import ENTRY_OVERHEAD_BYTES
from impl.raft.messages import Base, Entry, HardState
from impl.runtime import formats, log_events
from impl.runtime.limits import Limits
from impl.storage import errors, log_replacement
from impl.storage.identity import Identity
from impl.storage.initialization import format_directory
from impl.storage.integrity_file import IntegrityFile
from impl.storage.peer_pins import Pin, Pins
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

    def position_before_base(self) -> Base:
        """Return the index and term of the entry before the base. The oldest segment may still continue it."""
        base = self.state.base
        for entry, term_before in self.terms_before.items():
            if (entry.index, entry.term) == (base.index, base.term) and term_before is not None:
                return Base(base.index - 1, term_before)
        return Base(base.index - 1, base.term)  # the base was installed, so this log has never held that entry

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
        self._history = history
        rig = history.rig
        self._rig = rig
        state = history.state

        # The application's stored state, which is unusable at index 0.
        some_index = rig.random.randint(state.base.index, state.last.index)
        self._applied = base_at(state, rig.random.choice((some_index, state.last.index, state.last.index)))
        if rig.chance(0.2):
            self._applied = Base()

        target = rig.deal("target", (*["log"] * 6, "log twice", "log twice", "snapshot", "snapshot", "both", "state"))
        self._is_state_ahead = target == "state"
        needs_two_repairs = self._is_state_ahead and not state.base.index
        self._snapshot = self._store_snapshots(is_damaged=target in ("snapshot", "both") or needs_two_repairs)
        self._for_backup = rig.chance(0.4 if target == "snapshot" else 0.15)
        if self._is_state_ahead:
            self._applied = Base(state.last.index + 1, state.last.term + 1)
        elif target == "snapshot" and state.base.index > 1 and rig.chance(0.3):
            self._applied = history.position_before_base()
            rig.note(f"its state falls back to {self._applied.index}, before the base")

        count = {"log": 1, "both": 1, "log twice": 2}.get(target, 0)
        self._kinds = [self._damage_log() for _ in range(count)]
        self._files = {name: content for name, content in rig.files().items() if name.endswith(".segment")}
        self._remains = Remains(history.segments, self._files)
        self._folder = DIRECTORY / "damaged-log-1"
        if rig.chance(0.2):  # an earlier repair
            rig.disk.make_directory(self._folder)
            rig.disk.sync_directory(DIRECTORY)
            rig.disk.put(self._folder / "segment", b"")
            self._folder = DIRECTORY / "damaged-log-2"

    def _store_snapshots(self, *, is_damaged: bool) -> Base:
        """Store one or two snapshots, and return the newest intact one, or else the base of the empty log."""
        history = self._history
        random = self._rig.random
        state = history.state
        some_index = random.randint(state.base.index, state.last.index)
        indexes = sorted({random.choice((state.base.index, state.base.index, some_index)) for _ in range(2)} - {0})
        intact = history.initial
        for index in indexes:
            base = base_at(state, index)
            content: bytes | None = history.snapshot_file(base)
            if is_damaged and index == indexes[-1]:
                content = random.choice((None, b"garbage", snapshot_files.spoiled(history.snapshot_file(base), random)))
            else:
                intact = base
            self._rig.disk.put(SNAPSHOTS / snapshot_files.name_of(base), content)
        self._rig.note(f"its intact snapshot is at {intact.index} and its state at {self._applied.index}")
        return intact

    def _damage_log(self) -> str:
        rig = self._rig
        frames = [(segment, frame) for segment in self._history.segments for frame in segment.frames]
        segment, frame = rig.random.choice(frames[-2:] if rig.chance(0.25) else frames)
        kind = rig.deal("damage", log_damage.KINDS)
        rig.note(f"{kind} at frame {frame.sequence} of {frames[0][1].sequence} to {frames[-1][1].sequence}")
        rig.disk.put(DIRECTORY / segment.name, log_damage.damaged(kind, segment, frame, rig.random))
        return kind

    def _open_state(self, _: Identity) -> nullcontext[StoredState | None]:
        index = self._applied.index
        source: Any = SimpleNamespace(applied_index=index, write_to=lambda write: write(_payload(index)))
        return nullcontext(StoredState(self._applied.term, source) if index else None)

    def _open(self) -> OpenDirectory[Any]:
        history = self._history
        if self._for_backup:
            damage: errors.StorageError = errors.SnapshotNeeded(DIRECTORY, 0)
            if self._is_state_ahead:
                damage = errors.EntriesLost(DIRECTORY, history.state.last.index, self._applied.index)
            view = self._rig.view
            repair = LogRepair(
                view, history.config, history.identity, self._open_state, history.limits, for_backup=True
            )
            repair.run(damage)
        return history.open(stored_index=lambda _: self._applied.index, open_state=self._open_state)

    def run(self) -> None:
        rig = self._rig
        if self._kinds:
            self._check_report()
        # A crash after the fence leaves an intact log in place, and a backup starts over with a new copy.
        has_faults = not self._is_state_ahead and not self._for_backup and rig.chance(0.6)
        while True:
            step = "repair for a backup" if self._for_backup else "start"
            attempt = rig.attempt(step, self._open, *DAMAGE_ERRORS, has_faults=has_faults)
            if attempt.error is not None:
                rig.require_released()
            if not attempt.was_interrupted:
                break
            rig.restart()

        opened = attempt.value
        if opened is None:
            self._check_refusal(attempt.error)
            return
        if opened.newest is not None:
            stored = rig.disk.read_file(opened.newest.path)
            require_equal("the snapshot", stored, self._history.snapshot_file(opened.newest.base))
            require_equal("the restored state", opened.machine.getvalue(), _payload(opened.newest.base.index))
        if self._keeps_log():
            require_equal("the log", self._history.durable_state(opened), self._history.state)
            require(not opened.integrity.stored.fenced, "a node that has lost nothing is fenced")
            snapshot = opened.newest.base if opened.newest else self._history.initial
            require_equal("the snapshot's base", snapshot, base_at(self._history.state, snapshot.index))
            return
        if not has_faults:
            is_logged = log_events.DAMAGED_LOG_REPLACED in rig.logged
            require_equal("whether the repair is logged", is_logged, not self._for_backup)
        self._check_new_log(opened)
        self._check_fence(opened)
        rig.journal.coverage["storage: log repaired"] += 1

    def _check_report(self) -> None:
        history = self._history
        error = self._rig.require_refusal("open the log", history.open_log, errors.LogDamaged)
        require(isinstance(error.offset, int) and error.problem in str(error), f"the message is unclear: {error}")
        if history.blames_beginning(error):
            return
        if self._kinds == ["cut"]:
            require_equal("the offset of the damage", error.offset, len(self._files[error.file.name]))
        elif self._kinds == ["removal"] and not self._remains.lost_last_frames:
            following = min(name for name in self._files if name > self._remains.losses[0].segment)
            require_equal("the place of the gap", (error.file.name, error.offset), (following, 0))
        elif self._kinds not in (["removal"], ["zeroed end"], ["zeros"]) and len(self._kinds) == 1:
            loss = self._remains.losses[0]
            require_equal("the place of the damage", (error.file.name, error.offset), loss[:2])
            require_equal("the number of intact frames", error.good_frames, loss.frames_before)
            if loss.frames_before:
                sequence = history.segments[0].header.first_sequence + loss.frames_before - 1
                require_equal("the last intact entry", error.good_index, history.last_indexes[sequence])

    # --- what docs/log_repair.md promises ----------------------------------------------------------------------------

    @property
    def _is_sole_voter(self) -> bool:
        return self._remains.configuration_at(2**60, self._snapshot)[1].voters == (1,)

    @property
    def _is_on_its_own(self) -> bool:
        return self._is_sole_voter or self._for_backup

    @property
    def _may_export(self) -> bool:
        return self._for_backup or (self._is_sole_voter and not self._history.has_peers)

    @property
    def _is_cut(self) -> bool:
        """Whether the log may have lost any number of frames at its end."""
        if not self._files or self._remains.lost_last_frames > 1:
            return True
        newest = next(segment for segment in self._history.segments if segment.name == max(self._files))
        return len(self._files[newest.name]) < newest.used_bytes + FRAME_HEADER.size

    @property
    def _is_loss_unbounded(self) -> bool:
        return self._is_cut and not self._for_backup and self._applied.index < max(self._remains.last_index, 1)

    def _keeps_log(self) -> bool:
        state = self._history.state
        if self._kinds or self._is_state_ahead:
            return False
        has_state = self._applied.index > 0 and state.term_at(self._applied.index) == self._applied.term
        return self._snapshot.index >= state.base.index or (self._is_on_its_own and has_state)

    def _check_refusal(self, error: Exception | None) -> None:
        self._rig.journal.coverage["storage: repair refused"] += 1
        refusal = f"is refused with {type(error).__name__}"
        require(self._is_on_its_own and not self._keeps_log(), f"a node that can be repaired {refusal}")
        require(self._files.items() <= self._rig.files().items(), "a refused repair has changed the log")
        if self._is_loss_unbounded or (self._is_state_ahead and not self._for_backup):
            return

        starts = [self._snapshot]
        if self._may_export and self._applied.index > self._snapshot.index:
            starts.append(self._applied)
        for start in starts:
            last_index = start.index + len(self._remains.proven_after(start, is_append_only=self._is_sole_voter))
            is_complete = last_index >= max(self._remains.last_index, self._applied.index)
            require(not is_complete, f"everything from entry {start.index} on is intact, but the node {refusal}")

    def _check_new_log(self, opened: OpenDirectory[Any]) -> None:
        history = self._history
        remains = self._remains
        state = history.durable_state(opened)
        if state.base != self._snapshot:
            require(self._may_export, f"the new log starts at {state.base.index} with a state that it may not export")
            index, configuration = remains.configuration_at(self._applied.index, self._snapshot)
            exported = replace(self._applied, configuration=configuration, configuration_index=index)
            require_equal("the base of the exported state", state.base, exported)

        for entry in state.entries:
            has_followed = history.terms_before[entry] == state.term_at(entry.index - 1)
            require(has_followed, f"entry {entry.index} of the new log has never followed its predecessor")
            require(entry in remains.entries.get(entry.index, ()), f"the replaced entry {entry.index} is back")
        proven = remains.proven_after(state.base, is_append_only=self._is_sole_voter)
        require(len(state.entries) >= len(proven), f"{len(proven)} entries are intact, but the new log has {state}")
        hard_state = remains.hard_state if remains.hard_state.term >= state.last.term else HardState(state.last.term)
        require_equal("the term and vote", state.hard_state, hard_state)
        if self._is_on_its_own:
            certain_index = max(remains.last_index, self._applied.index)
            require(state.last.index >= certain_index, f"it goes on alone without entry {certain_index}")
            require(not self._is_loss_unbounded, "it goes on alone although any number of writes may be lost")
            require(self._for_backup or not self._is_state_ahead, "it trusts a state that is ahead of an intact log")

        require(self._rig.disk.files(self._folder, durable=True) == self._files, "the old segments are not kept")
        (segment,) = read_segments(self._rig.files())
        room_bytes = len(segment.content) - segment.used_bytes + segment.header_end
        require_equal("the room in the new segment", room_bytes, history.limits.segment_bytes)
        groups = [frame.record.entries for frame in segment.frames[1:]]
        sizes = [sum(len(entry.payload) + ENTRY_OVERHEAD_BYTES for entry in group) for group in groups]
        for group, size_bytes in zip(groups, sizes, strict=True):
            if len(group) != 1:
                require_within("the size of a frame's entries", size_bytes, 1, FRAME_BYTES)
        require(all(sum(pair) > FRAME_BYTES for pair in pairwise(sizes)), "the new log has needlessly small frames")

    def _check_fence(self, opened: OpenDirectory[Any]) -> None:
        remains = self._remains
        stored = opened.integrity.stored
        require(stored.fenced and self._rig.disk.is_durable(DIRECTORY / "log.integrity"), "the node is not fenced")
        if self._kinds and not self._for_backup:
            require(".segment" in stored.fenced, f"the fence does not name the damaged file: {stored.fenced}")
        require_equal("how far the damaged log had reached", stored.damaged_end, remains.last_position)
        shared_index = 0 if self._is_sole_voter else remains.configuration_at(2**60, self._snapshot)[0]
        require_equal("the last configuration with other voters", stored.shared_index, shared_index)

        may_lack_end = self._is_sole_voter and (not remains.shows_end or self._is_cut)
        require_equal("the folder of a lost end", stored.unrepaired, self._folder.name if may_lack_end else "")
        if stored.unrepaired:
            self._rig.disk.put(self._folder, None)
            cleared = IntegrityFile(self._rig.view, DIRECTORY).stored
            require_equal("the integrity without that folder", cleared, replace(stored, unrepaired=""))
