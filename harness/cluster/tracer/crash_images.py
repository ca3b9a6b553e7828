"""Keeps what a crash would leave at each place in a node's file calls, and later writes it into the node's directory.

The images stay in the tracer's memory, where they share their blocks. A place is taken at its visits 1, 2, 4, 8 and so
on, since nobody knows which visit is the last. Meanwhile no traced call begins, and no sync returns. But other threads
may store into a mapping or finish a write, so the files are read twice. If both agree, the image is *steady*: it is the
state at a moment between the two reads. If a node with mapped files gives none, all its threads are stopped.
"""

from __future__ import annotations

import time
from collections import Counter, defaultdict, deque
from collections.abc import Callable, Hashable
from contextlib import suppress
from functools import cached_property
from typing import NamedTuple

from harness.cluster.tracer import lost_files, places
from harness.cluster.tracer.file_tree import EVENTS_DROPPED, Inotify
from harness.cluster.tracer.live_files import LiveFiles, write_copy
from harness.cluster.tracer.lost_files import Image
from harness.cluster.tracer.messages import CrashState, LostFile, Restore, Take, Takes, TracerSettings, TracerStatus
from harness.cluster.tracer.outside_files import OutsideFiles
from harness.cluster.tracer.power_loss import PowerLoss
from harness.cluster.tracer.ptrace import Call
from harness.cluster.tracer.tree_watcher import TreeWatcher

BETWEEN_READS_S = 0.005
"""Also lets a reply that is on its way reach the history, so that a sync which follows the reply is too late."""

ATTEMPTS = 4
GENTLE_ATTEMPTS = 2
"""These stop no thread, since a stop also holds up replies, and can cut a blocking call short."""

VISITS_KEPT = 3
CALLS_KEPT = 8
MAX_PLACES = 2000

TAKES_PER_SIZE_CHECK = 16

READ_EVENTS = 0x11
"""IN_ACCESS and IN_CLOSE_NOWRITE. The second also shows a file that was mapped, or was empty."""

END_OF_WORKLOAD = ("the end of the workload", "")
REAL_KILL = ("the end of the run", "")


class _Taken(NamedTuple):
    take: Take
    images: dict[CrashState, Image]


