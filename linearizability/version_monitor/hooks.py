"""Calls a model's ``step`` together with ``reply_version`` and ``state_version``, and notices if they disagree.

A mismatch turns the hooks off for the whole check, and becomes a warning. It is no error, because the search does not
need them, and a model may have methods of these names for another purpose.
"""

from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from operator import index
from typing import Any, TypeAlias

from linearizability.explanation.explanation import format_state
from linearizability.fast_check import Contradiction
from linearizability.history import OK, UNKNOWN, Operation
from linearizability.limits import Exhausted
from linearizability.message import sentences
from linearizability.model import Model, name_of
from linearizability.search.state_table import StateTable, is_unchanged
from linearizability.search.step_cache import UnhashableState
from linearizability.values import name_operation, shorten
from linearizability.verdict import Basis

PROMISE = (
    "This rests on the promise of the model's reply_version and state_version: every change raises the version, and a "
    "reply shows the version that its call leaves"
)

Versioned: TypeAlias = tuple[Any, int]
"""A state and its version."""


class Mismatch(Exception):
    """A hook breaks its promise. The arguments are its name and what it did."""


def resting_on_versions(core: tuple[Operation, ...], violation: str, *details: str) -> Contradiction:
    """Return a violation that only the versions show. Any of its replies may be impossible by itself."""
    return Contradiction(core, sentences(violation, *details, PROMISE), is_minimal=False, basis=Basis.VERSIONS)


class StepFailed(Exception):
    """``step`` has raised. That may be no mistake, since the search need not take the same step."""


class VersionHooks:
    """The hooks during one check. ``fault`` says why they are off, and ``doubt`` why a refutation was not trusted."""

    def __init__(self, model: Model[Any]) -> None:
        self.model = model
        self.fault = ""
        self.doubt = ""

    @contextmanager
    def testing(self) -> Iterator[None]:
        """End the block at a mismatch, and record that as the ``fault``."""
        try:
            yield
        except Mismatch as mismatch:
            hook, what = mismatch.args
            self.fault = (
                f"the {hook} of model {name_of(self.model)!r} is wrong, so versions cannot be used: {what}. "
                "Correct that method, or remove reply_version and state_version"
            )

    def versions_of(self, operations: Iterable[Operation], tick: Callable[[], None]) -> dict[int, int]:
        """Map the index of each operation that shows a version to that version."""
        versions = {}
        for op in operations:
            tick()
            if (version := self.shown_by(op)) is not None:
                versions[op.index] = version
        return versions

    def shown_by(self, op: Operation) -> int | None:
        """Return the version in the reply to an operation that certainly happened, or None."""
        if op.outcome is not OK or op.output is UNKNOWN:
            return None
        try:
            version = self.model.reply_version(op.input, op.output)
        except Exception as error:
            raise Mismatch("reply_version", f"it raised {shorten(repr(error))} for {self.name(op)}") from error
        return None if version is None else _integer("reply_version", version)

    def initial(self) -> Versioned:
        state = self.model.init()
        return state, self._version_of(state)

    def step(self, start: Versioned, op: Operation, shown: int | None, tick: Callable[[], None]) -> list[Versioned]:
        """Return the states after ``op``, whose reply has the version ``shown``. May raise ``Mismatch``.

        ``tick`` ends a generator that never stops. Between steps, the caller checks the deadline.
        """
        state, before = start
        try:
            successors = self.model.step(state, op.input, op.output)
            if type(successors) not in (list, tuple):
                successors = _collected(successors, tick)
        except Exhausted:
            raise
        except Exception as error:
            raise StepFailed from error

        found = []
        for successor in successors:
            after = before if successor is state else self._version_of(successor)
            if after <= before and successor is not state and not self._is_kept(state, successor, op):
                change = f"{self.name(op)} can change the state, taking its version from {before} to {after}"
                raise Mismatch("state_version", f"every change must raise the version, but {change}")
            if after < before:
                raise Mismatch("state_version", f"it returned {before} and {after} for equal states")
            if shown is not None and shown != after:
                what = f"{self.name(op)} shows version {shown}, but step lets it leave a state of version {after}"
                raise Mismatch("reply_version or state_version", what)
            found.append((successor, after))
        return found

    def number_in(self, table: StateTable, at: Versioned) -> int:
        """Return the number of a state. Raise ``UnhashableState`` if it cannot be hashed."""
        state, _ = at
        try:
            return table.number(state)
        except TypeError:
            raise UnhashableState(self.model, state) from None

    def name(self, op: Operation) -> str:
        """Name an operation in a sentence, even if the model cannot describe it."""
        try:
            return name_operation(op, self.model.describe_operation)
        except Exception:
            return name_operation(op, lambda op: Model.describe_operation(self.model, op))

    def describe(self, states: Iterable[Versioned]) -> str:
        """Describe states as alternatives. Return "" if the model cannot."""
        try:
            return " or ".join(format_state(self.model, state) for state, _ in states)
        except Exception:
            return ""

    def _is_kept(self, state: Any, successor: Any, op: Operation) -> bool:
        # As in the search, only a read may return the state in another form.
        return is_unchanged(state, successor, is_lenient=self.model.only_reads(op.input, op.output))

    def _version_of(self, state: Any) -> int:
        try:
            version = self.model.state_version(state)
        except Exception as error:
            raise Mismatch("state_version", f"it raised {shorten(repr(error))}") from error
        return version if type(version) is int else _integer("state_version", version)


def _integer(hook: str, version: Any) -> int:
    if type(version) is bool or not hasattr(version, "__index__"):
        raise Mismatch(hook, f"it returned {shorten(repr(version))}, which is not an integer")
    return index(version)


def _collected(states: Iterable[Any], tick: Callable[[], None]) -> list[Any]:
    """Return the states of a generator, which may never end."""
    found = []
    for state in states:
        tick()
        found.append(state)
    return found
