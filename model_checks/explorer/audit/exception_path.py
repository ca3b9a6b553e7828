"""Finds the steps that lead to an exception in a model.

The exception has ended the search, perhaps in a worker. So the search runs again, up to the same size, with the one
invariant that the model does not raise. Its counterexample is the path.
"""

from collections.abc import Callable
from dataclasses import replace
from types import SimpleNamespace
from typing import Any

from telegraft.model_checks.explorer.audit.probe import Failure, Probe
from telegraft.model_checks.explorer.notation import action_text
from telegraft.model_checks.explorer.result import Path
from telegraft.model_checks.explorer.search.search_base import BaseSearch
from telegraft.model_checks.explorer.search.search_plan import SearchPlan
from telegraft.model_checks.explorer.snapshot import snapshot
from telegraft.model_checks.explorer.transitions.direct_system import DirectSystem, ExactSystem
from telegraft.model_checks.explorer.transitions.transition_system import MODEL_ERRORS, WorkerFailed
from telegraft.spec.language import Always


def with_path(error: BaseException, failed: BaseSearch, plan: SearchPlan, probe: Probe) -> BaseException | None:
    """Return the model's first exception like ``error``, with its path as a note, or None if there is none."""
    wanted = BaseException if isinstance(error, WorkerFailed) else type(error)

    def failures(state: Any) -> list[Failure]:
        return [each for each in probe.answers(state).failures if isinstance(each.error, wanted)]

    limits = replace(plan.limits, max_states=failed.distinct + 1)
    plan = replace(plan, limits=limits, witnesses=False, looks_beyond_bounds=False)
    kind = ExactSystem if isinstance(failed.system, ExactSystem) else DirectSystem
    try:
        system = kind(_without_exceptions(probe.specification), probe.constants, symmetry=failed.system.is_symmetric)
        search = plan.prepare(system, [Always("no exception", "", lambda constants, state: not failures(state))])
        plan.run(search)
    except MODEL_ERRORS:
        return None
    if search.path is None or not (found := failures(search.path.states[-1])):
        return None

    failure = min(found, key=lambda each: list(map(action_text, each.actions)))
    failure.error.add_note(_path_text(search.path, failure))
    return failure.error


def _path_text(path: Path, failure: Failure) -> str:
    lines = ["The path to this exception:", f"  0  initial state: {snapshot(path.states[0])}"]
    for number, (action, state) in enumerate(zip(path.actions, path.states[1:], strict=True), 1):
        lines.append(f"{number:3}  {action_text(action)} leads to {snapshot(state)}")
    lines += [f"{len(path.states):3}  {action_text(action)} raises it" for action in failure.actions]
    return "\n".join(lines)


def _without_exceptions(model: Any) -> Any:
    """Return a model in which a step that raises leads nowhere. Depth-first search steps before it checks."""
    lost = object()
    return SimpleNamespace(
        actions=_or_else([], lambda constants, state: list(model.actions(constants, state))),
        step=_or_else(lost, model.step),
        within=_or_else("exception", lambda c, state: "exception" if state is lost else model.within(c, state)),
        **{name: getattr(model, name) for name in ("initial", "permutations", "permute") if hasattr(model, name)},
    )


def _or_else(default: Any, function: Callable[..., Any]) -> Callable[..., Any]:
    def call(*arguments: Any) -> Any:
        try:
            return function(*arguments)
        except MODEL_ERRORS:
            return default

    return call
