"""Recording concurrent calls on any object, in the process that makes them.

    recording = Recording("queue", names={"put": "enqueue", "get_nowait": "dequeue"}, raised={queue.Empty: None})
    shared = recording.of(queue.Queue())
    ...                                # threads or tasks call shared.put(1), shared.get_nowait()
    failure = recording.failure()      # None, or why this cannot be explained

Theory of operation
-------------------
``of`` returns a stand-in that forwards every call and records it: the caller, the request, the reply, and the instants
of both. Instants are the numbers of one shared counter, so no two are equal. One is taken before the call is forwarded
and one after it has returned, so the recorded interval contains the real one.

*The caller* is the trio or asyncio task that awaits the result, or else the thread. *The request* is ``(name, value)``;
the value is None without an argument, the argument if there is one, a tuple of several. An argument passed by name
counts as if it had been passed by position; those without a position are in a dictionary after the others.

*The reply* is the returned or awaited value. An exception leaves the outcome unknown, because the call may have had its
effect all the same, unless ``raised`` says what its type means: a reply, or ``Outcome.FAIL`` for "it certainly did not
happen". Lists, dictionaries and sets are copied, since they may change later.

The object must start with the model's initial value, or with ``initial``, and all concurrent use of it must go through
the stand-in.
"""

from __future__ import annotations

import asyncio
import inspect
import sys
import threading
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import suppress
from dataclasses import replace
from typing import Any, TypeVar, cast

from linearizability.checker import check
from linearizability.history import UNKNOWN, Operation, Outcome
from linearizability.model import Model
from linearizability.models import find
from linearizability.text_timeline import drawn
from linearizability.verdict import Result, Verdict, checked

T = TypeVar("T")

DEADLINE_S = 30.0
"""Seconds for the check of a recording; a test whose recording takes longer fails and says so."""


class Recording:
    """The calls on one object, and whether ``model`` (or the model of this name) explains them.

    ``names``   the methods to record, each with its operation of the model; None: all whose name does not begin with an
                underscore, under their own names. Other calls are forwarded without being recorded.
    ``raised``  the meaning of an exception, by its type: a reply, or ``Outcome.FAIL``. The first type that fits counts.
    ``initial`` the object's value before the first call, as for ``check``.
    """

    def __init__(
        self,
        model: Model[Any] | str,
        *,
        names: Mapping[str, str] | None = None,
        raised: Mapping[type[BaseException], Any] | None = None,
        initial: Any = None,
    ) -> None:
        self.model = find(model) if isinstance(model, str) else model
        self._initial = initial
        self._names = names
        self._raised = dict(raised or {})
        self._lock = threading.Lock()
        self._instant = 0
        self._processes: dict[Any, int] = {}
        self._operations: list[Operation] = []  # by index; replaced when they end

    def of(self, subject: T) -> T:
        """A stand-in for the object that is to be called in its place."""
        return cast("T", Recorded(subject, self))

    def operations(self) -> list[Operation]:
        """The operations recorded so far; calls that are still open are pending."""
        with self._lock:
            return list(self._operations)

    def check(self, deadline_s: float | None = DEADLINE_S) -> Result:
        """The verdict on the operations recorded so far. Raises what ``check`` raises."""
        return check(self.model, self.operations(), deadline_s=deadline_s, initial=self._initial)

    def failure(self, deadline_s: float | None = DEADLINE_S) -> str | None:
        """The reason, in some lines, why the recording is not known to be linearizable; None if it is."""
        result = self.check(deadline_s)
        if result.verdict is Verdict.VALID:
            return None
        if result.verdict is Verdict.UNKNOWN:
            return f"not known to be linearizable ({checked(result)}): {result.progress}"
        lines = [f"not linearizable ({checked(result)})", result.reason]
        if result.core:
            lines += ["", *drawn(result.core, self.model.describe_operation)]
        return "\n".join(lines)

    def operation_of(self, method: str) -> str | None:
        """The operation as which calls of this method are recorded; None if they are not recorded."""
        if self._names is not None:
            return self._names.get(method)
        return None if method.startswith("_") else method

    def call(
        self,
        operation: str,
        call: Callable[..., Any],
        args: tuple[Any, ...],
        named: dict[str, Any],
        *,
        has_reply: bool = True,
    ) -> Any:
        """Make a call and record it. If its result has to be awaited, the reply is recorded after that.

        If ``has_reply`` is False, or the object returns itself, None is recorded as the reply.
        """
        index = self._called((operation, copied(_value_of(*_by_position(call, args, named)))))
        try:
            found = call(*args, **named)
        except BaseException as error:
            self._failed(index, error)
            raise
        if inspect.isawaitable(found):
            return self._awaited(index, found, call, has_reply)
        self._ended(index, Outcome.OK, _reply(found, call) if has_reply else None)
        return found

    async def _awaited(self, index: int, waiting: Awaitable[Any], call: Callable[..., Any], has_reply: bool) -> Any:
        self._taken_over(index)
        try:
            found = await waiting
        except BaseException as error:
            self._failed(index, error)
            raise
        self._ended(index, Outcome.OK, _reply(found, call) if has_reply else None)
        return found

    def _called(self, input: tuple[str, Any]) -> int:
        who = _caller()
        with self._lock:
            self._instant += 1
            process = self._processes.setdefault(who, len(self._processes))
            index = len(self._operations)
            self._operations.append(Operation(index, process, self._instant, None, input, UNKNOWN, Outcome.PENDING))
        return index

    def _taken_over(self, index: int) -> None:
        """Assign the call to the task that awaits it, which need not be the one that made it."""
        who = _caller()
        with self._lock:
            process = self._processes.setdefault(who, len(self._processes))
            self._operations[index] = replace(self._operations[index], process=process)

    def _failed(self, index: int, error: BaseException) -> None:
        for kind, meaning in self._raised.items():
            if isinstance(error, kind):
                if meaning is Outcome.FAIL:
                    self._ended(index, Outcome.FAIL, UNKNOWN)
                else:
                    self._ended(index, Outcome.OK, meaning)
                return
        self._ended(index, Outcome.UNKNOWN, UNKNOWN)

    def _ended(self, index: int, outcome: Outcome, output: Any) -> None:
        with self._lock:
            self._instant += 1
            ret = None if outcome is Outcome.UNKNOWN else self._instant
            began = self._operations[index]
            self._operations[index] = replace(began, ret=ret, output=output, outcome=outcome)


