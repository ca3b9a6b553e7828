"""The built-in workloads: registers, key-value stores, sets, queues, counters, and transactions that append to lists.

All clients use the same few keys and move on to new ones together, which keeps each key's history short and keeps
readers on the keys that are being written. Sets, queues and eventual counters keep their keys. Except for an eventual
counter's, every value is written to a key once, so a read identifies the writes that it saw.

The run's shape may change the keys, their lifetime and the mix, except where a user's instance or subclass sets them.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any

from telegraft.harness.params.shape import ShapeRanges
from telegraft.harness.workloads.bank_workload import BANK_TOTAL, Transfers
from telegraft.harness.workloads.workload import BuiltInWorkload, Client, Request, Workload

KEYS = 4
"""The number of keys in use at a time."""

SETTLE_S = 3.0

MAX_INCREMENT = 5

COUNTER_DIGITS = 8
"""The adds that a key of ``counter`` gets. Their sum fits 32 bits, and is exact even in single precision."""

REGISTER_SHAPES: ShapeRanges = {
    "keys": (1, 2, 4, 8, 16),
    "skew": (0, 1, 2),
    "key_updates": (4, 8, 16, 32),
    "read_percent": (20, 45, 70),
}

SET_SHAPES: ShapeRanges = {
    "keys": (4, 8),
    "skew": (0, 0.5),
    "key_updates": (32, 128, 512),
    "read_percent": (2, 5, 10),
    "value_bytes": (0, 128, 1024),
}
"""A read returns a whole set, so without a limit on updates the history would grow with the square of the load."""

QUEUE_SHAPES: ShapeRanges = {"keys": (1, 2, 4), "skew": (0, 1), "read_percent": (50, 60)}
"""A queue is costly to create, so none is retired. Dequeues keep up, so that little is left to drain at the end."""

COUNTER_SHAPES: ShapeRanges = {"keys": (1, 2, 4), "skew": (0, 1), "read_percent": (10, 30, 60)}

TRANSACTION_SHAPES: ShapeRanges = {
    "keys": (2, 3, 4, 8),
    "skew": (0, 1),
    "key_updates": (4, 4, 8, 8, 16),
    "read_percent": (50, 65, 80),
    "max_steps": (4, 6, 8),
    "value_bytes": (0, 0, 64, 256),
}
"""An anomaly needs transactions that share keys and still commit, which takes few keys and enough reads."""

KEY_PARTS = ("keys", "skew", "key_updates")


def _overrides(workload: Workload, base: type[Workload], name: str) -> bool:
    """Return whether the instance, or a class that precedes ``base``, sets this attribute."""
    classes = type(workload).__mro__
    return any(name in vars(owner) for owner in (workload, *classes[: classes.index(base)]))


@dataclass
class Mix(BuiltInWorkload):
    """A random mix of reads, updates and compare-and-sets of single keys."""

    weights: Mapping[str, int]  # percentages, in this order: read, update, optional cas
    model: str = "kv"
    string_values: bool = False  # values are strings, initially empty
    increments: bool = False  # values are small numbers to add
    accumulates: bool = False  # an object accumulates values, so clients never change keys
    read_removes: bool = False
    settle_s: float = 0.0
    keys: int = KEYS
    mismatch_share: float = 0.0  # the share of compares that expect a value other than the last one seen
    reads_back: bool = False  # a client reads a key after each of its acknowledged updates and compares

    def __post_init__(self) -> None:
        self.operations = tuple(self.weights)
        self.read, self.update = self.operations[:2]
        self.partition_by = "" if self.model == "kv" else "key"

    def shape_ranges(self) -> ShapeRanges:
        if self.read_removes:
            ranges = QUEUE_SHAPES
        elif self.increments:
            ranges = COUNTER_SHAPES
        else:
            ranges = SET_SHAPES if self.accumulates else REGISTER_SHAPES

        fixed: set[str] = set()
        is_built_in = any(self is workload for workload in WORKLOADS.values())
        if not is_built_in or self.keys != KEYS:
            fixed.update(("keys", "read_percent"))
        if not is_built_in and (_overrides(self, Mix, "_key") or _overrides(self, Mix, "generate")):
            fixed.update(KEY_PARTS)
        return {name: values for name, values in ranges.items() if name not in fixed}

    def generate(self, client: Client) -> Request:
        key = self._key(client)
        f = client.rng.choices(self.operations, self._shaped_weights(client))[0]
        if f == self.read:
            return self.read_request(key)

        client.pool.count_update(key)
        old = self._expected(client, key) if f == "cas" else None  # None: nothing to compare with yet
        update = self.update_request(client, key)
        return update if old is None else Request(f, key, [old, update.value])

    def observe(self, client: Client, request: Request, reply: Any) -> Request | None:
        f, key, value = request
        if f == self.read:
            client.seen[key] = client.pool.seen[key] = reply
            return None
        if f == self.update or reply is True:
            client.seen[key] = client.pool.seen[key] = value if f == self.update else value[1]
        return self.read_request(key) if self.reads_back else None

    def watch(self, client: Client) -> Request | None:
        return None if self.accumulates else self.read_request(self._key(client))  # growing objects are slow to read

    def read_request(self, key: Any) -> Request:
        return Request(self.read, key)

    def update_request(self, client: Client, key: str) -> Request:
        if self.increments:
            return Request(self.update, key, client.rng.randint(1, MAX_INCREMENT))
        new = f"{client.number}-{client.operations + 1}" if self.string_values else client.unique()
        client.recent.append(new)
        return Request(self.update, key, new)

    def _key(self, client: Client) -> str:
        return client.pool.choose(client.rng, self.keys, 0 if self.accumulates else client.period)

    def _shaped_weights(self, client: Client) -> list[float]:
        read, *updates = self.weights.values()
        percent = client.shape.read_percent
        return [read if percent is None else sum(updates) * percent / (100 - percent), *updates]

    def _expected(self, client: Client, key: str) -> Any:
        """Return the value for a compare to expect: the last one seen or, for a mismatch, a recent or initial one."""
        initial = "" if self.string_values else None
        known = client.pool.seen if client.shape.key_updates else client.seen  # few clients meet a brief key twice
        seen = known.get(key, initial)
        if self.mismatch_share and client.rng.random() < self.mismatch_share:
            return client.rng.choice([value for value in (initial, *client.recent) if value != seen] or [seen])
        return seen


class DigitCounter(Mix):
    """Adds 1, 10, 100 and so on to a key, and then replaces it. Each digit of a sum counts the effects of one add.

    For example, 1021 has the second add twice and lacks the third. With equal amounts, any add that timed out would
    excuse a doubled one. With lasting keys, the check would have to try the subsets of dozens of such adds.
    """

    def generate(self, client: Client) -> Request:
        [f] = client.rng.choices(self.operations, self._shaped_weights(client))
        return self.read_request(self._key(client)) if f == self.read else self._next_add(client)

    def update_request(self, client: Client, key: str) -> Request:
        digit = client.seen.get((self.update, key), 0)
        if digit == COUNTER_DIGITS:  # a system that is slow to recover has used up this key
            return self._next_add(client)
        client.seen[self.update, key] = digit + 1
        return Request(self.update, key, 10**digit)

    def _next_add(self, client: Client) -> Request:
        key = self._key(client)
        digit = client.pool.count_update(key, COUNTER_DIGITS)
        return Request(self.update, key, 10**digit)

    def _key(self, client: Client) -> str:
        return client.pool.choose(client.rng, self.keys, 0, COUNTER_DIGITS)


class ListAppend(BuiltInWorkload):
    """Transactions of a few steps, each of which reads a list or appends a unique element to it."""

    operations = ("txn",)
    model = "list-append"
    check_options: Mapping[str, str] = {"level": "serializable"}
    partition_by = ""

    keys = 8
    max_steps = 4

    def shape_ranges(self) -> ShapeRanges:
        fixed = {name for name in ("keys", "max_steps") if _overrides(self, ListAppend, name)}
        if _overrides(self, ListAppend, "_keys"):
            fixed.update((*KEY_PARTS, "max_steps"))
        if _overrides(self, ListAppend, "generate"):
            fixed.update((*KEY_PARTS, "max_steps", "read_percent"))
        return {name: values for name, values in TRANSACTION_SHAPES.items() if name not in fixed}

    def generate(self, client: Client) -> Request:
        percent = client.shape.read_percent
        steps: list[list[Any]] = []
        for key in self._keys(client):
            is_append = client.rng.getrandbits(1) if percent is None else client.rng.randrange(100) >= percent
            if is_append:
                client.pool.count_update(key)
                steps.append(["append", key, client.unique()])
            else:
                steps.append(["r", key, None])
        return Request("txn", value=steps)

    def watch(self, client: Client) -> Request:
        return Request("txn", value=[["r", key, None] for key in self._keys(client)])

    def keys_of(self, request: Request) -> Iterable[Any]:
        return (key for _, key, _ in request.value)

    def read_request(self, key: Any) -> Request:
        return Request("txn", value=[["r", key, None]])

    def update_request(self, client: Client, key: str) -> Request:
        return Request("txn", value=[["append", key, client.unique()]])

    def _keys(self, client: Client) -> list[str]:
        steps = client.rng.randint(1, client.shape.max_steps or self.max_steps)
        return [client.pool.choose(client.rng, self.keys, client.period) for _ in range(steps)]


MIXES: Mapping[str, Mix] = {
    "register": Mix({"read": 50, "write": 50}, "register"),
    "cas-register": Mix({"read": 45, "write": 30, "cas": 25}, "cas-register"),
    "kv": Mix({"get": 45, "put": 30, "cas": 25}, "kv", string_values=True),
    "set": Mix({"read": 5, "add": 95}, "set", accumulates=True),
    "unordered-queue": Mix({"dequeue": 50, "enqueue": 50}, "unordered-queue", accumulates=True, read_removes=True),
}
"""The workloads whose values are unique in a run, and that are checked for linearizability."""

WORKLOADS: Mapping[str, Workload] = {
    **MIXES,
    "list-append": ListAppend(),
    "eventual-set": Mix({"read": 5, "add": 95}, "eventual-set", accumulates=True, settle_s=SETTLE_S),
    "eventual-counter": Mix(
        {"read": 30, "add": 70}, "eventual-counter", increments=True, accumulates=True, settle_s=SETTLE_S
    ),
    "counter": DigitCounter({"read": 30, "add": 70}, "counter", increments=True),
    BANK_TOTAL: Transfers(),
}
"""By the value of ``--model``. They keep no state of their own, so runs can share them."""
