"""Keeps what a crash would leave at each place in a node's file calls, and later writes it into the node's directory.

``places`` defines the terms. The images stay in the tracer's memory, where they share their blocks. Nobody knows which
visit of a place is the last, so its *regular* takes are at the visits 1, 2, 4, 8 and so on. *Further* takes are at the
visits 1, 8, 64 and so on of each effect, at the earliest visits, and at the first visit after each restart. A cut holds
up all members of a cluster, and takes seconds to try, so a member has fewer takes.

``cuts`` makes sure that an image is steady. If a node with mapped files gives none, all its threads are stopped.
"""

import time
from collections import Counter, defaultdict, deque
from collections.abc import Callable, Container, Hashable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path
from typing import NamedTuple

from telegraft.harness.cluster.tracer import places
from telegraft.harness.cluster.tracer.cuts import Cuts
from telegraft.harness.cluster.tracer.durability.power_loss import PowerLoss
from telegraft.harness.cluster.tracer.files import lost_files
from telegraft.harness.cluster.tracer.files.file_tree import EVENTS_DROPPED, FileId, Inotify
from telegraft.harness.cluster.tracer.files.live_files import LiveFiles, write_copy
from telegraft.harness.cluster.tracer.files.lost_files import Image
from telegraft.harness.cluster.tracer.files.tree_watcher import TreeWatcher
from telegraft.harness.cluster.tracer.messages import (
    CrashState,
    Effect,
    LostFile,
    Place,
    Restore,
    Take,
    Takes,
    TracerSettings,
    TracerStatus,
)
from telegraft.harness.cluster.tracer.outside_files import OutsideFiles
from telegraft.harness.cluster.tracer.system_calls.ptrace import Call
from telegraft.harness.cluster.tracer.thread_steps import Step, ThreadSteps, without_accidents

GENTLE_ATTEMPTS = 2
"""These stop no thread, since a stop also holds up replies, and can cut a blocking call short."""

MAX_PLACES = 2000
REGULAR_KEPT = 3

STARTS_TAKEN = 6
"""For each place, the first visits after this many restarts are taken."""

MAX_EFFECTS = 8
"""For each place, apart from those that cut a file."""

EARLY_TAKES_S = 2.0
"""The earliest visits of each place are all taken, until that has held the node up for so long."""

TAKES_PER_SIZE_CHECK = 16

READ_EVENTS = 0x11
"""IN_ACCESS and IN_CLOSE_NOWRITE. The second also shows a file that was mapped, or was empty."""

FIRST_CALL = Place("the beginning of the workload")
END_OF_WORKLOAD = Place("the end of the workload")
REAL_KILL = Place("the end of the run")
WITHOUT_CALL = (FIRST_CALL, END_OF_WORKLOAD, REAL_KILL)


class _Sampling(NamedTuple):
    """Which visits of a place are taken."""

    regular: frozenset[int]
    after_change: frozenset[int]  # the regular ones if the call changes a name
    of_effect: frozenset[int]
    early: int


def _powers(base: int) -> frozenset[int]:
    return frozenset(base**power for power in range(32))


OF_SINGLE_NODE = _Sampling(regular=_powers(2), after_change=_powers(2), of_effect=_powers(8), early=30)
OF_MEMBER = _Sampling(regular=_powers(8), after_change=_powers(2), of_effect=frozenset([1]), early=4)


class _Reading(NamedTuple):
    live: Image
    images: dict[CrashState, Image]


class _Taken(NamedTuple):
    take: Take
    images: dict[CrashState, Image]
    step: Step | None = None  # which later learns its next call


