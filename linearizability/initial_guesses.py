"""Guesses the value that an object held before its history began, in the JSON form that ``--initial`` takes.

A guess accounts for the values that replies show and that no recorded operation produced. It may be wrong, so
``initial_hint`` checks the history with it before suggesting it.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from decimal import Decimal
from itertools import chain, combinations, count, islice
from typing import Any, TypeAlias

from linearizability.history import OK, UNKNOWN, Operation, rewrite, validated
from linearizability.log.operations import messages_read, window_of
from linearizability.model import Model
from linearizability.model_wrappers import ModelWrapper
from linearizability.models.bank import Bank
from linearizability.models.bounded_queue import BoundedQueue
from linearizability.models.counter import Counter as CounterModel
from linearizability.models.drains import DRAIN
from linearizability.models.group_log import GroupLog
from linearizability.models.joined_logs import JoinedLogs
from linearizability.models.keyed import Keyed
from linearizability.models.kv import KeyValue, Map, WholeKeyValue
from linearizability.models.lock import FencedLock, Mutex
from linearizability.models.log import Log, Logs
from linearizability.models.multi_register import MultiRegister
from linearizability.models.operation_parsing import key_and_value
from linearizability.models.queue import Collection, Stack
from linearizability.models.register import Register, is_mismatch
from linearizability.models.register_steps import parse_steps
from linearizability.models.register_transactions import RegisterTransactions
from linearizability.models.set import Set
from linearizability.models.sparse_log import SparseLog
from linearizability.values import ByContent, Keyword, Tagged, as_key, as_value, field_name, sorted_for_display

MAX_UNCERTAIN_SUBSETS = 32
"""Updates that a first read may or may not have seen are tried in this many combinations, the smallest first."""

MAX_UNSEEN_ENTRIES = 10_000
"""The most log entries that a guess fills with placeholders, because no read shows them."""

PLACEHOLDER = "unseen"
"""Stands for a value that must have existed, but that no reply shows."""

Operations: TypeAlias = Sequence[Operation]


def initial_guesses(model: Model[Any], operations: Operations, conflict: Operations) -> Iterator[Any]:
    """Yield possible initial values of the object in which ``conflict`` occurred, the likeliest first."""
    blamed = {op.index for op in conflict}
    operations = validated(operations)
    while isinstance(model, ModelWrapper):
        if isinstance(model, Keyed):
            operations = _of_blamed_key(model, operations, blamed)
        model = model.model

    guess = next((GUESSES[kind] for kind in type(model).__mro__ if kind in GUESSES), None)
    if guess is not None:
        yield from map(_json_form, guess(model, operations))
    else:  # a user's model: one of the impossible replies may be the value itself
        yield from (_json_form(op.output) for op in _answered(operations) if op.index in blamed)


def _of_blamed_key(model: Keyed, operations: Operations, blamed: set[int]) -> Operations:
    split = [model.without_key(op) for op in operations]
    keys = {as_key(key) for key, op in split if op.index in blamed}
    return [op for key, op in split if as_key(key) in keys]


def _json_form(value: Any) -> Any:
    if isinstance(value, ByContent | Tagged):
        return _json_form(value.value)
    if isinstance(value, Keyword):
        return value.name
    if isinstance(value, dict):
        return {field_name(name): _json_form(field) for name, field in value.items()}
    if isinstance(value, set | frozenset):
        value = sorted_for_display(value)
    if isinstance(value, list | tuple):
        return [_json_form(part) for part in value]
    return float(value) if isinstance(value, Decimal) else value


def _answered(operations: Iterable[Operation], *names: str) -> list[Operation]:
    """Return the operations that have a reply, in its order. If ``names`` are given, only those requests."""
    found = [op for op in operations if op.outcome is OK and op.output is not UNKNOWN]
    if names:
        found = [op for op in found if op.input[0] in names]
    return sorted(found, key=lambda op: (op.ret, op.index))


def _normalized(model: Model[Any], operations: Operations) -> list[Operation]:
    """Return the operations in the form that the model's ``step`` takes."""
    return validated(chain.from_iterable(model.partition(operations).values()))


