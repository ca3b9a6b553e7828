"""A log under crashes: a script of appends, the states that it may be found in, and what a crash at any point may do.

After any crash the log must hold one of the states from the last acknowledged step to the last attempted one, whole
steps only, and must then go on; otherwise a check raises ``Violation``.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from itertools import accumulate
from pathlib import Path
from random import Random
from typing import TypeAlias

from telegraft.harness.simulation.checks.stored_log import LogState, Record
from telegraft.harness.simulation.disk import PowerLost, SimulatedDisk
from telegraft.impl.raft.messages import Base, Configuration, Entry, HardState, Member
from telegraft.impl.storage.disk import Disk
from telegraft.impl.storage.errors import DiskFull, LogDamaged, StorageError, StorageFailed
from telegraft.impl.storage.identity import Identity
from telegraft.impl.storage.wal import Recovered, Wal, WalStatistics

IDENTITY = Identity("town", 1)
DIRECTORY = Path("/var/node-1")

#: Small, so that the scripts below fill several segments.
SEGMENT_BYTES = 400

Write: TypeAlias = tuple[HardState | None, Sequence[Entry]] | tuple[HardState | None, Sequence[Entry], Base | None]


def entry(index: int, term: int, size_bytes: int = 0) -> Entry:
    return Entry(index, term, (b"%d.%d " % (index, term) * (size_bytes // 4 + 1))[: size_bytes or 5])


SCRIPT: list[Write] = [
    (HardState(1, 0), []),
    (HardState(1, 1), []),
    (None, [entry(1, 1, 0)]),
    (None, [entry(2, 1), entry(3, 1), entry(4, 1)]),
    (HardState(3, 2), []),
    (HardState(3, 2), [entry(3, 2), entry(4, 3)]),  # replaces a suffix, by a later term
    (None, [entry(5, 3, 200)]),
    (None, [entry(6, 3, 700)]),  # more than a segment
    (None, [entry(7, 3)]),
    (HardState(5, 0), [entry(6, 3)]),  # a much shorter entry in place of two
    (None, [entry(7, 5), entry(8, 5), entry(9, 5)]),
    (HardState(6, 3), [entry(2, 4)]),  # replaces nearly all, by a lower term than was there
    (None, [entry(3, 6, 120)]),
    (None, [entry(4, 6, 120)]),
    (HardState(7, 1), [entry(2, 7)]),  # replaces all but one
    (None, [entry(index, 7, 30) for index in range(3, 12)]),
    (HardState(8, 8), []),
    (None, [entry(12, 8)]),
]


def base(index: int, term: int, *members: int) -> Base:
    return Base(index, term, Configuration(tuple(Member(member) for member in members), members), min(index, 1))


#: What a log goes through that is compacted and has snapshots installed over it. Segments go all the time.
BASE_SCRIPT: list[Write] = [
    (None, [], base(0, 0, 1, 2, 3)),
    (HardState(1, 1), [entry(index, 1, 90) for index in range(1, 4)]),
    (None, [entry(index, 1, 90) for index in range(4, 8)]),
    (HardState(2, 0), [entry(8, 2, 90)]),
    (None, [], base(5, 1, 1, 2, 3)),  # keeps 6 to 8
    (None, [entry(9, 2, 200)]),
    (HardState(3, 2), [entry(9, 3, 40), entry(10, 3, 100)]),
    (None, [entry(11, 3, 300)], base(8, 2, 1, 2)),  # keeps 9 and 10
    (None, [entry(12, 3, 200)]),
    (HardState(4, 4), []),
    (None, [], base(12, 3, 1, 2)),  # keeps nothing, and all of it was held
    (None, [entry(13, 4, 100), entry(14, 4, 100)]),
    (None, [entry(15, 4, 300)]),
    (HardState(5, 0), [], base(14, 5, 2)),  # installed over another history: 15 goes too
    (None, [entry(15, 5, 100)]),
    (None, [entry(16, 5, 300)]),
    (None, [entry(17, 5, 700)]),  # more than a segment
    (None, [entry(16, 6, 40)]),  # replaces, across segments
    (HardState(7, 3), [entry(31, 7, 100)], base(30, 6, 2, 3)),  # installed far ahead
    (None, [entry(32, 7, 300)]),
    (None, [entry(33, 7, 300)]),
    (None, [], base(31, 7, 2, 3)),
]


EMPTY = LogState()


class Violation(AssertionError):
    """The log has forgotten what it had acknowledged, or remembers what never was."""


class Killed(Exception):
    """The process ends here, the power stays on."""


def states_of(script: Iterable[Write], start: LogState = EMPTY) -> list[LogState]:
    """The state before the first step and after each."""
    records = (Record(hard_state, tuple(entries), *base) for hard_state, entries, *base in script)
    return list(accumulate(records, LogState.after, initial=start))


STATES = states_of(SCRIPT)


@dataclass
class Process:
    """A process that takes a log through a script, on what the processes before it have left on the disk."""

    disk: SimulatedDisk
    script: Sequence[Write] = field(repr=False)
    states: Sequence[LogState] = field(default=(), repr=False)
    acknowledged: int = 0  # steps of the script known durable
    attempted: int = 0  # steps of the script that may have happened
    wal: Wal | None = field(default=None, repr=False)

    def __post_init__(self) -> None:
        self.states = self.states or states_of(self.script)

    def open(self) -> Recovered:
        self.wal, recovered = Wal.open(self.disk, DIRECTORY, IDENTITY, segment_bytes=SEGMENT_BYTES, format_new=True)
        return recovered

    def run(self) -> None:
        """The rest of the script, from the last acknowledged step on."""
        assert self.wal is not None
        for step in range(self.acknowledged + 1, len(self.script) + 1):
            self.attempted = step
            self.wal.append(*self.script[step - 1])
            self.wal.sync()
            self.acknowledged = step

    def next(self, disk: SimulatedDisk) -> Process:
        """The next process of the same node."""
        return replace(self, disk=disk, wal=None)

    def reopen(self, story: str) -> LogState:
        """Open after a crash and judge what is there; what was reported counts as acknowledged from then on."""
        try:
            recovered = self.open()
        except LogDamaged as error:
            raise Violation(f"{story}: a crash was taken for damage: {error}") from error
        state = state_of(recovered)
        for step in range(self.acknowledged, self.attempted + 1):
            if self.states[step] == state:
                self.acknowledged = self.attempted = step
                return state
        raise Violation(
            f"{story}: steps {self.acknowledged} to {self.attempted} may be there, but it holds {state}; "
            f"allowed: {self.states[self.acknowledged : self.attempted + 1]}"
        )

    def finish(self, story: str) -> None:
        """Go on to the end of the script, stop cleanly, and look once more."""
        self.run()
        assert self.wal is not None
        self.wal.close()
        try:
            recovered = self.open()
        except StorageError as error:
            raise Violation(f"{story}: went on, stopped cleanly, and then: {error}") from error
        if state_of(recovered) != self.states[-1] or recovered.torn_bytes:
            raise Violation(f"{story}: went on, stopped cleanly, and then held {recovered}")
        self.wal.close()

    def take_a_turn(self, story: str) -> None:
        """Go on with another term, short entries and then long ones instead of the script: what a torn frame has left
        behind is then not simply written over with the same bytes."""
        before = self.states[self.acknowledged]
        first = before.base.index + 1
        turn: list[Write] = [
            (HardState(20, 0), []),
            (None, [entry(first, 20, 0)]),
            (None, [entry(first + 1, 20, 330)]),
            (None, [entry(first + 2, 20, 330)]),
            (None, [], Base(first, 20)),
            (None, [entry(first + 3, 20, 330)]),
        ]
        Process(self.disk, turn, states_of(turn, before), wal=self.wal).finish(story)


def state_of(recovered: Recovered) -> LogState:
    return LogState(recovered.hard_state, recovered.base or Base(), tuple(recovered.entries))


def write(disk: Disk, directory: Path, script: Sequence[Write] = SCRIPT) -> WalStatistics:
    """A log that went through the script, and was closed."""
    wal, _ = Wal.open(disk, directory, IDENTITY, segment_bytes=SEGMENT_BYTES, format_new=True)
    for step in script:
        wal.append(*step)
        wal.sync()
    wal.close()
    return wal.statistics()


# Crashes: each gives the next process, on what one has left that was stopped after its nth operation, for every n


def after_power_losses(script: Sequence[Write], seeds: int) -> Iterator[tuple[str, Process]]:
    """``seeds``: how many of the possible contents of the disk are tried for each n."""
    for n in range(1000):
        process = Process(SimulatedDisk(), script)
        process.disk.power_off_after(n)
        try:
            process.open()
            process.run()
        except PowerLost:
            for seed in range(seeds):
                survivors = process.disk.crash(Random(n * seeds + seed))
                yield f"power lost after operation {n}, seed {seed}", process.next(survivors)
        else:
            return
    raise Violation("the script does not end")


def after_kills(script: Sequence[Write]) -> Iterator[tuple[str, Process]]:
    """The system's cache stays, whether it was on the disk or not."""

    def kill(operation: int, _name: str, _path: Path) -> None:
        if operation == last + 1:
            raise Killed

    for last in range(1000):
        process = Process(SimulatedDisk(), script)
        process.disk.observe = kill
        try:
            process.open()
            process.run()
        except Killed:
            process.disk.observe = None
            process.disk.kill()
            yield f"killed after operation {last}", process.next(process.disk)
        else:
            return
    raise Violation("the script does not end")