@dataclass
class _Visits:
    """Those of one place, and the takes that are kept of them."""

    count: int = 0
    effects: Counter[Effect] = field(default_factory=Counter)
    regular: deque[_Taken] = field(default_factory=lambda: deque(maxlen=REGULAR_KEPT))
    by_effect: dict[Effect, _Taken] = field(default_factory=dict)
    early: list[_Taken] = field(default_factory=list)
    after_starts: list[_Taken] = field(default_factory=list)
    restarts: int = 0  # of the node, before the latest visit

    def kept(self) -> list[_Taken]:
        takes = (*self.after_starts, *self.early, *self.by_effect.values(), *self.regular)
        return list({id(one): one for one in takes}.values())

    def keep_only_one(self) -> None:
        while len(self.regular) > 1:
            self.regular.popleft()
        self.by_effect.clear()
        self.early.clear()
        del self.after_starts[1:]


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

        self.is_down = False
        self.cuts = Cuts(settings.peers, self._read, self._is_current, self._keep_followed)
        self._followed: list[_Taken] = []
        self._restarts = 0
        self._sampling = OF_MEMBER if settings.peers else OF_SINGLE_NODE
        self._steps = ThreadSteps(settings.directory, is_member=settings.peers is not None)
        self._places: defaultdict[Place, _Visits] = defaultdict(_Visits)
        self._moment: _Taken | None = None  # shared by the visits during one stop
        self._early_s = 0.0
        self._takes = 0
        self._limit = ""
        self._is_finishing = False

        self._images: list[Image] = []
        self._after_starts: dict[Hashable, int] = {}
        self._reads = Inotify()
        self._watched: dict[int, str] = {}

    # --- during the workload ---

    def note_start(self) -> None:
        self.is_down = False
        self._restarts += 1
        self._steps.forget_threads()

    def before(self, call: Call, busy: Container[int]) -> None:
        """The calls of the threads in ``busy`` have not yet returned."""
        if not (file_call := places.decode(call, self._settings.directory)):
            return
        coming = self._steps.new_step(call.thread, file_call)
        if FIRST_CALL not in self._places:
            self._visit(FIRST_CALL, None, coming)
        self._visit_steps(coming, busy)
        self._steps.begin(coming, busy)

    def after_rename(self, thread: int) -> None:
        """The program may go on through a mapping, with no call at which to stop."""
        step = self._steps.open.get(thread)
        if step and step.call.changes_names and not step.is_visited:
            self._moment = None
            self._visit(step.place._replace(is_return=True), step)

    def visit_moment(self, name: str) -> None:
        self._moment = None
        self._visit(Place(name, is_moment=True))
        self._moment = None

    def end_workload(self) -> None:
        self._visit_steps(None, ())
        self._is_taking = True  # ``start-errors`` may need this image too
        self._visit(END_OF_WORKLOAD)
        self._is_taking = False

    def _visit_steps(self, coming: Step | None, busy: Container[int]) -> None:
        self._moment = None
        for step in self._steps.complete(busy):
            # If another thread's call came first, the step's own next call may still show a new effect.
            if not step.is_visited or (coming and coming.thread == step.thread):
                self._visit(step.place, step, coming)
                step.is_visited = True

    def _visit(self, place: Place, step: Step | None = None, coming: Step | None = None) -> None:
        if self._is_taking and place not in self._places and len(self._places) >= MAX_PLACES:
            self._limit = f"the node has more than {MAX_PLACES:,} places, perhaps because its files have random names"
        if self._limit or not self._is_taking:
            return

        visits = self._places[place]
        is_new = not (step and step.is_visited)
        if is_new:
            visits.count += 1
        effect = self._steps.effect(step, coming) if step else Effect()
        if effect in visits.effects or effect.cuts_file or len(visits.effects) < MAX_EFFECTS:
            visits.effects[effect] += 1

        regular = self._sampling.after_change if step and step.call.changes_names else self._sampling.regular
        is_regular = is_new and visits.count in regular
        shows_effect = visits.effects[effect] in self._sampling.of_effect
        is_early = is_new and visits.count <= self._sampling.early and self._early_s < EARLY_TAKES_S
        follows_start = visits.restarts < self._restarts and len(visits.after_starts) < STARTS_TAKEN
        visits.restarts = self._restarts
        if not (is_regular or shows_effect or is_early or follows_start):
            return

        began_s = time.monotonic()
        if taken := self._take(place, step, coming):
            take = taken.take._replace(effect=effect, is_regular=is_regular, follows_start=follows_start)
            taken = taken._replace(take=take)
            if follows_start:
                visits.after_starts.append(taken)
            if is_regular:
                visits.regular.append(taken)
            if shows_effect:
                visits.by_effect[effect] = taken
            if is_early:
                visits.early.append(taken)
        self._check_memory()
        taking_s = time.monotonic() - began_s
        self._status.taking_s += taking_s
        if not (is_regular or shows_effect or follows_start):
            self._early_s += taking_s

    def _take(self, place: Place, step: Step | None = None, coming: Step | None = None) -> _Taken | None:
        if self._moment is None and (cut := self.cuts.lead()):
            self._moment = self._at_moment(*cut)
        return self._moment and self._with_calls(self._moment, place, step, coming)

    def _keep_followed(self, reading: _Reading, at_ns: int) -> None:
        self._followed.append(self._with_calls(self._at_moment(reading, at_ns), Place(""), None, None))
        self._check_memory()

    def _at_moment(self, reading: _Reading, at_ns: int) -> _Taken:
        outside = self._outside.visible_state(reading.live.contents)
        return _Taken(Take(Place(""), at_ns, {}, outside, is_down=self.is_down), reading.images)

    def _with_calls(self, moment: _Taken, place: Place, step: Step | None, coming: Step | None) -> _Taken:
        steps = self._steps.leading_to(step)
        take = moment.take._replace(
            place=place,
            calls=tuple(one.text for one in steps),
            recent=tuple(one.place.call for one in steps),
            last_call=steps[-1].call.text if steps else "",
            next_call=coming.call.text if coming else "",
            other_places=frozenset(one.place for one in self._steps.open.values() if one is not step),
        )
        return _Taken(take, moment.images, step)

    def _read(self, attempt: int) -> _Reading | None:
        if self._limit and not self._is_finishing:
            return None
        if attempt == GENTLE_ATTEMPTS and any(map(self._power.is_mapped, self._power.current_names().files)):
            self._stop_threads()
        with suppress(FileNotFoundError, NotADirectoryError):  # another thread is changing a name
            live = self._live_image()
            states = self._settings.crash_states
            images = {state: live if state == "kill" else self._power.after_loss(state, live) for state in states}
            return _Reading(live, images)
        return None

    def _is_current(self, reading: _Reading) -> bool:
        with suppress(FileNotFoundError, NotADirectoryError):
            again = self._live_image()
            return again.tree is reading.live.tree and again.contents == reading.live.contents
        return False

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
        for visits in self._places.values():
            visits.keep_only_one()
        if self._held_bytes() > limit:
            self._limit = f"the images hold more than {limit:,} bytes"

    def _kept(self) -> Iterator[_Taken]:
        return (taken for visits in self._places.values() for taken in visits.kept())

    def _held_bytes(self) -> int:
        images = (image for taken in (*self._kept(), *self._followed) for image in taken.images.values())
        contents = {id(content): content for image in images for content in image.contents.values()}
        return sum({id(block): len(block) for one in contents.values() for block in one.blocks.values()}.values())

    # --- afterwards ---

    def finish(self) -> Takes:
        """Take the directory of the killed node, and number the distinct images."""
        self._power.wait_for_writers()
        self._moment = None
        self._is_finishing = True
        self.cuts.leave()
        if not (real_kill := self._take(REAL_KILL)):
            raise OSError("its files still change after it was killed")
        self._places[REAL_KILL] = _Visits(count=1, regular=deque([real_kill]))

        for path, file in self._outside.written_by_workload(self._power.current_names().files).items():
            self._watched[self._reads.watch(file.link, READ_EVENTS)] = path
            if self._power.is_mapped(file.id):  # a recovery would read it in the same way, unseen
                self._status.outside_data.add(path)

        numbers: dict[Hashable, int] = {}
        final = without_accidents({place: visits.count for place, visits in self._places.items()})
        counts: Counter[Place] = Counter()
        for place, visits in self._places.items():
            counts[final[place]] += visits.count

        def completed(taken: _Taken) -> Take:
            take, images, step = taken
            numbered = {}
            for state, image in images.items():
                numbered[state] = numbers.setdefault(_identity(image), len(numbers))
                if len(numbers) > len(self._images):
                    self._images.append(image)
            if step and step.next_call:
                take = take._replace(next_call=step.next_call, next_kind=step.next_kind)
            others = frozenset(final.get(place, place) for place in take.other_places)
            return take._replace(place=final.get(take.place, take.place), images=numbered, other_places=others)

        takes = [completed(taken) for taken in sorted(self._kept(), key=lambda one: one.take.at_ns)]
        return Takes(takes, counts, self._limit, tuple(map(completed, self._followed)))

    @cached_property
    def _watcher(self) -> TreeWatcher:
        """Follows what the recoveries do to the directory. They are not traced."""
        return TreeWatcher(self._settings.directory)

    def restore(self, request: Restore) -> list[LostFile]:
        top = self._settings.directory
        image = self._images[request.image]
        if request.copy:
            write_copy(image, top, request.copy)
        elif not request.only_compares:
            self._power.wait_for_writers()
            self._watcher.take_differences()
            self._files.restore(self._watcher.names.tree(top, self._watcher.root), image, is_fresh=request.is_fresh)
        if request.since is None:
            return []
        if request.is_after_start:
            return list(lost_files.describe_start(top, self._images[request.since], image))
        return list(lost_files.describe(top, self._images[request.since], image, image, set()))

    def take_directory(self) -> int:
        """Add an image of what a recovery has left. It shares its number with those that look the same."""
        self._power.wait_for_writers()
        self._watcher.take_differences()
        tree = self._watcher.names.tree(self._settings.directory, self._watcher.root)
        image = Image(tree, self._files.read_unused(tree))

        number = self._after_starts.setdefault(_appearance(image), len(self._images))
        if number == len(self._images):
            self._images.append(image)
        return number

    def note_outside_reads(self) -> None:
        for watch, _ in self._reads.take_events():
            self._status.outside_data.update(
                self._watched.values() if watch == EVENTS_DROPPED else [self._watched[watch]]
            )


def _appearance(image: Image) -> Hashable:
    """Return a value that is equal for images that a program can tell apart only by times and inode numbers."""
    first_names: dict[FileId, Path] = {}
    names = []
    for path, entry in image.tree.items():
        first_name = first_names.setdefault(entry.file, path)  # which shows the hard links
        metadata = (entry.mode, entry.owner, frozenset(entry.attributes.items()))
        content = image.contents.get(entry.file)
        data = None if content is None else (content.size, *sorted(content.blocks.items()))
        names.append((path, first_name, metadata, entry.link_target, entry.special_device, data))
    return tuple(names)


def _identity(image: Image) -> Hashable:
    """Also tell a file from its copy, since a finding says whether a power loss has brought back a replaced file."""
    return _appearance(image), tuple(entry.file for entry in image.tree.values())
