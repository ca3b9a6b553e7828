"""Compares sequential consistency with a search of interleavings, on many processes and on names that look alike.

A history is drawn with small numbers for its processes, keys and values. The oracle sees those numbers. The checker
sees each of them in a disguise, with other times, indices and layouts, none of which may change the verdict.
"""

from collections import Counter
from dataclasses import replace
from functools import cache
from random import Random
from typing import NamedTuple

import pytest

from linearizability import UNKNOWN, HistoryError, Operation, Outcome, check
from linearizability.models import find
from linearizability.models.keyed import Keyed
from telegraft.dev.sizes import sized

LONG = "x" * (2**16 + 1)
MANY = range(150)

LOOKALIKES = [
    [0, False, "", "0", [], {}, [0], "null", [None], "false"],
    [1, True, "1", [1], [True], "true", "[1]", {"1": 1}, {"1": True}, [[1]]],
    [f"{LONG}{number}{LONG}" for number in range(10)],
    [{"id": 7, "rows": [*range(40), number]} for number in range(10)],
    [2**64 + number for number in range(10)],
    [-1, -2, 2**61 - 1, 0, 2**61, 1, 0.5, 1.5, 0.25, 1e-9],  # some have equal hashes, or round to the same integer
    ["a", "A", "a ", " a", "a/", "a/a", "b/a", "a\0", "á", "aa"],
    [[1, 2], [2, 1], [1, 2, 2], [12], ["1", 2], [[1], 2], [1, [2]], [1, 2, None], "1,2", [3]],
    [[*MANY, number, *MANY] for number in range(10)],
    [{f"field {at}": number if at == 71 else 0 for at in MANY} for number in range(10)],
    [[{"a": [{"b": [{"c": [{"d": [number]}]}]}]}] for number in range(10)],
]
"""Each list has ten distinct values."""

PROCESSES = [list(range(40)), [name for number in range(20) for name in (number, str(number))]]

LAYOUTS = ("field", "pairs", "map", "kv", "tables")


class Call(NamedTuple):
    process: int
    is_write: bool
    key: int
    value: int  # each key starts as 0
    outcome: str = "ok"


def is_consistent(calls):
    """Try every interleaving. A write of unknown outcome may happen at any time after its call, or never."""
    before = {}
    for at, call in enumerate(calls):
        if call.outcome == "ok" or (call.outcome == "unknown" and call.is_write):
            earlier = [other for other in before if calls[other].process == call.process]
            before[at] = {other for other in earlier if calls[other].outcome == "ok"}
    needed = {at for at in before if calls[at].outcome == "ok"}

    @cache
    def completes(done, memory):
        values = dict(memory)
        reads = [at for at in needed - done if not calls[at].is_write]
        ready = [at for at in before if at not in done and before[at] <= done]
        satisfied = {at for at in reads if values.get(calls[at].key, 0) == calls[at].value}
        if now := satisfied.intersection(ready):  # a read changes nothing, so it loses nothing by going first
            return completes(done | now, memory)

        awaited = {calls[at].key for at in satisfied}  # no value comes back once it is overwritten
        writes = (at for at in ready if calls[at].is_write and calls[at].key not in awaited)
        return needed <= done or any(
            completes(done | {at}, frozenset((values | {calls[at].key: calls[at].value}).items())) for at in writes
        )

    return completes(frozenset(), frozenset())


def lagging_calls(random):
    """Run processes on copies that lag, then let up to two reads return another value. All keys get the same values."""
    processes = random.randint(3, 7)
    keys = random.choice((1, 2, 3, 6))
    states = [[0] * keys]
    seen = [0] * processes
    written = [0] * keys
    calls = []
    for _ in range(random.randint(12, 26)):
        process = random.randrange(processes)
        key = random.randrange(keys)
        outcome = random.choice(["ok"] * 12 + ["unknown", "unknown", "fail"])
        if random.random() < 0.6 or written[key] == 8:
            seen[process] = random.randint(seen[process], len(states) - 1)
            calls.append(Call(process, False, key, states[seen[process]][key], outcome))
            continue
        written[key] += 1
        calls.append(Call(process, True, key, written[key], outcome))
        if outcome == "ok" or (outcome == "unknown" and random.random() < 0.5):
            states.append([*states[-1][:key], written[key], *states[-1][key + 1 :]])
        if outcome == "ok":
            seen[process] = len(states) - 1

    reads = [at for at, call in enumerate(calls) if not call.is_write]
    for at in random.sample(reads, min(len(reads), random.choice((0, 1, 2, 2)))):
        highest = written[calls[at].key] + (random.random() < 0.2)
        calls[at] = calls[at]._replace(value=random.randint(0, highest))

    # Every key gets a write, and some read has a reply, so that there is something to check.
    calls += [Call(7, True, key, 1) for key in range(keys) if not written[key]]
    return [Call(0, True, 9, 1), *calls, Call(0, False, 9, 1)]