def _possibly_seen(updates: Operations, read: Operation) -> Iterator[list[Operation]]:
    """Yield sets of updates that ``read`` may have seen."""
    certain = [op for op in updates if op.outcome is OK and op.precedes(read)]
    uncertain = [op for op in updates if not read.precedes(op) and not (op.outcome is OK and op.precedes(read))]
    subsets = chain.from_iterable(combinations(uncertain, size) for size in range(len(uncertain) + 1))
    for subset in islice(subsets, MAX_UNCERTAIN_SUBSETS):
        yield [*certain, *subset]


# --- registers ------------------------------------------------------------------------------------------------------


def _first_unwritten(observed: Iterable[tuple[Operation, Any]], written: Iterable[tuple[Operation, Any]]) -> Any:
    """Return the first observed value that no write had been called for by then, or None."""
    written_from: dict[Hashable, int] = {}
    for op, value in written:
        written_from.setdefault(as_value(value), op.call)

    for op, value in observed:
        call = written_from.get(as_value(value))
        if call is None or (op.ret is not None and op.ret < call):
            return value
    return None


def _register_value(operations: Operations) -> Any:
    observed = [
        (op, op.input[1][0] if op.input[0] == "cas" else op.output)
        for op in _answered(operations, "read", "get", "cas")
        if op.input[0] != "cas" or not is_mismatch(op.output)
    ]
    written = [
        (op, op.input[1][1] if op.input[0] == "cas" else op.input[1])
        for op in operations
        if op.input[0] in ("write", "put", "cas")
    ]
    return _first_unwritten(observed, written)


def _register(model: Model[Any], operations: Operations) -> Iterator[Any]:
    yield _register_value(operations)
    yield from (op.output for op in _answered(operations, "write", "cas")[:1])  # the reply may be the old value


def _map(model: Model[Any], operations: Operations) -> Iterator[Any]:
    values = {key: _register_value(part) for key, part in model.partition(operations).items()}
    yield {key: value for key, value in values.items() if value is not None}

    # A key's first update may reveal that it existed, or reply with its old value.
    first = {as_key(key_and_value(op)[0]): op for op in reversed(_answered(operations))}
    for key, op in first.items():
        if op.input[0] == "delete" and op.output is True:
            values[key] = PLACEHOLDER
    yield {key: value for key, value in values.items() if value is not None}
    values |= {key: op.output for key, op in first.items() if op.input[0] == "put"}
    yield {key: value for key, value in values.items() if value is not None}


def _key_value(model: Model[Any], operations: Operations) -> Iterator[Any]:
    values = {key: _string_value(part) for key, part in KeyValue().partition(operations).items()}
    yield {key: value for key, value in values.items() if value}


def _string_value(operations: Operations) -> str:
    """Return the first unwritten value of a key, without the text that was appended to it."""
    value: str = _register_value(operations) or ""
    first_read = min((op.ret or 0 for op in _answered(operations, "get", "cas")), default=0)
    appended = [op.input[1] for op in reversed(operations) if op.input[0] == "append" and op.call <= first_read]
    while suffix := next((text for text in appended if text and value.endswith(text)), ""):
        value = value.removesuffix(suffix)
        appended.remove(suffix)

    is_written = any(op.input == ("put", value) and op.call <= first_read for op in operations)
    return "" if is_written else value


def _multi_register(model: Model[Any], operations: Operations) -> Iterator[Any]:
    observed = defaultdict[Hashable, list[tuple[Operation, Any]]](list)
    written = defaultdict[Hashable, list[tuple[Operation, Any]]](list)
    for op in operations:
        for f, key, value in parse_steps(op.input[1]) or ():
            if f == "w":
                written[key].append((op, value))
    for op in _answered(operations):
        for f, key, value in parse_steps(op.output) or ():
            if f == "r":
                observed[key].append((op, value))

    values = {key: _first_unwritten(reads, written[key]) for key, reads in observed.items()}
    yield {key: value for key, value in values.items() if value is not None}


# --- sums -----------------------------------------------------------------------------------------------------------


def _counter(model: Model[Any], operations: Operations) -> Iterator[Any]:
    operations = _normalized(model, operations)
    adds = [op for op in operations if op.input[0] == "add"]
    for read in _answered(operations, "read")[:1]:
        for seen in _possibly_seen(adds, read):
            value = read.output - sum(op.input[1] for op in seen)
            if value > 0 or read.output < 0:  # otherwise an add was lost, which a negative start would only hide
                yield value

    for add in _answered(adds)[:1]:  # the reply may be the old or the new value
        if type(add.output) is int:
            yield from (add.output - add.input[1], add.output)


