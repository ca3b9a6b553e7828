"""Defines operations, histories and the errors for malformed ones.

An *operation* is one call by one client: the request (``input``), the reply (``output``), and the interval from before
the request was sent (``call``) to after the reply arrived (``ret``). *a* precedes *b* if and only if ``a.ret <
b.call``, so operations that share an instant are concurrent. There are four outcomes:

* **ok**: it happened.
* **fail**: it certainly did not happen. The checker drops it.
* **unknown**: the client gave up. It may take effect at any later time, or never, so it has no ``ret``. If it is known
  that it cannot take effect after some instant, that instant may be given as ``ret``.
* **pending**: it was still in progress when the recording ended. It is treated as unknown, and has no ``ret``.

Outcome and output are independent. An acknowledged operation whose reply was not recorded is ok with the output
``UNKNOWN``. One that may not have happened, but whose reply would be known, is unknown with that output.
"""

import enum
import math
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, fields, replace
from itertools import chain
from operator import attrgetter
from typing import Any, Final, Self, TypeAlias

Process: TypeAlias = int | str

INITIAL = "initial"
"""The process of the operations that establish an initial value."""


class Unknown(enum.Enum):
    """The type of the sentinel ``UNKNOWN``. An enum survives pickling, and type checkers understand it."""

    UNKNOWN = "unknown"

    __hash__ = object.__hash__  # Enum's own is written in Python, too slow for a key of hot dictionaries

    def __repr__(self) -> str:
        return "UNKNOWN"


UNKNOWN: Final = Unknown.UNKNOWN
"""The output of an operation whose reply is not known. A model must allow every possible reply."""


class Outcome(enum.StrEnum):
    """How an operation ended."""

    OK = "ok"  # it happened
    FAIL = "fail"  # it certainly did not happen
    UNKNOWN = "unknown"  # the client gave up, as after a timeout; it may take effect at any later time, or never
    PENDING = "pending"  # it was still in progress when the recording ended, and is checked like ``UNKNOWN``


OK = Outcome.OK
FAIL = Outcome.FAIL
PENDING = Outcome.PENDING


class Order(enum.IntEnum):
    """What a recording shows about the order of its operations. Each member includes those before it."""

    NONE = 0  # there are only completions, and they name no process
    PROCESS = 1  # there are only completions, which show the order of each process's operations
    REAL_TIME = 2  # there are invocations too, which show whether one operation ended before another began


READ = ("read", None)
"""The most common request. Sharing it saves memory, and cache misses in each pass over the history."""

by_call = attrgetter("call", "index")
"""The sort key of all lists of operations in this package: call time, then index."""


def by_end(op: Operation) -> tuple[int, int]:
    """The sort key that puts the earliest of several wrong replies first: return time, then index."""
    return op.call if op.ret is None else op.ret, op.index


def without_reply(op: Operation) -> Operation:
    """Return ``op`` as a pending call, which may take effect at any later time, or never."""
    return replace(op, ret=None, output=UNKNOWN, outcome=PENDING)


def history_prefix(operations: Sequence[Operation], instant: float, later: Sequence[Operation] = ()) -> list[Operation]:
    """Return the history as of ``instant``: later calls are dropped, and later returns become unknown outcomes.
    Operations in ``later`` count as returning later even if they return at ``instant``."""
    tied = {op.index for op in later}
    prefix = []
    for op in operations:
        if op.call > instant:
            continue
        end = math.inf if op.ret is None else op.ret
        if end <= instant and op.index not in tied:
            prefix.append(op)
        else:
            prefix.append(replace(op, ret=None, outcome=Outcome.UNKNOWN))
    return prefix


class CheckError(Exception):
    """The base class of all errors that this library raises on purpose. The message says what to do next."""