def caching_calls(random):
    """Run processes on one copy. Then one reads other keys, and answers a read with what it last read or wrote."""
    keys = random.randint(2, 3)
    latest = [1] * keys
    calls = [Call(0, True, key, 1) for key in range(keys)]

    def add(process, is_write, key):
        is_write &= latest[key] < 9  # a key has ten values
        latest[key] += is_write
        calls.append(Call(process, is_write, key, latest[key]))

    for _ in range(random.randint(4, 8)):
        add(random.randrange(3), random.random() < 0.5, random.randrange(keys))
    process = calls[-1].process
    cached = random.choice([calls[-1], *{call.key: call for call in calls if call.process == process}.values()])

    add(3, False, cached.key)
    for key in random.choices(range(keys), k=4):
        add(3, True, key)
    for key in random.choices([key for key in range(keys) if key != cached.key], k=random.randint(1, 2)):
        add(process, False, key)
    return [*calls, cached._replace(is_write=False)]


def ring(random, size):
    """Return calls whose only cycle passes through every process and every key."""
    calls = []
    for process in range(size):
        following = (process + 1) % size
        match random.choice(("misses the first write", "misses the second write", "sees a write")[: 2 + bool(process)]):
            case "misses the first write":
                calls.append([Call(process, False, process, 0), Call(following, True, process, 1)])
            case "misses the second write":
                first = [Call(following, True, process, 1)]
                calls.append([Call(process, False, process, 1), Call(following, True, process, 2), *first])
            case "sees a write":
                calls.append([Call(process, True, process, 1), Call(following, False, process, 1)])
    return [link[position] for position in (2, 1, 0) for link in calls if position < len(link)]


