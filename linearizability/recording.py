"""Records concurrent calls on any object in the current process, and checks them.

    recording = Recording("queue", names={"put": "enqueue", "get_nowait": "dequeue"}, raised={queue.Empty: None})
    shared = recording.of(queue.Queue())
    ...                                # threads or tasks call shared.put(1), shared.get_nowait()
    failure = recording.failure()      # None, or why the calls are not linearizable

``of`` returns a proxy, through which all concurrent use must go. It takes an instant from a shared counter before and
after each call, so the recorded interval contains the real one. The *process* is the trio or asyncio task that awaits
the result, or else the thread.

The *input* is ``(name, value)``. The value is None without arguments, the argument if there is one, and a tuple of
several. Keyword arguments become positional where possible; the rest follow in a dictionary. The *output* is the
returned or awaited value. An exception makes the outcome unknown, unless ``raised`` maps its type. Lists, dictionaries
and sets are copied, since they may change later.
"""

import asyncio
import inspect
import sys
import threading
from annotationlib import Format
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Any, cast

from linearizability.checker import check
from linearizability.history import UNKNOWN, Operation, Outcome, by_call
from linearizability.model import Model
from linearizability.models import find
from linearizability.shared_output.streams import displayed
from linearizability.values import is_initial
from linearizability.values.maps import MAP_TYPES
from linearizability.verdict import Result, Verdict
from linearizability.wording import describe_check

DEADLINE_S = 30.0
"""The default deadline for checking a recording."""


class Recording:
    """The calls on one object, to be checked against ``model`` (a model or its name).

    ``names`` maps the methods to record to the model's operations; by default all public methods are recorded under
    their own names. ``raised`` maps exception types to a reply or to ``Outcome.FAIL``; the first match counts.
    ``initial`` is the object's value before the first call, as for ``check``.
    """

    def __init__(
        self,
        model: Model[Any] | str,
        *,
        names: Mapping[str, str] | None = None,
        raised: Mapping[type[BaseException], Any] | None = None,
        initial: Any = None,
    ) -> None:
        self.model: Model[Any] = find(model) if isinstance(model, str) else model
        self._initial = initial
        self._names = names
        self._raised = dict(raised or {})
        self._lock = threading.Lock()
        self._instant = 0
        self._processes: dict[Any, int] = {}
        self._operations: list[Operation] = []  # by index; replaced when they end

    def of[T](self, subject: T) -> T:
        """Return a proxy for ``subject`` that records calls."""
        return cast("T", Recorded(subject, self))

    def operations(self) -> list[Operation]:
        """Return the operations recorded so far. Calls in progress are pending."""
        with self._lock:
            return list(self._operations)

    def check(self, deadline_s: float | None = DEADLINE_S) -> Result:
        """Check the operations recorded so far, as ``linearizability.check`` does."""
        return check(self.model, self.operations(), deadline_s=deadline_s, initial=self._initial)

    def failure(self, deadline_s: float | None = DEADLINE_S) -> str | None:
        """Return None if the recording is known to be linearizable, and a multi-line explanation otherwise."""
        result = self.check(deadline_s)
        return None if result.verdict is Verdict.VALID else displayed(self._describe(result))

    def _describe(self, result: Result) -> str:
        warnings = [f"warning: {warning}" for warning in result.warnings]
        if result.verdict is Verdict.UNKNOWN:
            claim = f"keep {result.guarantee}" if result.guarantee else "be linearizable"
            return "\n".join([f"not known to {claim} ({describe_check(result)}): {result.progress}", *warnings])
        finding = f"violates {result.guarantee}" if result.guarantee else "not linearizable"
        lines = [f"{finding} ({describe_check(result)})", result.reason, *warnings]
        if result.core:
            pictured = sorted((*result.sources, *result.core), key=by_call)
            lines += ["", *_draw_timeline(pictured, self.model.describe_operation)]
        return "\n".join(lines)

    def operation_of(self, method: str) -> str | None:
        """Return the operation name under which ``method`` is recorded, or None if it is not recorded."""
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
        index = self._record_call((operation, copied(_request_value(call, args, named))))
        try:
            found = call(*args, **named)
        except BaseException as error:
            self._record_exception(index, error)
            raise
        if inspect.isawaitable(found):
            return self._await_and_record(index, found, call, has_reply)
        self._record_completion(index, Outcome.OK, _reply(found, call) if has_reply else None)
        return found

    async def _await_and_record(
        self, index: int, awaitable: Awaitable[Any], call: Callable[..., Any], has_reply: bool
    ) -> Any:
        self._assign_to_caller(index)
        try:
            found = await awaitable
        except BaseException as error:
            self._record_exception(index, error)
            raise
        self._record_completion(index, Outcome.OK, _reply(found, call) if has_reply else None)
        return found

    def _record_call(self, input: tuple[str, Any]) -> int:
        caller = _current_caller()
        with self._lock:
            self._instant += 1
            process = self._processes.setdefault(caller, len(self._processes))
            index = len(self._operations)
            self._operations.append(Operation(index, process, self._instant, None, input, outcome=Outcome.PENDING))
        return index

    def _assign_to_caller(self, index: int) -> None:
        """Record the task that awaits a call as its process, even if another task made the call."""
        caller = _current_caller()
        with self._lock:
            process = self._processes.setdefault(caller, len(self._processes))
            self._operations[index] = replace(self._operations[index], process=process)

    def _record_exception(self, index: int, error: BaseException) -> None:
        for kind, meaning in self._raised.items():
            if isinstance(error, kind):
                if meaning is Outcome.FAIL:
                    self._record_completion(index, Outcome.FAIL, UNKNOWN)
                else:
                    self._record_completion(index, Outcome.OK, meaning)
                return
        self._record_completion(index, Outcome.UNKNOWN, UNKNOWN)

    def _record_completion(self, index: int, outcome: Outcome, output: Any) -> None:
        with self._lock:
            self._instant += 1
            ret = None if outcome is Outcome.UNKNOWN else self._instant
            self._operations[index] = replace(self._operations[index], ret=ret, output=output, outcome=outcome)


