"""Paths of the small specification, by their actions."""

from typing import Any

from telegraft.model_checks.counterexamples.tests import lock
from telegraft.model_checks.counterexamples.tests.lock import (
    Ask,
    Constants,
    Drop,
    Duplicate,
    Give,
    Leave,
    Request,
    Take,
    Token,
    Use,
)
from telegraft.model_checks.explorer.result import Path

BUGGY = Constants(keeps_token=True)
LOSSY = Constants(lossy=True)
FORGETFUL = Constants(forgets_log=True)


def walk(constants: Constants, *actions: Any, loop: int | None = None) -> Path:
    """The path of these actions from the initial state; with ``loop``, the last one leads back to that state."""
    states = list(lock.initial(constants))
    for action in actions:
        states.append(lock.step(constants, states[-1], action))
    if loop is None:
        return Path(tuple(states), actions)
    assert states[-1] == states[loop], "the last action leads back"
    return Path(tuple(states[:-1]), actions, loop)


REQUEST = Request(2, 1)


def two_holders() -> Path:
    """Mutual exclusion broken, by the shortest path: five steps."""
    return walk(BUGGY, Ask(2, 1), Give(1, REQUEST), Take(Token(1, 2, 0)), Use(1), Use(2))


def never_served() -> Path:
    """A request that is lost again and again."""
    return walk(LOSSY, Ask(2, 1), Drop(REQUEST), Ask(2, 1), loop=1)


def doubled() -> Path:
    """A request that comes twice, and a token that goes round."""
    return walk(
        LOSSY,
        Ask(2, 1),
        Duplicate(REQUEST),
        Give(1, REQUEST),
        Take(Token(1, 2, 0)),
        Use(2),
        Leave(2),
        Ask(1, 2),
        Drop(REQUEST),
        Give(2, Request(1, 2)),
        Take(Token(2, 1, 1)),
    )


def overwritten() -> Path:
    """An entry of a log that disappears."""
    return walk(FORGETFUL, Use(1), Leave(1), Use(1))