class Disguise:
    def __init__(self, random, keys=10):
        self.random = random
        self.layout = random.choice(LAYOUTS)
        self.processes = random.choice(PROCESSES)
        self.keys = random.sample(random.choice(LOOKALIKES), 10) + [f"key {number}" for number in range(10, keys)]
        self.initial = None
        choices = LOOKALIKES if self.layout != "kv" else [LOOKALIKES[2], LOOKALIKES[6]]
        values = random.sample(random.choice(choices), 10)
        self.values = dict.fromkeys(range(keys), ("" if self.layout == "kv" else None, *values[1:]))

        if self.layout in ("map", "kv") and random.random() < 0.5:  # one key starts with what another is given later
            self.keys = [f"{LONG}{number}" for number in range(keys)]
            self.values = {key: random.sample(values, 10) for key in range(keys)}
            self.initial = {self.keys[key]: own[0] for key, own in self.values.items()}

    def operations(self, calls):
        """Only the calls of one process are in the order of their times."""
        random = self.random
        indices = random.sample(range(10 * len(calls)), len(calls))
        clocks = Counter({process: random.randrange(50) for process in range(len(self.processes))})
        operations = []
        for index, call in zip(indices, calls, strict=True):
            began = clocks[call.process] + random.randint(1, 9)
            clocks[call.process] = began + random.randint(0, 9)
            ret = None if call.outcome == "unknown" else clocks[call.process]
            request, reply, fields = self._recorded(call)
            reply = reply if call.outcome == "ok" else UNKNOWN
            process = self.processes[call.process]
            operations.append(Operation(index, process, began, ret, request, reply, Outcome(call.outcome), **fields))
        return operations

    def _recorded(self, call):
        key = self.keys[call.key]
        value = self.values[call.key][call.value]
        sent, reply = (value, None) if call.is_write else (None, value)
        if self.layout == "field":
            return ("write" if call.is_write else "read", sent), reply, {"key": key}
        if self.layout == "pairs":
            return ("write" if call.is_write else "read", [key, sent]), [key, value], {}

        fields = {}
        if self.layout == "tables":
            key = self.keys[call.key // 2]
            fields = {"details": {"table": self.keys[call.key % 2]}}
        return (("put", [key, value]) if call.is_write else ("get", key)), reply, fields

    def check(self, operations):
        model = find({"field": "register", "pairs": "register", "kv": "kv"}.get(self.layout, "map"), level="sequential")
        if place := {"field": "key", "pairs": "0", "tables": "table"}.get(self.layout):
            model = Keyed(model, place)
        return check(model, sorted(operations, key=lambda op: op.call), initial=self.initial, allow_vacuous=True)


@pytest.mark.long
@pytest.mark.parametrize(
    ("draw_calls", "part"),
    [*((lagging_calls, part) for part in range(sized(2, 4))), (caching_calls, 4)],
)
def test_the_verdict_is_that_of_all_interleavings_and_its_core_is_a_proof(draw_calls, part):
    verdicts = Counter()
    for seed in range(100 * part, 100 * (part + 1)):
        random = Random(seed)
        calls = draw_calls(random)
        disguise = Disguise(random)
        operations = disguise.operations(calls)
        result = disguise.check(operations)
        assert result.verdict == ("valid" if is_consistent(calls) else "invalid"), (seed, result.reason)
        verdicts[str(result.verdict)] += 1

        if result.verdict == "invalid":  # a core need not name the writes whose values its reads have seen
            core = {op.index for op in result.core}
            cited = [call for call, op in zip(calls, operations, strict=True) if op.index in core or call.is_write]
            assert not is_consistent(cited), seed
    assert min(verdicts["valid"], verdicts["invalid"]) > 15


@pytest.mark.long
@pytest.mark.parametrize("size", [2, 3, 5, 9, 17, 40])
def test_a_cycle_through_any_number_of_processes_is_found_only_while_it_is_whole(size):
    for seed in range(sized(40, 60) // size):
        random = Random(f"{size} {seed}")
        calls = ring(random, size)
        disguise = Disguise(random, keys=40)
        result = disguise.check(disguise.operations(calls))
        assert (result.verdict, result.anomaly) == ("invalid", "dependency-cycle"), seed
        assert len({op.process for op in result.core}) == size

        at = random.choice([at for at, call in enumerate(calls) if not call.is_write])
        has_missed = Call((calls[at].process + 1) % size, True, calls[at].key, calls[at].value + 1) in calls
        calls[at] = calls[at]._replace(value=calls[at].value + (1 if has_missed else -1))
        assert disguise.check(disguise.operations(calls)).verdict == "valid", seed


@pytest.mark.long
def test_a_repeated_value_is_refused_only_within_one_key():
    for seed in range(60):
        random = Random(seed)
        calls = lagging_calls(random)
        again = random.choice([call for call in calls if call.is_write and call.outcome != "fail"])
        calls.insert(random.randrange(len(calls)), again._replace(process=random.randrange(7)))
        disguise = Disguise(random)
        with pytest.raises(HistoryError, match="needs unique values"):
            disguise.check(disguise.operations(calls))


@pytest.mark.long
def test_a_final_read_of_any_key_must_show_its_last_write():
    for seed in range(60):
        random = Random(seed)
        keys = random.randint(1, 10)
        writes = [Call(random.randrange(7), True, key, value) for value in (1, 2, 3) for key in range(keys)]
        reads = [Call(7 + key, False, key, 3) for key in range(keys)]
        stale = random.randrange(keys)
        reads[stale] = reads[stale]._replace(value=random.randint(0, 3))
        is_final = [random.random() < 0.7 for _ in reads]

        disguise = Disguise(random)
        in_turn = zip(disguise.operations(writes + reads), [False] * len(writes) + is_final, strict=True)
        operations = [
            replace(op, call=2 * at, ret=2 * at + 1, is_final=final) for at, (op, final) in enumerate(in_turn)
        ]
        result = disguise.check(operations)
        is_lost = is_final[stale] and reads[stale].value < 3
        assert (result.verdict, result.anomaly) == (("invalid", "lost-write") if is_lost else ("valid", None)), seed