class Recorded:
    """Stands in for an object: its attributes are those of the object, and calls of its methods are recorded."""

    __slots__ = ("_recording", "_subject")

    def __init__(self, subject: Any, recording: Recording) -> None:
        object.__setattr__(self, "_subject", subject)
        object.__setattr__(self, "_recording", recording)

    def __getattr__(self, name: str) -> Any:
        found = getattr(self._subject, name)
        operation = self._recording.operation_of(name) if callable(found) else None
        if operation is None:
            return found

        def recorded(*args: Any, **named: Any) -> Any:
            return self._recording.call(operation, found, args, named)

        return recorded

    def __setattr__(self, name: str, value: Any) -> None:
        setattr(self._subject, name, value)

    def __getitem__(self, key: Any) -> Any:
        return self._special("__getitem__", key)

    def __setitem__(self, key: Any, value: Any) -> None:
        self._special("__setitem__", key, value)

    def __delitem__(self, key: Any) -> None:
        self._special("__delitem__", key)

    def __contains__(self, key: Any) -> bool:
        return bool(self._special("__contains__", key))

    def __len__(self) -> int:
        return int(self._special("__len__"))

    def __bool__(self) -> bool:  # otherwise ``while stack:`` would never end
        return bool(self._subject)

    def __iter__(self) -> Iterator[Any]:
        return iter(self._subject)

    def __call__(self, *args: Any, **named: Any) -> Any:
        return self._special("__call__", *args, **named)

    def __enter__(self) -> Any:
        return self._around("__enter__", "acquire")

    def __exit__(self, *raised: Any) -> Any:
        return self._around("__exit__", "release", *raised)

    async def __aenter__(self) -> Any:
        return await self._around("__aenter__", "acquire")

    async def __aexit__(self, *raised: Any) -> Any:
        return await self._around("__aexit__", "release", *raised)

    def __repr__(self) -> str:
        return f"<recorded {self._subject!r}>"

    def _around(self, name: str, method: str, *raised: Any) -> Any:
        """Enter or leave a ``with`` statement: for a lock another way to call ``method``, and recorded as such.

        The returned value is not a reply: the statement binds it, or it says whether an exception is swallowed.
        """
        found = getattr(self._subject, name)
        operation = self._recording.operation_of(method) if hasattr(self._subject, method) else None
        if operation is None:
            return found(*raised)
        return self._recording.call(operation, lambda: found(*raised), (), {}, has_reply=False)

    def _special(self, name: str, *args: Any, **named: Any) -> Any:
        found = getattr(self._subject, name)
        operation = self._recording.operation_of(name)
        return found(*args, **named) if operation is None else self._recording.call(operation, found, args, named)


def _reply(found: Any, call: Callable[..., Any]) -> Any:
    """The value that a call returned, as it is recorded."""
    return None if found is not None and found is getattr(call, "__self__", None) else copied(found)


def copied(value: Any) -> Any:
    """The value, with lists, dictionaries, sets and tuples copied at all depths; other objects are shared."""
    kind = type(value)
    if kind is dict:
        return {key: copied(field) for key, field in value.items()}
    if kind in (list, tuple, set, frozenset):
        return kind(copied(element) for element in value)
    return bytes(value) if kind is bytearray else value


def _by_position(
    call: Callable[..., Any], args: tuple[Any, ...], named: dict[str, Any]
) -> tuple[tuple[Any, ...], dict[str, Any]]:
    """The same arguments, as many as possible by position: a model must not depend on how a call was written."""
    if named:
        with suppress(TypeError, ValueError):  # wrong arguments, which the call itself reports, or no known signature
            bound = inspect.signature(call).bind(*args, **named)
            return bound.args, bound.kwargs
    return args, named


def _value_of(args: tuple[Any, ...], named: dict[str, Any]) -> Any:
    parts = (*args, named) if named else args
    return None if not parts else parts[0] if len(parts) == 1 else parts


def _caller() -> Any:
    """The task that is running, else the thread."""
    trio = sys.modules.get("trio")
    if trio is not None:
        try:
            return trio.lowlevel.current_task()
        except RuntimeError:
            pass
    try:
        task = asyncio.current_task()
    except RuntimeError:
        task = None
    return task if task is not None else threading.current_thread()
