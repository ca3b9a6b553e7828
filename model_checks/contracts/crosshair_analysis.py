"""Explores all paths of one contract with CrossHair. No other module imports CrossHair.

A path that returns False or raises ends the exploration. Its inputs count as a counterexample only if they also fail in
plain Python, because CrossHair has been wrong, for example on slices of empty lists.

CrossHair's command line cannot construct msgspec structs and reports counterexamples only as text, so this module uses
the internals of the release that ``constraints.txt`` pins. Budgets are in CPU time, so machine load does not change
verdicts.
"""

import inspect
import sys
from collections.abc import Callable
from inspect import BoundArguments

from telegraft.model_checks.contracts.contract import (
    CONFIRMED,
    NO_COUNTEREXAMPLE,
    REFUTED,
    UNKNOWN,
    Arguments,
    Contract,
    Exploration,
    format_arguments,
)
from telegraft.model_checks.mutants import injected

try:
    import crosshair.core_and_libs as crosshair  # registers CrossHair's models of the standard library
    from crosshair.condition_parser import Conditions, condition_parser
    from crosshair.core import deep_realize, explore_paths
    from crosshair.fnutil import FunctionInfo
    from crosshair.options import DEFAULT_OPTIONS, AnalysisKind, AnalysisOptionSet
    from crosshair.statespace import RootNode, StateSpace, VerificationStatus
    from crosshair.tracers import NoTracing
except ModuleNotFoundError as error:
    raise ModuleNotFoundError(
        f"contracts are explored with crosshair-tool, which is not installed ({error}): "
        "install the project with its extra `verify`, or run `make setup`",
        name=error.name,
    ) from error

assert crosshair is not None

PATH_BUDGET_S = 10.0
"""CPU time for one path, including the solver. Paths normally take milliseconds; a slower one is unknown."""


PARAMETER_TYPES = (int, bool, list[int])
"""Allowed parameter types. Lists are expensive, and no built-in contract uses one."""


def explore(contract: Contract, budget_s: float, bug: str = "") -> Exploration:
    """Explore a contract, with the named bug injected if one is given."""
    if not bug:
        return _explore(contract.predicate, budget_s)
    (wrong,) = (one for one in contract.bugs if one.name == bug)
    with injected(wrong):
        exploration = _explore(contract.predicate, budget_s)
    if exploration.counterexample is not None:
        holds, answer = _call_concretely(contract.predicate, exploration.counterexample)
        if not holds:
            return exploration._replace(outcome=UNKNOWN, reason=f"even without the bug, the contract {answer}")
    return exploration


def _explore(predicate: Callable[..., bool], budget_s: float) -> Exploration:
    conditions, reason = _conditions(predicate)
    if conditions is None:
        return Exploration(UNKNOWN, 0, reason=reason)
    followed = 0
    failing: Arguments | None = None

    def path(arguments: BoundArguments) -> bool | None:
        """Evaluate the contract on one execution path, or return None if a precondition is false. Symbolic results are
        made concrete here, while CrossHair can still fork the path."""
        for condition in conditions.pre:
            assert condition.evaluate is not None
            if not condition.evaluate(arguments.arguments):
                return None
        if predicate(*arguments.args, **arguments.kwargs):  # noqa: SIM103 (forces a symbolic result to a concrete one)
            return True
        return False

    def on_path_end(
        space: StateSpace,
        before: BoundArguments,
        after: BoundArguments,
        answer: bool | None,
        error: BaseException | None,
        stack: object,
    ) -> bool | None:
        """Record a finished path. Return True for a failure, and None to go on."""
        nonlocal followed, failing
        if error is None and answer is not False:
            followed += answer is True
            return None
        followed += 1
        space.detach_path()
        with NoTracing():  # type: ignore[no-untyped-call]
            failing = dict(deep_realize(before).arguments)
        return True

    options = DEFAULT_OPTIONS.overlay(
        AnalysisOptionSet(
            analysis_kind=[AnalysisKind.PEP316],
            per_condition_timeout=budget_s,
            per_path_timeout=min(PATH_BUDGET_S, budget_s),
        )
    )
    root = RootNode()
    paths = explore_paths(path, conditions.sig, options, root, on_path_end)
    next(iter(paths), None)  # up to the first failure

    if failing is not None:
        holds, answer = _call_concretely(predicate, failing)
        outside = [condition for condition in conditions.pre if not condition.evaluate(failing)]  # type: ignore[misc]
        if outside:
            reason = (
                f"CrossHair's counterexample {format_arguments(failing)} is out of bounds: {outside[0].expr_source}"
            )
            return Exploration(UNKNOWN, followed, reason=reason)
        if holds:
            arguments = format_arguments(failing)
            reason = f"CrossHair's counterexample {arguments} is spurious: in plain Python the contract {answer}"
            return Exploration(UNKNOWN, followed, reason=reason)
        return Exploration(REFUTED, followed, counterexample=failing, answer=answer)
    if followed == 0:
        reason = (
            "no path within the bounds was completed: the bounds may exclude everything, or the budget is too small"
        )
        return Exploration(UNKNOWN, 0, reason=reason)
    status = root.child.get_status() if paths.exhausted else None
    complete = status is VerificationStatus.CONFIRMED
    return Exploration(CONFIRMED if complete else NO_COUNTEREXAMPLE, followed)


def _conditions(predicate: Callable[..., bool]) -> tuple[Conditions | None, str]:
    """Return the parsed contract, or None and the reason."""
    parameters = inspect.signature(predicate).parameters.values()
    if any(parameter.annotation not in PARAMETER_TYPES for parameter in parameters):
        return None, "its parameters are not all ints, bools or lists of ints"
    with condition_parser([AnalysisKind.PEP316]) as parser:
        conditions = parser.get_fn_conditions(FunctionInfo.from_fn(predicate))
    if conditions is None or not conditions.has_any():
        return None, "no contract found: its docstring has no line `post: _`"
    for message in conditions.syntax_messages():
        return None, f"its contract cannot be parsed: {message.message}"
    if [condition.expr_source for condition in conditions.post] != ["_"]:
        return None, "no contract found: its docstring must have the line `post: _`, and no other `post:`"
    return conditions, ""


def _call_concretely(predicate: Callable[..., bool], arguments: Arguments) -> tuple[bool, str]:
    """Call the predicate in plain Python. Return whether it holds, and a description of its result."""
    assert sys.gettrace() is None
    try:
        answer = predicate(**arguments)
    except Exception as error:
        return False, f"raises {type(error).__name__}: {error}".removesuffix(": ")
    return bool(answer), f"says {answer}"
