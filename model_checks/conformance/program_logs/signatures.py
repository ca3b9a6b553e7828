"""Tells which parts of a log take the same *course*: their lines agree in everything that the check reads.

That is all of a line but its number, the name of its part, and the values of keys such as ``time``. A key counts if a
surveyed action or state has a field of its name. The survey may miss a field, so ``watched`` verifies that choice.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import lru_cache
from hashlib import blake2b
from typing import Any

from telegraft.model_checks.conformance.program_logs.logged_step import LoggedStep, declared_fields
from telegraft.model_checks.conformance.program_logs.model import LogModel
from telegraft.model_checks.conformance.program_logs.reader import CACHED_LAYOUTS
from telegraft.model_checks.conformance.program_logs.stray_fields import namesakes, state_fields
from telegraft.model_checks.conformance.program_logs.values import folded

DIGEST_BYTES = 16


def digest(data: bytes) -> bytes:
    return blake2b(data, digest_size=DIGEST_BYTES).digest()


class Signatures:
    """Reduces the lines of a log that is split by ``field`` to what decides their course."""

    def __init__(self, model: LogModel, field: str) -> None:
        self._field = folded(field)
        self._parameters = {folded(name) for action in model.nearby for name in declared_fields(action)}
        self._state_fields = tuple({name: None for state in model.surveyed for name in state_fields(state)})
        self._layout = lru_cache(CACHED_LAYOUTS)(self._find_layout)

    def of(self, step: LoggedStep) -> bytes:
        """Return bytes that are equal only for lines that the check cannot tell apart."""
        layout, keys, names = self._layout(step.action, tuple(step.others), tuple(step.named))
        values = [step.positional, step.state, step.has_empty_state]
        for key in keys:
            values.append(step.others[key])
        for name in names:
            values.append(step.named[name])
        return layout + repr(values).encode()  # unlike ``==``, it tells 1 from true

    def watched(self, steps: Iterable[LoggedStep], on_miss: Callable[[], None]) -> Iterator[LoggedStep]:
        """Yield equal steps, and call ``on_miss`` if the check uses a value that their signatures lack."""
        for step in steps:
            _, keys, names = self._layout(step.action, tuple(step.others), tuple(step.named))
            named = step.named if len(names) == len(step.named) else _Watched(step.named, names, on_miss)
            yield step._replace(named=named, others=_Watched(step.others, keys, on_miss))

    def _find_layout(
        self, action: str, others: tuple[str, ...], named: tuple[str, ...]
    ) -> tuple[bytes, list[str], list[str]]:
        """Return a digest of these names, and those of ``others`` and of ``named`` whose values count."""
        of_state = {key for key, _, _ in namesakes(others, self._state_fields) if folded(key) != self._field}
        keys = [key for key in others if folded(key) in self._parameters or key in of_state]
        names = [name for name in named if folded(name) in self._parameters or folded(name) != self._field]
        return digest(repr((action, others, named)).encode()), keys, names


class _Watched(Mapping[str, Any]):
    def __init__(self, values: Mapping[str, Any], signed: list[str], on_miss: Callable[[], None]) -> None:
        self._values = values
        self._signed = signed
        self._on_miss = on_miss

    def __getitem__(self, key: str) -> Any:
        value = self._values[key]  # the signature tells which keys are absent
        if key not in self._signed:
            self._on_miss()
        return value

    def __contains__(self, key: object) -> bool:
        return key in self._values

    def __iter__(self) -> Iterator[str]:
        return iter(self._values)

    def __len__(self) -> int:
        return len(self._values)
