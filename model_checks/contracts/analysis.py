"""One exploration: all paths of a contract, with CrossHair.

Theory of operation
-------------------
A contract is explored path by path: each starts with symbols for all parameters, forks wherever a branch depends on
them, and remembers what has been tried. Values outside of the ``pre:`` bounds end a path at once. A path that returns
False, or raises, ends the exploration: the solver is asked for numbers that lead there, and then the contract is called
with those numbers in plain Python. They are a counterexample only if it fails there, too: CrossHair has been wrong, for
example with slices of empty lists.

CrossHair's own command cannot be used: it constructs objects in a way that msgspec's structs do not allow, and it
reports counterexamples as text. So this module uses CrossHair's internal functions, in the exact release that
``constraints.txt`` pins.

The budget counts processor time, so a busy machine changes no verdict.
"""

from __future__ import annotations

import inspect
import sys
from collections import Counter
from collections.abc import Callable
from inspect import BoundArguments

from model_checks.contracts.contract import CONFIRMED, NO_COUNTEREXAMPLE, REFUTED, UNKNOWN, Contract, Explored, Numbers
from model_checks.mutants import planted

try:
    import crosshair.core_and_libs as crosshair  # with it, CrossHair learns of the standard library
    from crosshair.condition_parser import Conditions, condition_parser
    from crosshair.core import deep_realize, explore_paths
    from crosshair.fnutil import FunctionInfo
    from crosshair.options import DEFAULT_OPTIONS, AnalysisKind, AnalysisOptionSet
    from crosshair.statespace import RootNode, StateSpace, VerificationStatus
    from crosshair.tracers import NoTracing
except ModuleNotFoundError as error:
    raise ModuleNotFoundError(
        f"contracts are explored with crosshair-tool, which is not installed ({error}): "
        "install the project with its extra `dev`, as `make setup` does",
        name=error.name,
    ) from error

assert crosshair is not None

PATH_BUDGET_S = 10.0
"""Processor seconds for one path, including the solver. Paths of the contracts take milliseconds; a path on which the
solver takes longer than this is unknown."""


KINDS = (int, bool, list[int])
"""The types that a parameter may have. Lists are expensive: no contract of the catalogue has one."""


def explore(contract: Contract, budget_s: float, bug: str = "") -> Explored:
    """Explore a contract; with the name of a planted ``bug``, with that in place."""
    if not bug:
        return _explore(contract.predicate, budget_s)
    (wrong,) = (one for one in contract.planted if one.name == bug)
    with planted(wrong):
        exploration = _explore(contract.predicate, budget_s)
    return exploration if exploration.counterexample is None else _told_apart(contract, exploration)


def _told_apart(contract: Contract, exploration: Explored) -> Explored:
    """A counterexample to a planted bug proves nothing if it also refutes the code without the bug."""
    assert exploration.counterexample is not None
    holds, answer = _called(contract.predicate, exploration.counterexample)
    if holds:
        return exploration
    return exploration._replace(outcome=UNKNOWN, reason=f"without the bug, too, the contract {answer}")


def _explore(predicate: Callable[..., bool], budget_s: float) -> Explored:
    conditions, reason = _conditions(predicate)
    if conditions is None:
        return Explored(UNKNOWN, 0, reason=reason)
    followed = 0
    failing: Numbers | None = None

    def path(arguments: BoundArguments) -> bool | None:
        """None outside of the bounds. Symbolic values are decided here, while the exploration can still fork."""
        for condition in conditions.pre:
            assert condition.evaluate is not None
            if not condition.evaluate(arguments.arguments):
                return None
        if predicate(*arguments.args, **arguments.kwargs):  # noqa: SIM103 (the answer may be a symbol, and is decided by this)
            return True
        return False

    def ended(
        space: StateSpace,
        before: BoundArguments,
        after: BoundArguments,
        answer: bool | None,
        error: BaseException | None,
        stack: object,
    ) -> bool:
        """Whether to stop: with the first path that fails."""
        nonlocal followed, failing
        if error is None and answer is not False:
            followed += answer is True
            return False
        followed += 1
        space.detach_path()
        with NoTracing():  # type: ignore[no-untyped-call]
            failing = dict(deep_realize(before).arguments)
        return True

    statistics: Counter[str] = Counter()
    options = DEFAULT_OPTIONS.overlay(
        AnalysisOptionSet(
            analysis_kind=[AnalysisKind.PEP316],
            per_condition_timeout=budget_s,
            per_path_timeout=min(PATH_BUDGET_S, budget_s),
            stats=statistics,
        )
    )
    root = RootNode()
    explore_paths(path, conditions.sig, options, root, ended)

    if failing is not None:
        holds, answer = _called(predicate, failing)
        outside = [condition for condition in conditions.pre if not condition.evaluate(failing)]  # type: ignore[misc]
        if outside:
            reason = f"CrossHair's counterexample {_numbers(failing)} is out of bounds: {outside[0].expr_source}"
            return Explored(UNKNOWN, followed, reason=reason)
        if holds:
            reason = f"CrossHair's counterexample {_numbers(failing)} is none: in plain Python the contract {answer}"
            return Explored(UNKNOWN, followed, reason=reason)
        return Explored(REFUTED, followed, counterexample=failing, answer=answer)
    if followed == 0:
        reason = "no path within the bounds was followed to its end: they may exclude everything, or the budget is less"
        return Explored(UNKNOWN, 0, reason=f"{reason} than one path needs")
    complete = bool(statistics["exhaustion"]) and _status(root) is VerificationStatus.CONFIRMED
    return Explored(CONFIRMED if complete else NO_COUNTEREXAMPLE, followed)


def _conditions(predicate: Callable[..., bool]) -> tuple[Conditions | None, str]:
    """The parsed contract, or why there is none."""
    if any(kind not in KINDS for kind in _kinds(predicate)):
        return None, "its parameters are not all ints, bools or lists of ints"
    with condition_parser([AnalysisKind.PEP316]) as parser:
        conditions = parser.get_fn_conditions(FunctionInfo.from_fn(predicate))
    if conditions is None or not conditions.has_any():
        return None, "no contract found: its docstring has no line `post: _`"
    for message in conditions.syntax_messages():
        return None, f"its contract cannot be read: {message.message}"
    if [condition.expr_source for condition in conditions.post] != ["_"]:
        return None, "no contract found: its docstring must have the line `post: _`, and no other `post:`"
    return conditions, ""


def _kinds(predicate: Callable[..., bool]) -> list[object]:
    return [parameter.annotation for parameter in inspect.signature(predicate, eval_str=True).parameters.values()]


def _status(root: RootNode) -> VerificationStatus | None:
    status: VerificationStatus | None = root.child.get_result().verification_status
    return status


def _called(predicate: Callable[..., bool], numbers: Numbers) -> tuple[bool, str]:
    """Call the contract with these numbers in plain Python. Returns whether it holds, and its answer in words."""
    assert sys.gettrace() is None
    try:
        answer = predicate(**numbers)
    except Exception as error:
        return False, f"raises {type(error).__name__}: {error}".removesuffix(": ")
    return bool(answer), f"says {answer}"


def _numbers(numbers: Numbers) -> str:
    return ", ".join(f"{name}={value}" for name, value in numbers.items())
