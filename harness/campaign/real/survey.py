"""Divides the time of ``--minutes`` among the searches of ``searches.py``, and adds up their results by family.

Searches with an untested family come first, and among them crash images last. Such a run has a plain workload, and
only the untested families. After that, the search that is furthest behind its share is next. Most runs with faults on
the quorum then have a light load and are long, so that the start and the final checks are paid once for many faults.
They grow with the campaign, since only a run's end gives its verdict.
A search of crash images keeps a core busy for minutes, whereas other runs mostly wait. So such searches get at most
half of the cores.
"""

import math
from collections import defaultdict
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass
from statistics import median
from typing import get_args

from msgspec.structs import replace

from telegraft.harness.campaign.processes import NoResult
from telegraft.harness.campaign.real.family_table import FamilyResult, Outcome
from telegraft.harness.campaign.real.incomplete_runs import NO_EFFECT, TIME_ENDED, why_incomplete
from telegraft.harness.campaign.real.processes import OutOfTime, RunOutcome
from telegraft.harness.campaign.real.searches import IMAGES_WITH_POWER_LOSS, LEAST_BRIEF_S, Search
from telegraft.harness.campaign.real.shapes import MAX_OPERATIONS, Load
from telegraft.harness.params.base import Params
from telegraft.harness.verdict.doubts import ActionNeverSucceeded, FaultsMissed
from telegraft.harness.verdict.hints import TimeEnded
from telegraft.harness.verdict.result import Result

FIRST_RUN_SHARE = 0.2
FIRST_RUN_DURATIONS = 1.5
"""While a search is waiting, a run's faults get this share of the remaining time, or this multiple of their own."""

EARLY_TURNS = 3
"""The number of runs for which a search with an untested family has priority."""

LONGEST_RUN_S = 120.0

LONG_RUNS_PER_HEAVY = 3
"""After this many long runs, one keeps its duration and draws its load."""

LEFT_SHARE = 0.7
"""The most of the remaining time that a long run plans to use."""

LEFT_PER_IMAGE_RUN = 8
"""A first search of crash images gets at most this fraction of the remaining time as its duration, so that its workload
leaves time for the images."""

MARGIN = 1.5
"""A run that was cut short would have taken longer."""

COUNTED = ("", TIME_ENDED, NO_EFFECT)
"""With any other excuse, the families of a run cannot work here, so its faults have tested nothing."""

NO_TIME = "too little time was left"
ENDED_EARLY = "the campaign ended early"
AMONG_OTHERS = "its run had other families too"
ONLY_BESIDE_VIOLATION = "tried only in the invalid run, which does not need it"


@dataclass(frozen=True)
class _Turn:
    search: Search
    part: Search  # the same, or only its untested families
    began_s: float
    duration_s: float  # as planned
    may_be_long: bool


