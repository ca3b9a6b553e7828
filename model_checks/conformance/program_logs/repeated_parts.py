"""Follows each course once, since most parts of a log repeat an earlier one (see ``signatures``).

A part is skipped only if following it would change nothing but what is replayed here: the counts of actions, the
audit's sample of steps, and the model's examples of actions.
"""

from collections import Counter
from collections.abc import Callable, Hashable
from functools import lru_cache
from typing import Any, NamedTuple

from telegraft.model_checks.conformance.program_logs.logged_step import LoggedStep
from telegraft.model_checks.conformance.program_logs.model import Calls, LogModel
from telegraft.model_checks.conformance.program_logs.parts import Parts
from telegraft.model_checks.conformance.program_logs.runs import Ending, PartRuns, follow
from telegraft.model_checks.explorer.notation import action_name

MAX_COURSE_STEPS = 2_000
MAX_REMEMBERED_STEPS = 20_000
"""How many steps of the model are kept with their states: for one course, and for all together. See ``Calls``."""

RepeatCounter = Callable[[str, list[str]], None]
"""Is told each skipped part, with the names of the actions of its own lines."""


class _Course(NamedTuple):
    """What following a part has shown, up to its last line."""

    conditions: object  # under which another part would do the same
    calls: Calls
    names: list[str]
    passed: int  # how many lines come before the one at which it stops, with the shared ones
    ending: Ending
    states: Hashable  # at its end, if shared lines may follow


class RepeatedParts:
    """Follows the parts of a log, each once and in their order, and counts their lines."""

    def __init__(self, model: LogModel, parts: Parts, runs: PartRuns, count_repeat: RepeatCounter) -> None:
        self._model = model
        self._parts = parts
        self._runs = runs
        self._count_repeat = count_repeat
        self._start_key = lru_cache(1)(runs.start_key)
        self._last_part = next(reversed(parts.offsets))
        self._remembered: dict[bytes, _Course] = {}
        self._remembered_steps = 0

        counts = Counter(parts.courses.values())
        self._parts_left = {course: count for course, count in counts.items() if count > 1}

    def follow(self, part: str) -> Ending:
        """Return where a part stops. The trail of its search may be that of an equal part, unless it is the last."""
        key = self._parts.courses[part]
        span = self._parts.shared_span(part)
        if key not in self._parts_left or part == self._last_part or not self._runs.can_start(span):
            return self._runs.follow(part, counts=True)

        conditions = (self._model.revision(), self._start_key(span.start))
        course = self._remembered.get(key)
        if course is None or course.conditions != conditions:
            ending = self._record(part, key, conditions)
        elif self._runs.has_taken(span) and (course.ending.step or self._runs.is_safe_end(span.stop, course.states)):
            ending = self._repeat(part, course)
        else:
            ending = self._runs.follow(part, counts=True)

        self._parts_left[key] -= 1
        if not self._parts_left[key]:
            del self._parts_left[key]
            self._forget(key)
        return ending

    def _repeat(self, part: str, course: _Course) -> Ending:
        self._model.replay(course.calls)
        self._count_repeat(part, course.names)
        if course.ending.step is None:
            return course.ending
        return course.ending._replace(step=next(self._parts.steps(part, course.passed)))

    def _record(self, part: str, key: bytes, conditions: object) -> Ending:
        self._forget(key)
        if self._remembered_steps + MAX_COURSE_STEPS > MAX_REMEMBERED_STEPS:
            return self._runs.follow(part, counts=True)

        calls = Calls(MAX_COURSE_STEPS)
        names = []
        passed = 0

        def count(step: LoggedStep, action: Any) -> None:
            nonlocal passed
            passed += 1
            self._runs.count_once(step, action)
            if not self._parts.is_shared(step.name):
                names.append(action_name(action))

        span = self._parts.shared_span(part)
        steps = self._parts.signatures.watched(self._parts.steps(part), calls.discard)
        with self._model.recording(calls):
            ending = follow(self._runs.started(span), steps, count)

        if calls.is_complete:
            if ending.action is not None:  # the line that violates a property is counted
                passed -= 1
            states = ending.search.states() if self._parts.shared_lines else None
            self._remembered[key] = _Course(conditions, calls, names, passed, ending, states)
            self._remembered_steps += 1 + calls.weight
        else:
            self._parts_left[key] = 1  # the others would fare no better
        return self._runs.continued(ending, span, self._runs.count_once)

    def _forget(self, key: bytes) -> None:
        if (course := self._remembered.pop(key, None)) is not None:
            self._remembered_steps -= 1 + course.calls.weight