class HistoryError(CheckError):
    """A malformed history.

    ``fault`` is what is wrong and ``advice`` how to fix it. ``source`` is the file's path or "", and ``line`` counts
    from 1, or is 0. If a model begins ``fault`` with "operation" and an index, the ``check`` command adds the line.
    """

    def __init__(
        self, fault: str, *, source: str = "", line: int = 0, advice: str = "", index: int | None = None
    ) -> None:
        position = source + (f", line {line}" if line else "")
        super().__init__((f"{position}: " if position else "") + fault + (f". {advice}" if advice else ""))
        self.fault = fault
        self.source = source
        self.line = line
        self.advice = advice
        self.index = index  # of the operation that is at fault

    @classmethod
    def at(cls, index: int | None, fault: str, *, advice: str) -> Self:
        """Return the error "operation 7: ``fault``"."""
        return cls(fault if index is None else f"operation {index}: {fault}", advice=advice, index=index)

    @classmethod
    def by(cls, index: int, deed: str, *, advice: str) -> Self:
        """Return the error "operation 7 ``deed``"."""
        return cls(f"operation {index} {deed}", advice=advice, index=index)

    def with_advice(self, more: str) -> HistoryError:
        return HistoryError(self.fault, advice=". ".join(filter(None, [self.advice, more])), index=self.index)


@dataclass(frozen=True, slots=True, init=False)
class Operation:
    """One call by a client.

    All instants are from one clock, usually in nanoseconds. Operations that share an instant are concurrent.
    """

    index: int  # unique in the history; in a file, the index of the ``invoke`` record
    process: Process  # the client that made the call
    call: int  # an instant before the request was sent
    ret: int | None  # an instant after the reply arrived, or None if the operation may still take effect
    input: Any  # the request, which the model interprets; built-in models take a pair such as ``("write", 1)``
    output: Any = UNKNOWN  # the reply, or ``UNKNOWN``
    outcome: Outcome = Outcome.OK  # whether it happened; an ok operation needs a ``ret``, and a pending one has none
    is_final: bool = field(default=False, repr=False)  # Jepsen's ``:final?``: called after the system had converged
    known_order: Order = field(default=Order.REAL_TIME, repr=False)  # below real time, ``call`` is only a sort key
    key: Any = field(default=None, repr=False)  # the object that it is for, if recorded beside the value
    details: Mapping[Any, Any] | None = field(default=None, repr=False, compare=False)  # its records' other fields

    def __init__(
        self,
        index: int,
        process: Process,
        call: int,
        ret: int | None,
        input: Any,
        output: Any = UNKNOWN,
        outcome: Outcome = Outcome.OK,
        is_final: bool = False,
        known_order: Order = Order.REAL_TIME,
        key: Any = None,
        details: Mapping[Any, Any] | None = None,
    ) -> None:
        # Setting the slots directly is much faster than the method that a frozen dataclass generates.
        _set_index(self, index)
        _set_process(self, process)
        _set_call(self, call)
        _set_ret(self, ret)
        _set_input(self, input)
        _set_output(self, output)
        _set_outcome(self, outcome)
        _set_is_final(self, is_final)
        _set_known_order(self, known_order)
        _set_key(self, key)
        _set_details(self, details)

    def precedes(self, other: Operation) -> bool:
        """Return whether this operation returned strictly before ``other`` was called."""
        return self.ret is not None and self.ret < other.call


(
    _set_index,
    _set_process,
    _set_call,
    _set_ret,
    _set_input,
    _set_output,
    _set_outcome,
    _set_is_final,
    _set_known_order,
    _set_key,
    _set_details,
) = (vars(Operation)[slot.name].__set__ for slot in fields(Operation))


Draft: Any = type("Draft", (), {"__slots__": Operation.__slots__})
"""A mutable object with the fields of an ``Operation``, which it becomes by an assignment to ``__class__``.

That is three times as fast as constructing a frozen object, so it is used where every operation of a history is built.
"""


def rewrite(op: Operation, input: Any, output: Any) -> Operation:
    """Return ``op``, which may be a ``Draft``, as an operation with another input and output."""
    copy = Draft()
    copy.index = op.index
    copy.process = op.process
    copy.call = op.call
    copy.ret = op.ret
    copy.input = input
    copy.output = output
    copy.outcome = op.outcome
    copy.is_final = op.is_final
    copy.known_order = op.known_order
    copy.key = op.key
    copy.details = op.details
    copy.__class__ = Operation
    return copy  # type: ignore[no-any-return]