class Survey:
    """``params_of(params, seed, load)`` draws a run, and ``command(params)`` gives the campaign with such runs.

    ``command(None)`` repeats the survey.
    """

    def __init__(
        self,
        searches: Sequence[Search],
        params_of: Callable[[Params, int, Load], Params],
        command: Callable[[Params | None], str],
    ) -> None:
        self._params_of = params_of
        self.command = command
        self._searches = [search for search in searches if not search.obstacle]
        self._turns: dict[int, _Turn] = {}  # by seed
        self._running: set[int] = set()
        self._spent_s: dict[Search, float] = defaultdict(float)  # of the runs that have ended
        self._longest_s: dict[Search, float] = {}

        self._rows = {name: FamilyResult(name) for search in searches for name in search.rows}
        self._obstacles = {
            name: why for search in searches for name in search.rows if (why := search.obstacle_of(name))
        }
        self._completed: set[str] = set()  # the rows that a run has tried without running out of time
        self._untestable: set[str] = set()  # the families that a valid run has injected, but could not test
        self._blamed: dict[int, list[str]] = {}  # by invalid seed

    # --- the next run ---

    def choose(
        self, seed: int, now_s: float, cores: int, fits: Callable[[Params, float], bool], left_s: float = math.inf
    ) -> Params | None:
        """Return the next run that ``fits``, which is also given the time of the search's longest run so far."""
        for search in self._candidates(now_s, cores):
            is_retry = self._turns_of(search) and self._is_waiting(search)
            part = search.only(self._untested(search)) if is_retry else search
            is_plain = is_retry or not self._turns_of(search)
            if is_plain:
                params = self._draw_plain(part, seed, left_s)
            else:
                elapsed_s = now_s - min(turn.began_s for turn in self._turns.values())
                params = self._draw_later(part, seed, min(elapsed_s, LEFT_SHARE * left_s))
            if not self._turns or fits(params, self._longest_s.get(search, 0.0)):
                self._turns[seed] = _Turn(search, part, now_s, params.duration_s, search.has_long_runs and not is_plain)
                self._running.add(seed)
                return params
        return None

    def _draw_plain(self, search: Search, seed: int, left_s: float) -> Params:
        """A heavy load would keep other searches waiting, and large values slow down every start of a crash image."""
        params = search.params
        duration_s = min(params.duration_s, search.first_duration_s)
        if search.has_images and params.nodes > 1 and self._untested(search) and not search.has_given_duration:
            duration_s = math.ceil(min(duration_s, max(left_s / LEFT_PER_IMAGE_RUN, LEAST_BRIEF_S)))
        return self._params_of(params.changed(duration_s=duration_s), seed, "plain")

    def _draw_later(self, search: Search, seed: int, longest_s: float) -> Params:
        params = search.params
        later = sum(turn.may_be_long for turn in self._turns.values())
        if not search.has_long_runs or (later + 1) % (LONG_RUNS_PER_HEAVY + 1) == 0:
            return self._params_of(params, seed, "drawn")
        checkable_s = params.duration_s * MAX_OPERATIONS / params.planned_operations  # the user may have set the load
        duration_s = max(params.duration_s, math.floor(min(longest_s, checkable_s, LONGEST_RUN_S)))
        return self._params_of(params.changed(duration_s=duration_s), seed, "light")

    def longest_images_s(self, left_s: float, cores: int) -> float:
        """Return the time for the crash images that have just been chosen. Other families may wait for their core."""
        waiting = [search for search in self._searches if search.has_images and not self._turns_of(search)]
        return left_s if self._has_core(cores) else left_s / (1 + sum(bool(self._untested(each)) for each in waiting))

    def longest_faults_s(self, params: Params, left_s: float) -> float:
        """A busy machine stretches a run several times. That must not keep other searches from their first run."""
        if all(self._turns_of(search) for search in self._searches if self._untested(search)):
            return math.inf
        return max(FIRST_RUN_SHARE * left_s, FIRST_RUN_DURATIONS * params.duration_s)

    def _turns_of(self, search: Search) -> list[int]:
        return [seed for seed, turn in self._turns.items() if turn.search is search]

    def _has_core(self, cores: int) -> bool:
        """Return whether a further search of crash images may start."""
        return sum(self._turns[seed].search.has_images for seed in self._running) < max(1, cores // 2)

    def _candidates(self, now_s: float, cores: int) -> list[Search]:
        def rank(search: Search) -> tuple[int, float]:
            turns = self._turns_of(search)
            running = [self._turns[seed] for seed in turns if seed in self._running]
            if self._is_waiting(search) and len(turns) < EARLY_TURNS:
                return int(search.has_images), len(turns)
            running_s = sum(max(now_s - turn.began_s, turn.duration_s) for turn in running)
            return 2, (self._spent_s[search] + running_s) / search.share

        return sorted((search for search in self._searches if self._has_core(cores) or not search.has_images), key=rank)

    def _is_waiting(self, search: Search) -> bool:
        """Return whether it has an untested family, and no run that may still test it."""
        return bool(self._untested(search)) and self._running.isdisjoint(self._turns_of(search))

    def _untested(self, search: Search) -> list[str]:
        """Return those of its families that apply, but have been neither tested nor found in doubt."""
        settled = {IMAGES_WITH_POWER_LOSS, *self._obstacles, *self._untestable}.union(*self._blamed.values())
        rows = (self._rows[name] for name in search.rows if name not in settled)
        return [row.family for row in rows if row.result == "not-tried" and not row.tried]

    # --- results ---

    def add(self, seed: int, outcome: RunOutcome | NoResult, now_s: float) -> str:
        """Count a run. If it is unknown without casting doubt on the system, return why."""
        turn = self._turns[seed]
        search = turn.part
        self._running.discard(seed)
        elapsed_s = now_s - turn.began_s
        self._spent_s[turn.search] += elapsed_s
        self._longest_s[turn.search] = max(elapsed_s, self._longest_s.get(turn.search, 0.0))

        if isinstance(outcome, OutOfTime):
            return TIME_ENDED
        if isinstance(outcome, NoResult):
            self._mark(search.rows, "unknown")
            return ""

        result = outcome.result
        excuse = why_incomplete(result) if result.verdict == "unknown" else ""
        had_no_room = search is not turn.search and excuse == NO_EFFECT and _has_tested_all_injected(result)
        if search.is_default and excuse != TIME_ENDED and not had_no_room:  # every system must be able to take these
            excuse = ""
        counted = self._count_faults(search, result) if excuse in COUNTED else []
        if excuse in COUNTED:
            self._count_images(search, result)

        if result.verdict == "invalid":
            self.blame(seed, result)
        elif result.verdict == "unknown" and not excuse:
            self._mark(_in_doubt(search, result), "unknown")
        if result.verdict != "invalid":  # which leaves those in doubt as they are
            self._mark([name for name in (*search.rows, *counted) if self._rows[name].tried], "valid")
        if result.verdict != "invalid" and excuse in ("", NO_EFFECT):
            self._completed.update(name for name in search.rows if search.has_images or _tested(result, name))
        if result.verdict == "valid" and TimeEnded() not in result.coded_hints:
            self._untestable.update(
                name for name in search.rows if result.faults.get(name) and not _tested(result, name)
            )
        if excuse and excuse != TIME_ENDED:
            self._set_aside(turn, excuse, result)
        return excuse

    def _set_aside(self, turn: _Turn, reason: str, result: Result) -> None:
        """Give up those of its families that have never worked, unless others have only left them no room."""
        untried = [name for name in turn.part.rows if not self._rows[name].tried]
        if reason == NO_EFFECT and any(map(result.faults.get, turn.part.rows)):
            untried = [name for name in untried if result.faults.get(name)]
        self._obstacles |= dict.fromkeys(untried, reason)
        if turn.search in self._searches:
            place = self._searches.index(turn.search)
            self._searches[place : place + 1] = filter(None, [turn.search.without(untried)])

    def _count_faults(self, search: Search, result: Result) -> list[str]:
        """Count every tested fault, as the totals do, even the kills of crash images. Return their families."""
        tested = [name for name in result.fault_outcomes if _tested(result, name)]
        counted = [name for name in tested if name not in search.params.image_faults]
        for name in counted:
            self._rows.setdefault(name, FamilyResult(name)).tried += _tested(result, name)
        return counted

    def _count_images(self, search: Search, result: Result) -> None:
        if search.has_images and (images := result.crash_images):
            row = self._rows[search.rows[0]]
            errors = images.start_errors
            row.unit = "call" if errors else "place"
            row.tried += errors.injected if errors else images.checked
            row.left += errors.kinds - errors.injected if errors else images.places - images.checked

    def _mark(self, names: Collection[str], outcome: Outcome) -> None:
        for name in names:
            row = self._rows[name]
            row.result = max(row.result, outcome, key=get_args(Outcome).index)

    def blame(self, seed: int, result: Result) -> list[str]:
        """Return the families in the invalid run of a seed. Those of a shrunk run replace the original ones."""
        search = self._turns[seed].part
        if search.has_images:
            self._blamed[seed] = list(search.rows) if any(result.faults.values()) else []
        else:
            self._blamed[seed] = [name for name in self._rows if result.faults.get(name)]
        return self._blamed[seed]

    @property
    def untested(self) -> list[str]:
        """The families for which the campaign cannot be valid."""
        return [name for search in self._searches for name in self._untested(search)]

    def further_s(self, least_s: Callable[[Params], float]) -> float:
        """Return how much more time would test those too, given the time that a run needs on an idle machine."""
        usual_s = median(self._longest_s.values()) if self._longest_s else 0.0
        waiting = filter(self._untested, self._searches)
        return MARGIN * sum(max(least_s(each.params), self._longest_s.get(each, usual_s)) for each in waiting)

    def params_of_search(self, seed: int) -> Params:
        return self._turns[seed].part.params

    def other_commands(self, seed: int) -> list[str]:
        """Return the campaigns that try all families but those of a seed's violation."""
        left_out = [*self._blamed[seed], *self._obstacles]
        needs_power_loss = self.params_of_search(seed).loses_power and not self._searches[0].params.loses_power
        others = filter(None, (search.without(left_out) for search in self._searches))
        return [self.command(other.params) for other in others if not (needs_power_loss and other.params.loses_power)]

    def rows(self, *, has_ended_early: bool) -> list[FamilyResult]:
        """Return the table, with the families that were not tried at its end."""
        blamed = {name for names in self._blamed.values() for name in names}
        rows = []
        for name, row in self._rows.items():
            if name in blamed:
                is_alone = [name] in self._blamed.values()
                row = replace(row, result="invalid", reason="" if is_alone else AMONG_OTHERS)
            elif name in self._obstacles and row.result != "unknown":
                row = FamilyResult(name, reason=self._obstacles[name])
            elif row.result == "not-tried" and row.tried:
                row = replace(row, result="unknown", reason=ONLY_BESIDE_VIOLATION)
            elif row.result == "not-tried" and name in self._untestable:
                row = replace(row, reason=NO_EFFECT)
            elif row.result == "not-tried":
                row = replace(row, reason=ENDED_EARLY if has_ended_early else NO_TIME)
            elif row.result == "valid" and name not in self._completed:
                row = replace(row, reason=TIME_ENDED)
            rows.append(row)
        return sorted(rows, key=lambda row: row.result == "not-tried")


def _tested(result: Result, family: str) -> int:
    return result.fault_outcomes.get(family, {}).get("tested", 0)


def _has_tested_all_injected(result: Result) -> bool:
    injected = [name for name, count in result.faults.items() if count]
    return bool(injected) and all(_tested(result, name) for name in injected)


def _in_doubt(search: Search, result: Result) -> Sequence[str]:
    """Return the families of an unknown run, or only those that it has missed if that is its only doubt."""
    if all(isinstance(doubt, FaultsMissed | ActionNeverSucceeded) for doubt in result.coded_doubts):
        return [name for name in search.rows if name in result.faults_missed] or search.rows
    return search.rows