def after_failures(script: Sequence[Write], operation: str) -> Iterator[tuple[str, Process]]:
    """Every single ``sync`` or ``write`` fails. The log says so, and takes no more work."""
    for n in range(1, 1000):
        process = Process(SimulatedDisk(seed=n), script)
        (process.disk.fail_nth_sync if operation == "sync" else process.disk.fail_nth_write)(n)
        try:
            process.open()
            process.run()
        except StorageFailed:
            if process.wal is not None:
                _check_stopped(process.wal)
        else:
            if process.disk.failures:
                raise Violation(f"{operation} {n} failed and nobody noticed")
            return
        process.disk.kill()
        yield f"{operation} {n} failed", process.next(process.disk)
    raise Violation("the script does not end")


def _check_stopped(wal: Wal) -> None:
    for attempt in (wal.sync, lambda: wal.append(HardState(99, 1), [])):
        try:
            attempt()
        except StorageFailed:
            continue
        raise Violation("a log that has failed goes on")


def check_recovery(crashed: Iterable[tuple[str, Process]], seeds: int = 1) -> None:
    """Open the log after each crash, and lose the power at every operation of that: what had been acknowledged is
    there. Lose it once more when the log is open: what was reported is there, and the log goes on."""
    for number, (story, process) in enumerate(crashed):
        interrupted: list[SimulatedDisk] = []

        def lose_power(_number: int, _name: str, _path: Path) -> None:
            chance = Random(number * 1000 + len(interrupted))  # noqa: B023 - called before the next one
            interrupted.extend(process.disk.crash(chance) for _ in range(seeds))  # noqa: B023

        before = process.next(process.disk)
        process.disk.observe = lose_power
        process.reopen(story)
        process.disk.observe = None
        for disk in interrupted:
            before.next(disk).reopen(f"{story}, and the power was lost while the log was read back")
        for seed in range(seeds):
            after = process.next(process.disk.crash(Random(seed)))
            after.reopen(f"{story}, the log was read back, and then the power was lost")
            if (number + seed) % 2:
                after.finish(story)
            else:
                after.take_a_turn(story)