class Recorded:
    """A proxy that forwards attribute access to an object and records its method calls."""

    __slots__ = ("_recording", "_subject")

    def __init__(self, subject: Any, recording: Recording) -> None:
        object.__setattr__(self, "_subject", subject)
        object.__setattr__(self, "_recording", recording)

    def __getattr__(self, name: str) -> Any:
        found = getattr(self._subject, name)
        operation = self._recording.operation_of(name) if callable(found) else None
        if operation is None:
            return found
        return lambda *args, **named: self._recording.call(operation, found, args, named)

    def __setattr__(self, name: str, value: Any) -> None:
        setattr(self._subject, name, value)

    def __getitem__(self, key: Any) -> Any:
        return self._dunder_call("__getitem__", key)

    def __setitem__(self, key: Any, value: Any) -> None:
        self._dunder_call("__setitem__", key, value)

    def __delitem__(self, key: Any) -> None:
        self._dunder_call("__delitem__", key)

    def __contains__(self, key: Any) -> bool:
        return bool(self._dunder_call("__contains__", key))

    def __len__(self) -> int:
        return int(self._dunder_call("__len__"))

    def __bool__(self) -> bool:  # otherwise ``while stack:`` would never end
        return bool(self._subject)

    def __iter__(self) -> Iterator[Any]:
        items: Iterator[Any] = iter(self._subject)
        return items

    def __call__(self, *args: Any, **named: Any) -> Any:
        return self._dunder_call("__call__", *args, **named)

    def __enter__(self) -> Any:
        return self._context_call("__enter__", "acquire")

    def __exit__(self, *raised: Any) -> Any:
        return self._context_call("__exit__", "release", *raised)

    async def __aenter__(self) -> Any:
        return await self._context_call("__aenter__", "acquire")

    async def __aexit__(self, *raised: Any) -> Any:
        return await self._context_call("__aexit__", "release", *raised)

    def __repr__(self) -> str:
        return f"<recorded {self._subject!r}>"

    def _context_call(self, name: str, method: str, *raised: Any) -> Any:
        """Call ``__enter__`` or ``__exit__`` of a lock, and record that as a call of ``method`` with no reply."""
        found = getattr(self._subject, name)
        operation = self._recording.operation_of(method) if hasattr(self._subject, method) else None
        if operation is None:
            return found(*raised)
        return self._recording.call(operation, lambda: found(*raised), (), {}, has_reply=False)

    def _dunder_call(self, name: str, *args: Any, **named: Any) -> Any:
        found = getattr(self._subject, name)
        operation = self._recording.operation_of(name)
        return found(*args, **named) if operation is None else self._recording.call(operation, found, args, named)