def retime(op: Operation, call: int, ret: int | None) -> Operation:
    """Return ``op`` with another interval, several times as fast as ``dataclasses.replace``."""
    copy = rewrite(op, op.input, op.output)
    _set_call(copy, call)
    _set_ret(copy, ret)
    return copy


class Details(dict[Any, Any]):
    """The ``Operation.details`` from a file. ``missing`` has the standard fields that its records should have had.

    In a file without times, ``at_call`` has the fields of the invoke record, which those of the completion may replace.
    """

    missing: tuple[str, ...] = ()
    at_call: Mapping[Any, Any] = frozendict()

    def add_missing(self, name: str) -> None:
        if name not in self.missing:
            self.missing += (name,)


@dataclass(frozen=True, slots=True)
class Record:
    """One record of a history file: a call, a completion, a fault or an observation."""

    index: int  # the number of the record
    time: int  # nanoseconds from the start of the run
    process: Process  # a client's number, or a name such as "nemesis"
    type: str  # "invoke", "ok", "fail" or "info"
    f: str  # the name of the operation
    value: Any  # its argument or reply
    line: int = 0  # the record's line in the file
    utc: Any = None  # the wall-clock time, if it was recorded


@dataclass(frozen=True, slots=True)
class History:
    """The contents of one recording, as ``linearizability.formats.read`` returns it."""

    source: str  # the path of the file
    operations: tuple[Operation, ...]  # the input of ``check``: the ok, unknown and pending operations, in call order
    failed: tuple[Operation, ...] = ()  # the failed operations, which ``check`` needs to tell a vacuous history
    faults: tuple[Record, ...] = ()  # the records of the process ``nemesis``, for reports
    observations: tuple[Record, ...] = ()  # the records of the process ``cluster``, for reports
    records: int = 0  # the number of records read
    format: str = "jsonl"  # the name of the file's format
    counts_lines: bool = False  # whether the file has no times, so that instants are line or record numbers


class ReadOperations(tuple[Operation, ...]):
    """All operations of a history that comes straight from a reader, the failed ones last.

    A reader rejects all that ``validated`` rejects, and sorts. So ``usable`` is what that function would return.
    """

    usable: tuple[Operation, ...]

    @classmethod
    def of(cls, history: History) -> ReadOperations:
        operations = cls(chain(history.operations, history.failed))
        operations.usable = history.operations
        return operations


def validated(operations: Iterable[Operation]) -> list[Operation]:
    """Return the operations in call order, without the failed ones.

    Raise ``HistoryError`` for a duplicate index, a return before its call, an ok operation without a return, or a
    pending one with a return.
    """
    kept: list[Operation] = []
    is_sorted = True
    latest = -math.inf
    indices: list[int] = []  # checked for duplicates at the end, which is three times faster
    for op in operations:
        call = op.call
        ret = op.ret
        indices.append(op.index)
        if op.outcome is not OK or ret is None or ret < call:
            if op.outcome is FAIL:
                continue
            _reject_inconsistent(op)
        if call <= latest and (call, op.index) < (latest, kept[-1].index):
            is_sorted = False
        latest = call
        kept.append(op)

    if len(set(indices)) < len(indices):
        duplicate = next(index for index, count in Counter(indices).items() if count > 1)
        raise HistoryError(
            f"two operations have the index {duplicate}", advice="Number the operations of a history uniquely"
        )
    if not is_sorted:
        kept.sort(key=by_call)
    return kept


def _reject_inconsistent(op: Operation) -> None:
    """Raise ``HistoryError`` if an operation's return contradicts its outcome or its call."""
    if op.ret is None and op.outcome is OK:
        fault = "is ok but has no return"
        advice = "Give the instant of its return, or the outcome unknown if there was none"
    elif op.ret is not None and op.outcome is PENDING:
        fault = "is pending but has a return"
        advice = "Give a completed operation the outcome ok, fail or unknown"
    elif op.ret is not None and op.ret < op.call:
        fault = f"returns at {op.ret}, before its call at {op.call}"
        advice = "Take both instants from one monotonic clock, in the task that makes the call"
    else:
        return
    raise HistoryError.by(op.index, f"of process {op.process} {fault}", advice=advice)
