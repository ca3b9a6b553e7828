"""Shrinks a trace on which the two sides differ, and prints it."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import closing
from itertools import combinations
from typing import Any, NamedTuple

from model_checks.conformance.chat_lockstep import Divergence, request_of
from model_checks.conformance.chat_rules import steps
from model_checks.conformance.chat_rules.executor import Executor
from model_checks.conformance.chat_rules.steps import Step
from spec import chat

MAX_WORK = 100_000
"""The work after which the shrinking of one trace stops, in replayed steps: about ten seconds."""

SETUP_WORK = 50
"""The work of opening a state machine."""

MAX_PAIRED_STEPS = 16
"""In traces up to this length, steps are also removed in pairs, such as a departure and the return."""

MAX_CHARACTERS = 400
"""The length to which a step or a value is cut for display."""


class Counterexample(NamedTuple):
    trace: Sequence[Step]  # the sides differ at its last step
    responses: Sequence[object]  # to the steps before that
    divergence: Divergence
    is_minimal: bool = False

    def text(self) -> str:
        lines = []
        for number, step in enumerate(self.trace):
            lines.append(f"{number + 1:3}. {_cut(steps.describe(step))}")
            if number < len(self.responses) and self.responses[number] is not None:
                lines.append(f"       -> {_cut(self.responses[number])}")

        path, wanted, found = _narrowed(self.divergence.wanted, self.divergence.found)
        if path:
            lines.append(f"     the first difference is in {path}")
        lines.append(f"     specification: {_cut(wanted)}")
        lines.append(f"     state machine: {_cut(found)}")
        if not self.is_minimal:
            lines.append("A shorter sequence may exist: shrinking was turned off or reached its limit.")
        return "\n".join(lines)


def replay(trace: Sequence[Step]) -> Counterexample | None:
    """Execute a trace on a new state machine, up to the first difference."""
    responses: list[object] = []
    try:
        with closing(Executor()) as executor:
            for step in trace:
                responses.append(executor.execute(step))
    except Divergence as divergence:
        return Counterexample(trace[: len(responses) + 1], responses, divergence)
    return None


def shrink(failure: Counterexample) -> Counterexample:
    """Remove and simplify steps for as long as the sides still differ."""
    best = replay(failure.trace)
    if best is None:
        return failure

    work = 0
    chunk = len(best.trace)
    while work < MAX_WORK:
        for candidate, size in _candidates(list(best.trace), chunk):
            work += _work_of(candidate)
            if shorter := replay(candidate):
                best = shorter
                chunk = size
                break
            if work >= MAX_WORK:
                break
        else:
            return best._replace(is_minimal=True)
    return best


def _candidates(trace: list[Step], chunk: int) -> Iterator[tuple[list[Step], int]]:
    """Yield simpler traces, the boldest first, each with the size of the chunks to remove next."""
    last = len(trace) - 1
    while chunk:
        for end in range(last, 0, -chunk):
            yield trace[: max(end - chunk, 0)] + trace[end:], chunk
        chunk //= 2

    for at in range(last):
        following = [_one_message_earlier(step) for step in trace[at + 1 :]]
        if following != trace[at + 1 :]:
            yield trace[:at] + following, 1
    for at, step in enumerate(trace):
        for simpler in _simplifications(step):
            yield [*trace[:at], simpler, *trace[at + 1 :]], 1
    if len(trace) <= MAX_PAIRED_STEPS:
        for pair in combinations(range(last), 2):
            yield [step for at, step in enumerate(trace) if at not in pair], 1


def _one_message_earlier(step: Step) -> Step:
    """Return the step that refers to the same message after an earlier one is removed from the chat."""

    def renumbered(command: Any) -> Any:
        return command._replace(seq=command.seq - 1) if "seq" in command._fields else command

    if isinstance(step, steps.Write):
        return step._replace(commands=tuple(map(renumbered, step.commands)))
    return step


def _simplifications(step: Step) -> Iterator[Step]:
    if isinstance(step, steps.Write | steps.Batch):
        if len(step.commands) > 1:
            for at in range(len(step.commands)):
                yield step._replace(commands=step.commands[:at] + step.commands[at + 1 :])
        without_sessions = tuple(map(request_of, step.commands))
        if without_sessions != step.commands:
            yield step._replace(commands=without_sessions)
    if isinstance(step, steps.Write):
        if step.step_limit:
            yield step._replace(step_limit=0)
        if step.rules_version != chat.RULES_V6:
            yield step._replace(rules_version=chat.RULES_V6)
    if isinstance(step, steps.Query) and request_of(step.command) is not step.command:
        yield steps.Query(request_of(step.command))


def _work_of(trace: Sequence[Step]) -> int:
    preloaded = sum(step.copies for step in trace if isinstance(step, steps.Preload))
    waited_ms = max((step.stamp_ms for step in trace if isinstance(step, steps.WaitUntil)), default=0)
    return SETUP_WORK + len(trace) + preloaded // 10 + waited_ms // chat.LOG_TIME_STEP_MS


def _narrowed(wanted: Any, found: Any) -> tuple[str, object, object]:
    """Descend into two values that are too long to show. Return the path to their first difference, and its values."""
    path = ""
    while isinstance(wanted, tuple) and type(wanted) is type(found):
        if max(len(str(wanted)), len(str(found))) <= MAX_CHARACTERS:
            break
        at = next(n for n in range(len(wanted) + 1) if wanted[n : n + 1] != found[n : n + 1])
        path += f".{wanted._fields[at]}" if hasattr(wanted, "_fields") else f"[{at}]"
        wanted = wanted[at] if at < len(wanted) else "nothing"
        found = found[at] if at < len(found) else "nothing"
    return path, wanted, found


def _cut(value: object) -> str:
    text = str(value)
    return text if len(text) <= MAX_CHARACTERS else f"{text[:MAX_CHARACTERS]}..."
