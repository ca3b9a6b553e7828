"""Starts a node on its crash images, in the order in which they are likely to fail, and judges each.

The first start is on what a real kill has left. If that works, the node's command can restart it, which is the control
of ``harness.systems.recovery``. A second control writes the same files anew, in case the node cannot use a copy.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Mapping
from typing import NamedTuple, TypeAlias

import trio

from harness.cluster.tracer.messages import CrashState, Restore, Take, Takes
from harness.cluster.tracer.sync_calls import NAME_CALLS, OPENS
from harness.cluster.tracer.traced_disk import TracedDisk
from harness.message import joined, prefixed
from harness.run.checker_process import HistoryCheck
from harness.run.disk_findings import FILES_NAMED, printable
from harness.run.words import words_of
from harness.systems.checks.check import Context
from harness.systems.crashes.evidence import Evidence, Outcome
from harness.systems.crashes.histories import Histories
from harness.systems.recovery import PASS_CHECK, Recovery

RESHAPING_CALLS = (*OPENS, *NAME_CALLS, "truncate", "ftruncate")

PASSES: tuple[tuple[CrashState, ...], ...] = (("kill", "ext4-later"), ("ext4", "posix"))
"""With little time, all kills first would leave none for a power loss."""

SAMPLED_PLACES = 12

SLOW_FACTOR = 4
MIN_SLOW_S = 3.0
"""A recovery that takes this long, and ``SLOW_FACTOR`` times as long as the first, is put off until the end."""

Place: TypeAlias = tuple[str, str]


class Undecided(Exception):
    """No image can be judged. The message says why."""


class Failure(NamedTuple):
    take: Take
    state: CrashState
    outcome: Outcome
    check: HistoryCheck


class Search:
    def __init__(self, context: Context, recovery: Recovery, disk: TracedDisk, takes: Takes) -> None:
        self.failures: list[Failure] = []
        self.problems: list[str] = []
        """Why single images have no verdict."""
        self.slow_recovery = ""
        """Describes the last recovery that did not end in time."""
        self.histories = Histories(context, recovery.workload)
        self._patience_s = context.system.patience_s
        self._longer = words_of(context.system).longer("patience_s")
        self._states = context.params.crash_states
        self._recovery = recovery
        self._evidence = Evidence(recovery, self.histories, self._patience_s)
        self._disk = disk
        self._last = takes.takes[-1]
        self._visits = takes.visits

        self.takes: defaultdict[Place, list[Take]] = defaultdict(list)
        """Those of each place, the latest first."""
        for take in reversed(takes.takes):
            self.takes[take.place].append(take)
        self._latest_use = {image: take for take in takes.takes for image in take.images.values()}

        self._outcomes: dict[int, Outcome] = {}
        self._passed: set[tuple[Place, int, CrashState]] = set()  # each with the time of its take
        self._slow: list[tuple[Take, CrashState]] = []
        self._slow_s = self._patience_s
        self._has_control = False
        self._has_check_control = False

    @property
    def started(self) -> int:
        return len(self._outcomes)

    @property
    def images(self) -> int:
        """The number of distinct images of the last visits."""
        return len({image for takes in self.takes.values() for image in takes[0].images.values()})

    @property
    def passed(self) -> set[Place]:
        """The places whose last visit has passed in every state, and that have never failed."""
        passed = {
            place
            for place, takes in self.takes.items()
            if all((place, takes[0].at_ns, state) in self._passed for state in self._states)
        }
        return passed - {failure.take.place for failure in self.failures}

    @property
    def checked(self) -> int:
        """The number of places that have passed in every state, or failed in one."""
        return len(self.passed | {failure.take.place for failure in self.failures})

    async def check_places(self, show: Callable[[], None]) -> None:
        """Check the last visit of each place. Raises ``Undecided``."""
        began_s = trio.current_time()
        self._outcomes[self._last.images["kill"]] = await self._recover(self._last, "kill", self._patience_s)
        first_s = trio.current_time() - began_s
        await self._judge(self._last, "kill")
        if self._slow:
            raise Undecided(self.slow_recovery)

        self._slow_s = min(max(SLOW_FACTOR * first_s, MIN_SLOW_S), self._patience_s)
        places = riskiest_first({place: self._visits[place] for place in self.takes})
        # A missing sync shows at most places, so a few get every state before a large store uses up the time.
        for take in (self._last, *(self.takes[place][0] for place in places[:: len(places) // SAMPLED_PLACES + 1])):
            await self._judge_take(take, self._states)
            show()
        for states in PASSES:
            for place in places:
                await self._judge_take(self.takes[place][0], states)
                show()
        await self._judge_slow_ones()

    async def check_second_starts(self, until_s: float) -> None:
        """A recovery that skips half a record, and appends behind it, loses its new updates only at the next start."""
        for place in riskiest_first({place: self._visits[place] for place in self.takes}):
            if trio.current_time() >= until_s or self._recovery.workload.settle_s:  # whose update is in no history
                return
            take = self.takes[place][0]
            await self._restore(Restore(take.images["kill"]))
            outcome = await self._recover(take, "kill", self._patience_s)
            if not outcome.symptom:
                second = await self._recover(take, "kill", self._patience_s, goes_on=True)
                outcome = second._replace(follows_kill=True, doubt=outcome.doubt or second.doubt)
            await self._judge_outcome(take, "kill", outcome)
            if self._give_up_on_slow_one():
                return

    async def check_earlier_visits(self, until_s: float) -> None:
        """The same calls may leave other states, such as in the middle of a series of writes."""
        for takes in sorted(self.takes.values(), key=len, reverse=True):
            for take in takes[1:]:
                if trio.current_time() < until_s:
                    await self._judge_take(take, self._states)
        await self._judge_slow_ones()

    async def _judge_take(self, take: Take, states: tuple[CrashState, ...]) -> None:
        for state in filter(self._states.__contains__, states):
            milder = self._states[: self._states.index(state) + 1]
            if not any(failure.take.place == take.place and failure.state in milder for failure in self.failures):
                await self._judge(take, state)

    async def _judge_slow_ones(self) -> None:
        slow = self._slow
        self._slow = []
        self._slow_s = self._patience_s
        for take, state in slow:
            self._outcomes.pop(take.images[state], None)
        for take, state in slow:
            await self._judge_take(take, (state,))
            if self._give_up_on_slow_one():
                return

    def _give_up_on_slow_one(self) -> bool:
        """Return whether a recovery has outlasted the patience. Others would too, and could not make the run valid."""
        if not self._slow:
            return False
        self._slow.clear()
        self.problems.append(self.slow_recovery)
        return True

    async def _judge(self, take: Take, state: CrashState) -> None:
        image = take.images[state]
        if image not in self._outcomes:
            await self._restore(Restore(image))
            self._outcomes[image] = await self._recover(self._latest_use[image], state, self._slow_s)
        await self._judge_outcome(take, state, self._outcomes[image])

    async def _judge_outcome(self, take: Take, state: CrashState, outcome: Outcome) -> None:
        check = await self.histories.check(take, outcome.history)
        when = _describe(take, state) + (", a recovery and a second kill" if outcome.follows_kill else "")

        if check.verdict == "invalid" or outcome.failure:
            # A recovery can look for a journal or a marker without reading it.
            if changed := {path for path, _ in take.outside ^ self._last.outside}:
                self.problems.append(prefixed(f"{when}, the node failed, but ", _outside(changed)))
            else:
                await self._require_control()
                if outcome.failure and outcome.failure.verb == PASS_CHECK:
                    await self._require_check_control()
                self.failures.append(Failure(take, state, outcome, check))
        elif symptom := outcome.symptom:
            self._slow.append((take, state))
            self.slow_recovery = f"{when}, the node did not {symptom.verb} in time ({symptom.error}); {self._longer}"
        elif outcome.doubt:
            self.problems.append(f"{when}, {outcome.doubt}")
        elif check.verdict == "unknown" and self.histories.has_update_at(take):
            self.problems.append(prefixed(f"{when}, the history has no verdict: ", check.message))
        else:
            self._passed.add((take.place, take.at_ns, state))

    async def _restore(self, request: Restore) -> None:
        await trio.to_thread.run_sync(self._disk.restore, request)
        if machine := self._recovery.node.machine:
            machine.root.clear_memory()

    async def _require_control(self) -> None:
        if self._has_control:
            return
        image = self._last.images["kill"]
        real = self._outcomes[image]
        if real.symptom:
            if symptom := await self._recovery.control():
                failure = f"cannot {symptom.verb} after a kill even in an empty directory ({symptom.error})"
                raise Undecided(f"the node {failure}, so the cause may be its command")
        elif (await self.histories.check(self._last, real.history)).verdict != "invalid":
            await self._restore(Restore(image, is_fresh=True))
            copied = await self._recover(self._last, "kill", self._patience_s)
            check = await self.histories.check(self._last, copied.history)
            if copied.symptom or check.verdict == "invalid":
                raise Undecided(
                    "the node recovers from a kill, but not on a copy of its directory, so it depends on more than "
                    f"those files: {copied.symptom.error if copied.symptom else check.reason}"
                )
        self._has_control = True

    async def _require_check_control(self) -> None:
        """A ``check`` that compares the node with the load's own records would miss all later updates in any image."""
        if not self._has_check_control and (symptom := await self._recovery.control()):
            raise Undecided(
                joined(
                    f"the node cannot {symptom.verb} even in an empty directory ({symptom.error})",
                    "For crash images, `load` and `check` must not depend on files that earlier calls have written",
                )
            )
        self._has_check_control = True

    async def _recover(self, take: Take, state: CrashState, slow_s: float, *, goes_on: bool = False) -> Outcome:
        outcome = await self._evidence.gather(take, state, slow_s, goes_on=goes_on)
        if read := (await trio.to_thread.run_sync(self._disk.query)).outside_data:
            self.failures.clear()
            raise Undecided(prefixed("a recovery read data from after the crash: ", _outside(read)))
        return outcome