def check_full_disk(script: Sequence[Write], *, stride: int, copies_on_write: bool = False) -> None:
    """Let the disk fill up at every size: the log says so and is as before, votes can still be written, and it goes on
    once there is space, in this process and in the next. One that ``copies_on_write`` fills up after the first start,
    which makes the log's reserve."""
    full_with_a_log = 0
    for capacity_bytes in range(0, 20_000, stride):
        process = Process(SimulatedDisk(copies_on_write=copies_on_write), script)
        story = f"full at {capacity_bytes} bytes"
        try:
            if copies_on_write:
                process.open()
                process.disk.capacity_bytes = process.disk.used_bytes + capacity_bytes
            else:
                process.disk.capacity_bytes = capacity_bytes
                process.open()
            process.run()
        except DiskFull as full:
            if str(full.file) not in str(full) or "free some space" not in str(full):
                raise Violation(f"an unclear word about a full disk: {full}") from full
        except StorageFailed as failure:
            raise Violation(f"{story}: the log has failed: {failure}") from failure
        else:
            if not full_with_a_log:
                raise Violation("no disk was full")
            return
        if process.wal is None:
            if capacity_bytes > 4 * SEGMENT_BYTES:
                raise Violation(f"{story}: cannot be formatted")
            continue
        full_with_a_log += 1
        if not copies_on_write:
            process.attempted = process.acknowledged  # nothing of the step that met a full disk may be there
        if process.acknowledged == 0 or script[process.acknowledged - 1][1]:  # else that vote has used up the reserve
            _check_vote(process, story)
        process.disk.kill()
        still_full = process.next(process.disk)
        still_full.reopen(story)
        if capacity_bytes % 2:
            process.disk.kill()
            process.disk.capacity_bytes = None
            still_full = process.next(process.disk)
            still_full.reopen(story)
        else:
            process.disk.capacity_bytes = None
        still_full.finish(story)
    raise Violation("the script does not fit into any disk")


def _check_vote(process: Process, story: str) -> None:
    """On a copy of the full disk: a vote can be written, and outlives a power loss."""
    copy = process.next(process.disk.crash(Random(1)))
    was = copy.reopen(story)
    assert copy.wal is not None
    vote = HardState(was[0].term + 1, 9)
    try:
        copy.wal.append(vote, [])
        copy.wal.sync()
    except DiskFull as full:
        raise Violation(f"{story}: no room for a vote") from full
    recovered = copy.next(copy.disk.crash(Random(2))).open()
    if state_of(recovered) != (vote, *was[1:]):
        raise Violation(f"{story}: a vote was written, and then there was {recovered}")