def _reply(found: Any, call: Callable[..., Any]) -> Any:
    """Return the reply to record: a copy of the result, or None if the object returned itself."""
    return None if found is not None and found is getattr(call, "__self__", None) else copied(found)


def copied(value: Any) -> Any:
    """Return a deep copy of lists, dictionaries, sets and tuples. Other objects are shared."""
    kind = type(value)
    if kind in MAP_TYPES:
        return kind({key: copied(field) for key, field in value.items()})
    if kind in (list, tuple, set, frozenset):
        return kind(copied(element) for element in value)
    return bytes(value) if kind is bytearray else value


def _request_value(call: Callable[..., Any], args: tuple[Any, ...], named: dict[str, Any]) -> Any:
    """Return a call's arguments as one value. Keyword arguments become positional where possible, for uniformity."""
    if named:
        with suppress(TypeError, ValueError):  # wrong arguments, which the call itself reports, or no known signature
            bound = inspect.signature(call, annotation_format=Format.FORWARDREF).bind(*args, **named)
            args = bound.args
            named = bound.kwargs
    parts = (*args, named) if named else args
    if not parts:
        return None
    if len(parts) == 1:
        return parts[0]
    return parts


def _current_caller() -> Any:
    """Return the running trio or asyncio task, or else the current thread."""
    if (trio := sys.modules.get("trio")) is not None:
        with suppress(RuntimeError):
            return trio.lowlevel.current_task()
    with suppress(RuntimeError):
        return asyncio.current_task() or threading.current_thread()
    return threading.current_thread()


TIMELINE_COLUMN_WIDTH = 4

MAX_TIMELINE_OPERATIONS = 20


def _draw_timeline(operations: Sequence[Operation], describe: Callable[[Operation], str]) -> list[str]:
    """Return one line per operation, with a bar from call to return. Each distinct instant is a column.

    operation 0, process 0   |---|               write 1
    operation 4, process 1     |---...           write 3, outcome unknown
    """
    shown = operations[:MAX_TIMELINE_OPERATIONS]
    instants = sorted({at for op in shown for at in (op.call, op.ret) if at is not None})
    column = {at: position * TIMELINE_COLUMN_WIDTH for position, at in enumerate(instants)}
    end = len(instants) * TIMELINE_COLUMN_WIDTH
    names = ["initial value" if is_initial(op) else f"operation {op.index}, process {op.process}" for op in shown]
    width = max(map(len, names), default=0)
    lines = []
    for name, op in zip(names, shown, strict=True):
        start = column[op.call]
        if op.ret is None:
            bar = "|" + "-" * (end - start - 4) + "..."
        else:
            bar = "|" + "-" * (column[op.ret] - start - 1) + "|" if op.ret > op.call else "|"
        lines.append(f"{name:{width}}   {' ' * start + bar:{end}}  {describe(op)}")
    if len(operations) > len(shown):
        lines.append(f"... and {len(operations) - len(shown)} more")
    return lines