def riskiest_first(visits: Mapping[Place, int]) -> list[Place]:
    """Prefer places near a new, emptied or moved file, then those high in the directory, and then rare ones.

    Places after the same call mostly fail together, so each of them moves the others back by a round.
    """
    ranks = {place: (_first_round(place), "".join(place).count("/"), visits[place], place) for place in visits}
    rounds = {}
    followers: Counter[str] = Counter()
    for place in sorted(ranks, key=ranks.__getitem__):
        rounds[place] = _first_round(place) + followers[place[0]]
        followers[place[0]] += 1
    return sorted(ranks, key=lambda place: (rounds[place], ranks[place][1:]))


def _first_round(place: Place) -> int:
    has_reshaped, will_reshape = (call.partition(" ")[0] in RESHAPING_CALLS for call in place)
    if has_reshaped:
        return 0
    return 1 if will_reshape else 2


def _describe(take: Take, state: CrashState) -> str:
    moment = f"before `{printable(take.next_call)}`" if take.next_call else f"at {take.place[0]}"
    return f"after {'a kill' if state == 'kill' else 'a power loss'} {moment}"


def _outside(paths: Collection[str]) -> str:
    named = ", ".join(map(printable, sorted(paths)[:FILES_NAMED]))
    return joined(
        f"no image has {named}, which the node wrote outside its directory",
        "Keep its data inside, and list files that hold none in `scratch_files`",
    )