class CrashImages:
    """Follows one node from the beginning of the workload. Methods raise ``OSError``."""

    def __init__(
        self,
        settings: TracerSettings,
        status: TracerStatus,
        power: PowerLoss,
        outside: OutsideFiles,
        stop_threads: Callable[[], None],
    ) -> None:
        self._stop_threads = stop_threads
        self._settings = settings
        self._status = status
        self._power = power
        self._outside = outside
        self._files = LiveFiles(settings.directory, power.synced)
        self._is_taking = settings.takes_places
        outside.follow_names()

        self._calls: deque[tuple[str, int]] = deque(maxlen=CALLS_KEPT)  # each with its repetitions
        self._kinds = places.Kinds()
        self._previous = ""
        self._visits: Counter[tuple[str, str]] = Counter()
        self._taken: defaultdict[tuple[str, str], deque[_Taken]] = defaultdict(lambda: deque(maxlen=VISITS_KEPT))
        self._takes = 0
        self._limit = ""

        self._images: list[Image] = []
        self._after_starts: dict[Hashable, int] = {}
        self._reads = Inotify()
        self._watched: dict[int, str] = {}

    # --- during the workload ---

    def before(self, call: Call) -> None:
        if not (text := places.describe(call, self._settings.directory)):
            return
        kind = self._kinds.of(text)
        if self._is_taking:
            self._visit((self._previous, kind), text)

        self._previous = kind
        repetitions = 0
        if self._calls and self._calls[-1][0] == text:
            _, repetitions = self._calls.pop()
        self._calls.append((text, repetitions + 1))

    def end_workload(self) -> None:
        """A node that only stores into mapped files has no other place."""
        if self._is_taking:
            self._visit(END_OF_WORKLOAD, "")
        self._is_taking = False

    def _visit(self, place: tuple[str, str], next_call: str) -> None:
        if place not in self._visits and len(self._visits) >= MAX_PLACES:
            self._limit = f"the node has more than {MAX_PLACES:,} places, perhaps because its files have random names"
        if self._limit:
            return

        self._visits[place] += 1
        if self._visits[place].bit_count() == 1:
            began_s = time.monotonic()
            self._take(place, next_call)
            self._check_memory()
            self._status.taking_s += time.monotonic() - began_s

    def _take(self, place: tuple[str, str], next_call: str) -> None:
        calls = tuple(text if times == 1 else f"{text} ({times:,} times)" for text, times in self._calls)
        last_call = self._calls[-1][0] if self._calls else ""
        recent = tuple(self._kinds.of(text) for text, _ in self._calls)
        for attempt in range(ATTEMPTS):
            if attempt == GENTLE_ATTEMPTS and any(map(self._power.is_mapped, self._power.current_names().files)):
                self._stop_threads()
            with suppress(FileNotFoundError, NotADirectoryError):  # another thread is changing a name
                live = self._live_image()
                states = self._settings.crash_states
                images = {state: live if state == "kill" else self._power.after_loss(state) for state in states}
                time.sleep(BETWEEN_READS_S)
                at_ns = time.monotonic_ns()
                again = self._live_image()
                if again.tree is live.tree and again.contents == live.contents:
                    outside = self._outside.visible_state(live.contents)
                    take = Take(place, recent, at_ns, calls, next_call, {}, outside, last_call)
                    self._taken[place].append(_Taken(take, images))
                    return

    def _live_image(self) -> Image:
        tree, files = self._power.current_names()
        with self._power.emptied.reading():
            return Image(tree, self._files.read(files, self._power.is_mapped))

    def _check_memory(self) -> None:
        """Give up the earlier visits if the images hold too much, and stop taking if that is not enough."""
        self._takes += 1
        limit = 2 * self._settings.max_data_bytes
        if self._takes % TAKES_PER_SIZE_CHECK or self._held_bytes() <= limit:
            return
        for taken in self._taken.values():
            while len(taken) > 1:
                taken.popleft()
        if self._held_bytes() > limit:
            self._limit = f"the images hold more than {limit:,} bytes"

    def _held_bytes(self) -> int:
        images = (image for visits in self._taken.values() for taken in visits for image in taken.images.values())
        contents = {id(content): content for image in images for content in image.contents.values()}
        return sum({id(block): len(block) for one in contents.values() for block in one.blocks.values()}.values())

    # --- afterwards ---

    def finish(self) -> Takes:
        """Take the directory of the killed node, and number the distinct images."""
        self._power.wait_for_writers()
        self._visits[REAL_KILL] = 1
        self._take(REAL_KILL, "")
        if not self._taken[REAL_KILL]:
            raise OSError("its files still change after it was killed")

        for path, file in self._outside.written_by_workload(self._power.current_names().files).items():
            self._watched[self._reads.watch(file.link, READ_EVENTS)] = path
            if self._power.is_mapped(file.id):  # a recovery would read it in the same way, unseen
                self._status.outside_data.add(path)

        numbers: dict[Hashable, int] = {}
        all_taken = sorted((one for visits in self._taken.values() for one in visits), key=lambda one: one.take.at_ns)
        for take, images in all_taken:
            for state, image in images.items():
                take.images[state] = numbers.setdefault(_identity(image), len(numbers))
                if len(numbers) > len(self._images):
                    self._images.append(image)
        return Takes([taken.take for taken in all_taken], self._visits, self._limit)

    @cached_property
    def _watcher(self) -> TreeWatcher:
        """Follows what the recoveries do to the directory. They are not traced."""
        return TreeWatcher(self._settings.directory)

    def restore(self, request: Restore) -> list[LostFile]:
        top = self._settings.directory
        image = self._images[request.image]
        if request.copy:
            write_copy(image, top, request.copy)
        else:
            self._power.wait_for_writers()
            self._watcher.take_differences()
            self._files.restore(self._watcher.names.tree(top, self._watcher.root), image, is_fresh=request.is_fresh)
        if request.since is None:
            return []
        if request.is_after_start:
            return list(lost_files.describe_start(top, self._images[request.since], image))
        return list(lost_files.describe(top, self._images[request.since], image, image, set()))

    def take_directory(self) -> int:
        """Add an image of what a recovery has left. It shares its number with those of the same names and bytes."""
        self._power.wait_for_writers()
        self._watcher.take_differences()
        tree = self._watcher.names.tree(self._settings.directory, self._watcher.root)
        image = Image(tree, self._files.read_unused(tree))

        contents = ((path, image.contents.get(entry.file)) for path, entry in tree.items())
        files = frozenset((path, one.size, *sorted(one.blocks.items())) for path, one in contents if one is not None)
        names = frozenset((path, entry.mode, entry.link_target) for path, entry in tree.items())
        number = self._after_starts.setdefault((names, files), len(self._images))
        if number == len(self._images):
            self._images.append(image)
        return number

    def note_outside_reads(self) -> None:
        for watch, _ in self._reads.take_events():
            self._status.outside_data.update(
                self._watched.values() if watch == EVENTS_DROPPED else [self._watched[watch]]
            )


def _identity(image: Image) -> Hashable:
    """Return a value that is equal for images with the same files, names and bytes."""
    contents = tuple((one.size, *sorted(one.blocks.items())) for one in image.contents.values())
    return tuple(image.tree), tuple((entry.file, entry.mode) for entry in image.tree.values()), contents
