"""The general linearizability search for any model: exact, and exponential in the worst case.

There are two independent engines, so that tests can compare them: ``just_in_time`` (the default) and ``wing_gong`` (the
published algorithm without refinements). ``guided_search`` and ``read_sources`` extend the first for transactions on
registers. ``witness`` replays every order found. ``frontier`` and ``resumed_search`` support growing histories.
``outages`` and ``dives`` help the default engine through calls that timed out together.
"""

from collections.abc import Callable, Sequence
from typing import Any, Literal, Protocol, TypeAlias

from linearizability.history import Operation
from linearizability.limits import Limits
from linearizability.model import Model, ModelError
from linearizability.search.guided_search import GuidedSearch
from linearizability.search.just_in_time import Furthest
from linearizability.search.step_cache import Steps
from linearizability.subclass_overrides import has_built_in_step
from linearizability.verdict import Verdict
lazy from linearizability.search.wing_gong import WingGong


class Engine(Protocol):
    """The interface of a search for a linearization of one partition of a history.

    ``verdict`` is ``unknown`` until the search ends. ``explained`` counts the returns (responses, in time order) that
    the best order so far makes legal, and ``configurations`` counts the search states visited.
    """

    verdict: Verdict
    explained: int
    configurations: int

    @property
    def events(self) -> int:
        """The number of operation returns (responses) in the partition."""

    @property
    def offending(self) -> Operation | None:
        """The earliest-returning operation that no order tried so far makes legal. May be None until ``locate``."""

    def run(self, moves: int) -> bool:
        """Search for up to ``moves`` steps and return whether the search has ended. ``Exhausted`` also ends it."""

    def order(self) -> list[Operation]:
        """Return the linearization. Requires the verdict ``valid``."""

    def furthest(self) -> Furthest | None:
        """Return the order that explains the most returns, if some return is unexplained and the engine knows it."""

    def release(self) -> None:
        """Free what only searching and ``order`` need, so that the next partition reuses the memory."""

    def locate(self) -> None:
        """Set ``offending`` to the operation at whose return the history becomes invalid. Requires ``invalid``.

        After ``Exhausted``, the history is invalid up to ``offending``, but that return may not be the earliest.
        """


EngineType: TypeAlias = Callable[[Model[Any], Sequence[Operation], Limits], Engine]

EngineName: TypeAlias = Literal["just-in-time", "wing-gong-lowe"]


def _wing_gong(model: Model[Any], operations: Sequence[Operation], limits: Limits) -> Engine:
    return WingGong(model, operations, limits)


ENGINES: dict[str, EngineType] = {
    "just-in-time": GuidedSearch,
    "wing-gong-lowe": _wing_gong,
}

DEFAULT_ENGINE: EngineName = "just-in-time"

MAX_SHARED_ENTRIES = 4_096
"""A step cache with more states and classes than this is not passed on: its partitions have little in common."""


def find_engine(name: str) -> EngineType:
    """Return the engine with this name. Raise ``ModelError`` if there is none."""
    if name not in ENGINES:
        raise ModelError(f"unknown engine {name!r}; expected one of {', '.join(ENGINES)}")
    return ENGINES[name]


class Searches:
    """Starts the searches of one history's partitions.

    Keys often have the same few values, so the default engine shares its step cache between them. It does not for a
    user's model, which may have states in different partitions that are equal but behave differently, like 1 and True.
    """

    def __init__(self, engine: EngineType, model: Model[Any], limits: Limits) -> None:
        self._engine = engine
        self._model = model
        self._limits = limits
        self._steps = Steps(model, limits.tick) if engine is GuidedSearch and has_built_in_step(model) else None

    def start(self, operations: Sequence[Operation]) -> Engine:
        """Return a new search of one partition. May raise ``Exhausted``."""
        if self._steps is None:
            return self._engine(self._model, operations, self._limits)
        if len(self._steps.states) + len(self._steps.table) > MAX_SHARED_ENTRIES:
            self._steps = Steps(self._model, self._limits.tick)
        return GuidedSearch(self._model, operations, self._limits, self._steps)
