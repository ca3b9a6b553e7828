"""Explains why no state of the model fits a line of a log."""

import re
import unicodedata
from collections.abc import Iterator
from typing import Any, NamedTuple

from telegraft.model_checks.conformance.program_logs.logged_step import LoggedStep, json_text
from telegraft.model_checks.conformance.program_logs.search import Candidate, Search
from telegraft.model_checks.conformance.program_logs.values import (
    class_key,
    distinct_text,
    matches,
    names_other_class,
    record_fields,
    resolve,
)
from telegraft.model_checks.counterexamples.disabled_actions import Enablement, actions_near, explain_action
from telegraft.model_checks.explorer.notation import (
    NotationError,
    action_name,
    action_parameters,
    action_text,
    fields_of,
    suggestion,
    usage_of,
)

UNNAMED_GUARD = "actions() does not offer it here (to name the guard, raise Disabled in step())"
UNKNOWN_ARGUMENTS = "actions() offers these arguments in no state that was searched (do --constants fit the program?)"


class Diagnosis(NamedTuple):
    """Why a line does not fit. ``shown`` is the state to which ``reason`` and the first of ``guards`` apply."""

    reason: str
    shown: Candidate
    guards: tuple[str, ...] = ()


def diagnose(search: Search, step: LoggedStep) -> Diagnosis:
    """Explain the step at which a search stopped. Raises ``NotationError`` if the line is malformed for this model."""
    successors = [(candidate, action, after) for candidate, action, after, _ in search.successors(step)]
    if not successors:
        return _disabled_action(search, step)

    # A state of another class may well have other fields.
    states = [after for _, _, after in successors if not _is_of_other_class(step.state, after)]
    known = {name for after in states for name in fields_of(after) or ()}
    if known and isinstance(step.state, dict):
        for key in step.state:
            if key != class_key(known) and resolve(key, known) is None:
                raise NotationError(f"the state has no field {key!r}: {suggestion(key, known)}")

    candidate, action, after = min(successors, key=lambda each: len(list(_differences(step.state, each[2]))))
    return Diagnosis(f"after {action_text(action)}, {'; '.join(_differences(step.state, after))}", candidate)


def _is_of_other_class(logged: Any, value: Any) -> bool:
    fields = fields_of(value)
    return fields is not None and isinstance(logged, dict) and names_other_class(logged, type(value), fields)


def _differences(logged: Any, value: Any, place: str = "state") -> Iterator[str]:
    if matches(logged, value):
        return
    fields = fields_of(value)
    if fields is None or not isinstance(logged, dict) or _is_of_other_class(logged, value):
        hint = _notation_hint(logged, value)
        yield f"{place} is {json_text(logged)} in the log, but {distinct_text(value, logged)} in the model{hint}"
        return

    for key, inner in logged.items():
        name = resolve(key, fields)
        if name is not None:
            yield from _differences(inner, fields[name], f"{place}.{name}")
        elif key != class_key(fields):
            yield f"{place} has no field {key!r} in the model"


def _notation_hint(logged: Any, value: Any) -> str:
    """Say how to log a value that the program has probably meant."""
    fields = record_fields(value)
    name = type(value).__name__
    if fields is not None and isinstance(logged, str) and resolve(logged.partition("(")[0], [name]):
        rest = ", followed by its fields" if fields else ""
        return f" (a record is logged as an object: {json_text({class_key(fields): name})}{rest})"
    return " (JavaScript writes every Set and Map as {}; log [...value])" if logged == {} else ""


def _disabled_action(search: Search, step: LoggedStep) -> Diagnosis:
    model = search.model
    candidates = [each for each in search.candidates if each.violated is None] or search.candidates

    # An action that comes too early is enabled a little later.
    ahead = actions_near(model.instance, [each.state for each in candidates])
    model.learn(ahead)
    name = resolve(step.action, model.names) or resolve(step.name, model.names)
    if name is None:
        hint = suggestion(step.name, model.names)
        return Diagnosis(f"{step.text()} is not enabled, and no action of that name was found: {hint}", candidates[0])

    examples = [each for each in (*ahead, *model.examples.values(), *model.nearby) if action_name(each) == name]
    action = name if name == step.action != step.name else _denoted_action(step, examples)
    if action is None:
        return Diagnosis(f"{step.text()} is not enabled: actions() does not offer it here", candidates[0])

    # States with the fewest silent steps come first, because they assume the least.
    guards: dict[str, Candidate] = {}
    for candidate in candidates:
        explanation = explain_action(model.instance, candidate.state, action)
        if explanation.enablement is Enablement.DISABLED:
            guards.setdefault(explanation.reason, candidate)

    hint = _spelling_hint(action, examples)
    if not guards and not hint and action not in examples:
        return Diagnosis(
            f"{action_text(action, text=distinct_text)} is not enabled: {UNKNOWN_ARGUMENTS}", candidates[0]
        )

    guard, shown = next(iter(guards.items()), (UNNAMED_GUARD, candidates[0]))
    reason = f"{action_text(action, text=distinct_text)} is not enabled; the guard that failed: {guard}"
    return Diagnosis(reason + hint, shown, tuple(guards))


def _spelling_hint(action: Any, examples: list[Any]) -> str:
    """Point out an action that differs only in case or punctuation. Strings are data, so it does not match."""

    def words(one: Any) -> list[str]:
        return re.findall(r"-?\w+", unicodedata.normalize("NFKC", action_text(one)).casefold())

    similar = [example for example in examples if words(example) == words(action)]
    return f"; did you mean {action_text(similar[0])}?" if similar and action not in similar else ""


def _denoted_action(step: LoggedStep, examples: list[Any]) -> Any:
    """Return the action that a step denotes, or None. Raises ``NotationError`` if it has other parameters."""
    fitting = [example for example in examples if any(step.bindings(example))]
    has_fixed_parameters = len({tuple(action_parameters(example)) for example in examples}) == 1
    if not fitting and has_fixed_parameters:
        raise NotationError(f'{usage_of(examples[0])}; write "_" for an argument that the program does not know')

    for example in fitting:
        if step.denotes(example):
            return example
    return next((action for action in map(step.built_like, fitting) if action is not None), None)