def _bank(model: Model[Any], operations: Operations) -> Iterator[Any]:
    """Undo the transfers before the first read. Jepsen's tests transfer money before any read shows the balances."""
    operations = _normalized(model, operations)
    updates = [op for op in operations if op.input[0] != "read" and op.output is not False]
    reads = _answered(operations, "read")
    if not reads:
        if not any(op.input[0] == "deposit" for op in updates):
            yield _least_balances(updates)
        return

    first = dict(reads[0].output)
    undone = (_undo(first, seen) for seen in _possibly_seen(updates, reads[0]))
    yield from islice(undone, 1)

    # Usual setups, in case too many transfers are uncertain: all the money in one account, or equal shares.
    total = sum(first.values())
    named = {account for op in updates for account in op.input[1][:2] if account is not None}
    accounts = sorted(named | first.keys(), key=lambda name: (len(name), name))
    if accounts and total > 0:
        yield {accounts[0]: total}
        if total % len(accounts) == 0:
            yield dict.fromkeys(accounts, total // len(accounts))
    yield from undone


def _undo(balances: dict[str, int], updates: Operations) -> dict[str, int]:
    before = defaultdict[str | None, int](int, balances.items())
    for op in updates:
        source, target, amount = op.input[1]
        before[source] += amount
        before[target] -= amount
    return dict(sorted((account, balance) for account, balance in before.items() if account is not None and balance))


def _least_balances(updates: Operations) -> dict[str, int]:
    """Return the smallest balances with which the acknowledged updates succeed in call order."""
    balances = Counter[str]()
    needed = Counter[str]()
    for op in updates:
        if op.outcome is OK:
            source, target, amount = op.input[1]
            balances[source] -= amount
            needed[source] = max(needed[source], -balances[source])
            balances[target] += amount
    return dict(sorted((+needed).items()))


# --- collections and locks ------------------------------------------------------------------------------------------


def _set(model: Model[Any], operations: Operations) -> Iterator[Any]:
    operations = _normalized(model, operations)
    added_from: dict[Hashable, int] = {}
    for op in operations:
        if op.input[0] == "add":
            added_from.setdefault(op.input[1], op.call)

    elements: set[Hashable] = set()
    for op in _answered(operations):
        f, element = op.input
        if f == "read":
            present = op.output
        elif f != "add" and op.output is True:
            present = (element,)
        else:
            continue
        end = op.ret or 0
        elements.update(each for each in present if each not in added_from or end < added_from[each])
    yield elements


def _collection(model: Collection[Any], operations: Operations) -> Iterator[Any]:
    operations = _normalized(model, operations)
    put_from: dict[Hashable, int] = {}
    for op in operations:
        if op.input[0] == model.puts:
            put_from.setdefault(op.input[1], op.call)

    def unsourced(*names: str) -> list[Hashable]:
        found = []
        for op in _answered(operations, *names):
            shown = op.output if op.input[0] == DRAIN else (op.output,)
            found += [value for value in shown if value not in put_from or (op.ret or 0) < put_from[value]]
        return found

    # Concurrent removals may have returned in another order, but then either order is valid.
    values = unsourced(model.takes, DRAIN)
    taken = set(values)
    values += [value for value in dict.fromkeys(unsourced("peek")) if value not in taken]
    yield values[::-1] if isinstance(model, Stack) else values


def _bounded_queue(model: BoundedQueue, operations: Operations) -> Iterator[Any]:
    for values in _collection(model, operations):
        yield values
        for op in _answered(operations, "capacity")[:1]:
            yield {"capacity": op.output, "values": values}


def _mutex(model: Model[Any], operations: Operations) -> Iterator[Any]:
    yield True


def _fenced_lock(model: Model[Any], operations: Operations) -> Iterator[Any]:
    accepted = [op for op in _answered(_normalized(model, operations), "renew", "release") if op.output]
    yield from (op.input[1] for op in accepted[:1])


# --- logs -----------------------------------------------------------------------------------------------------------


def _log_messages(operations: Operations) -> list[Any]:
    """Return the messages before the first one that the history appended. Those that no read shows get placeholders."""
    appends = [op for op in operations if op.input[0] in ("append", "append_if")]
    appended = {as_key(op.input[1] if op.input[0] == "append" else op.input[1][1]) for op in appends}
    shown: dict[int, Any] = {}
    for op in _answered(operations, "read"):
        start, _ = window_of(op.input[1])
        for position, message in enumerate(messages_read(op.output)[0], start):
            if as_key(message) not in appended:
                shown.setdefault(position, message)

    # An append of unknown position may explain a later first position, so that counts only if there is none.
    lengths = []
    positions = [op.output for op in appends if type(op.output) is int]
    if positions and len(positions) == len(appends):
        lengths.append(min(positions) - 1)
    lengths += [op.output for op in _answered(operations, "size")[:1] if not appends or op.precedes(appends[0])]

    # Messages that only a lookup found take the first free positions.
    known = appended | set(map(as_key, shown.values()))
    found = {as_key(op.input[1]): op.input[1] for op in _answered(operations, "contains") if op.output}
    free = (position for position in count(1) if position not in shown)
    shown |= {next(free): message for key, message in found.items() if key not in known}

    length = max([*lengths, *shown], default=0)
    if length - len(shown) > MAX_UNSEEN_ENTRIES:
        return []
    return [shown.get(position, f"{PLACEHOLDER} {position}") for position in range(1, length + 1)]


def _log(model: Model[Any], operations: Operations) -> Iterator[Any]:
    yield _log_messages(operations)


def _logs(model: Model[Any], operations: Operations) -> Iterator[Any]:
    by_name = defaultdict[Hashable, list[Operation]](list)
    for op in operations:
        f, value = op.input
        if f != "sizes":
            by_name[as_key(value[0])].append(rewrite(op, (f, value[1]), op.output))
        elif op.output is not UNKNOWN:
            for name, size in op.output.items():
                by_name[as_key(name)].append(rewrite(op, ("size", None), size))
    logs = {name: _log_messages(part) for name, part in by_name.items()}
    yield {name: messages for name, messages in logs.items() if messages}


def _sparse_log(model: Model[Any], operations: Operations) -> Iterator[Any]:
    appended = {as_key(op.input[1]) for op in operations if op.input[0] == "append"}
    pairs = chain.from_iterable(messages_read(op.output)[0] for op in _answered(operations, "read"))
    shown = {position: message for position, message in pairs if as_key(message) not in appended}
    yield [[position, shown[position]] for position in sorted(shown)]


def _group_log(model: Model[Any], operations: Operations) -> Iterator[Any]:
    """Guess that the users who were members without joining did so first, and that one of them wrote the rest."""
    joined: set[str] = set()
    members: dict[str, None] = {}
    for op in _answered(operations):
        f, value = op.input
        if f == "members":
            users = op.output["members"] if isinstance(op.output, dict) else op.output
        elif f == "is_member":
            users = [value] if (op.output["holds"] if isinstance(op.output, dict) else op.output) else []
        elif f == "join" and not isinstance(op.output, dict):
            joined.add(value[0])
            users = []
        else:
            is_write = f in ("append", "leave") and not isinstance(op.output, dict)
            users = [value[0]] if is_write or f == "join" else []
        members |= dict.fromkeys(user for user in users if user not in joined)

    entries = [["join", user] for user in members]
    positions = [op.output for op in _answered(operations, "join", "leave", "append") if type(op.output) is int]
    unseen = min(positions, default=0) - 1 - len(entries)
    if entries and unseen <= MAX_UNSEEN_ENTRIES:
        entries += [["append", entries[0][1]]] * unseen
    yield [[*entry, f"{PLACEHOLDER} {position}"] for position, entry in enumerate(entries, 1)]


GUESSES: dict[type, Callable[[Any, Operations], Iterator[Any]]] = {
    Register: _register,
    Map: _map,
    KeyValue: _key_value,
    WholeKeyValue: _key_value,
    MultiRegister: _multi_register,
    RegisterTransactions: _multi_register,
    CounterModel: _counter,
    Bank: _bank,
    Set: _set,
    Collection: _collection,
    BoundedQueue: _bounded_queue,
    Mutex: _mutex,
    FencedLock: _fenced_lock,
    Log: _log,
    Logs: _logs,
    JoinedLogs: _logs,
    SparseLog: _sparse_log,
    GroupLog: _group_log,
}
"""By the class of the model or its nearest base class."""
