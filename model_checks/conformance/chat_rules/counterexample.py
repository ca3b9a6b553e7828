"""Shrinks a trace on which the two sides differ, and prints it."""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing
from itertools import combinations, permutations, product
from typing import Any, NamedTuple

from linearizability import shrinking
from linearizability.limits import Exhausted
from telegraft.model_checks.conformance.chat_lockstep import Divergence, request_of
from telegraft.model_checks.conformance.chat_rules import steps
from telegraft.model_checks.conformance.chat_rules.executor import Executor
from telegraft.model_checks.conformance.chat_rules.steps import Step
from telegraft.spec import chat
from telegraft.spec.chat.account_types import InSession

MAX_WORK = 100_000
"""The work after which the shrinking of one trace stops, in replayed steps: about ten seconds."""

SETUP_WORK = 50
"""The work of opening a state machine."""

MAX_PAIRED_STEPS = 16
"""In traces up to this length, users are merged, and steps are removed in pairs, such as a departure and the return."""

MAX_MESSAGES_PER_WRITE = 2
"""The ban of a member appends two messages, as does the creation of a private chat."""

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
    replayed = replay(failure.trace)
    if replayed is None:
        return failure

    best = replayed
    work = 0

    def improves(candidate: list[Step]) -> bool:
        nonlocal best, work
        if work >= MAX_WORK:
            raise Exhausted("the budget for shrinking was spent")
        work += _work_of(candidate)
        found = replay(candidate)

        # The best trace ends before the last step if an earlier candidate differed sooner.
        if found is None or len(found.trace) > len(best.trace):
            return False
        best = found
        return True

    if not best.trace:  # the state machine did not start
        return best._replace(is_minimal=True)

    *earlier, last = best.trace
    shrinking.shrink(earlier, lambda rest: improves([*rest, last]), from_end=True)
    try:
        while any(map(improves, _candidates(list(best.trace)))):
            pass
    except Exhausted:
        return best
    return best._replace(is_minimal=True)


def _candidates(trace: list[Step]) -> Iterator[list[Step]]:
    """Yield traces with a simpler step, fewer steps or fewer users, and with the later steps adjusted to the change."""
    last = len(trace) - 1
    for at, step in enumerate(trace):
        replacements = [[simpler] for simpler in _simplifications(step)]
        if at < last:
            replacements.insert(0, [])
        for replacement, following in product(replacements, _renumberings(trace[at + 1 :])):
            yield trace[:at] + replacement + following
    if len(trace) <= MAX_PAIRED_STEPS:
        for pair in combinations(range(last), 2):
            yield [step for at, step in enumerate(trace) if at not in pair]
        for merged in _with_one_actor_fewer(trace):
            yield from _renumberings(merged)


def _renumberings(trace: list[Step]) -> Iterator[list[Step]]:
    """Yield the steps as they are, and as they refer to the same messages after earlier ones have left the chat."""
    yield trace
    if numbers := [seq for seq in _values_of(trace, "seq") if seq > 0]:
        for removed in range(1, MAX_MESSAGES_PER_WRITE + 1):
            yield _substituted(trace, "seq", {seq: seq - removed for seq in numbers})


def _with_one_actor_fewer(trace: list[Step]) -> Iterator[list[Step]]:
    """Yield traces in which one user takes over another's commands, so that the steps which set that one up can go."""
    for old, new in permutations(_values_of(trace, "actor"), 2):
        merged = _substituted(trace, "actor", {old: new})
        yield _substituted(merged, "user_id", {old: new})
        yield merged


def _values_of(trace: list[Step], field: str) -> list[int]:
    requests = [request_of(command) for step in trace for command in steps.commands_of(step)]
    return sorted({getattr(request, field) for request in requests if field in request._fields})


def _substituted(trace: list[Step], field: str, new_values: Mapping[int, int]) -> list[Step]:
    """Return the trace with other values in one field of its commands."""

    def substitute(part: Any) -> Any:
        if isinstance(part, steps.Write | steps.Batch):
            return part._replace(commands=tuple(map(substitute, part.commands)))
        if isinstance(part, steps.Query | InSession):
            return part._replace(command=substitute(part.command))
        if getattr(part, field, None) in new_values:
            return part._replace(**{field: new_values[getattr(part, field)]})
        return part

    return [substitute(step) for step in trace]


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
        if step.rules_version != chat.RULES_V11:
            yield step._replace(rules_version=chat.RULES_V11)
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
