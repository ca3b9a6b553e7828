"""Calls one object of a user's state machine, and turns what it returns or raises into comparable values."""

import math
from collections.abc import Callable, Iterable
from contextlib import AbstractContextManager, nullcontext, suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Literal, NamedTuple

from msgspec import msgpack

from telegraft.harness.simulation.service.diagnosis import EXCEPTION, Diagnosis, described, shown
from telegraft.impl.embedded.machine import Context, takes_context
from telegraft.impl.embedded.values import CODEC_ERRORS, canonical, serialize
from telegraft.state_machine import Refused

Factory = Callable[[], Any]
Watch = Callable[[], AbstractContextManager[None]]


class Step(NamedTuple):
    """A serialized command with its context, or a query."""

    request: Any
    context: Context | None = None

    def __str__(self) -> str:
        if self.context is None:
            return f"query({shown(self.request)})"
        return f"apply({shown(msgpack.decode(self.request))})"


@dataclass(frozen=True)
class Result:
    """The end of a step. Equality ignores the order of dicts and sets, and the wording of errors, as nodes do."""

    kind: Literal["returned", "refused", "raised", "unserializable"]
    content: bytes
    text: str = field(compare=False)
    """A phrase such as "returns 3"."""
    data: bytes = field(default=b"", compare=False)
    """The serialized value that a client receives. It is a copy, because the result may be a part of the state."""
    value: Any = field(default=None, compare=False)
    error: BaseException | None = field(default=None, compare=False)


class Instance:
    """A new state machine. ``watch`` encloses the calls of its constructor, ``apply`` and ``query``."""

    def __init__(self, factory: Factory, watch: Watch = nullcontext) -> None:
        self._watch = watch
        with watch():
            self.machine = factory()
        self._takes_context = takes_context(self.machine)

    def _call_of(self, step: Step) -> Callable[[], Any]:
        if step.context is None:
            return partial(self.machine.query, step.request)
        apply = partial(self.machine.apply, msgpack.decode(step.request))
        return partial(apply, step.context) if self._takes_context else apply

    def run(self, step: Step) -> Result:
        call = self._call_of(step)
        try:
            with self._watch():
                value = call()
        except Refused as refusal:
            return Result("refused", b"", f"is refused ({shown(str(refusal))})", error=refusal)
        except (Exception, SystemExit) as error:
            return Result("raised", type(error).__name__.encode(), f"raises {described(error)}", error=error)

        try:
            received = msgpack.decode(serialize(value) if step.context else serialize(value, math.inf))
        except CODEC_ERRORS as error:
            return Result("unserializable", b"", f"returns {shown(value)}, which cannot be sent to a client: {error}")
        return Result("returned", canonical(value).data, f"returns {shown(value)}", msgpack.encode(received), value)

    def replay(self, steps: Iterable[Step]) -> None:
        """Apply the commands among steps whose results are already checked."""
        for step in steps:
            if step.context is not None:
                with suppress(Exception):
                    self._call_of(step)()

    def snapshot(self) -> bytes:
        data = _or_diagnosis("snapshot", self.machine.snapshot)
        try:
            return bytes(memoryview(data))
        except TypeError:
            raise Diagnosis(EXCEPTION, f"snapshot() returns {type(data).__name__}, but must return bytes") from None

    def restore(self, snapshot: bytes) -> Instance:
        _or_diagnosis("restore", partial(self.machine.restore, snapshot))
        return self

    def digest(self) -> bytes:
        """Return the result of ``state_digest`` in the encoding that nodes compare."""
        digest: bytes = _or_diagnosis("state_digest", lambda: canonical(self.machine.state_digest()).data)
        return digest


def _or_diagnosis(method: str, call: Callable[[], Any]) -> Any:
    try:
        return call()
    except (Exception, SystemExit) as error:
        raise Diagnosis(EXCEPTION, f"{method}() raises {described(error)}, which stops a node", error) from None
