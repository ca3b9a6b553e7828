"""The built-in workloads: registers, key-value stores, sets, queues, counters, and transactions that append to lists.

All clients use the same few keys and move on to new ones together, which keeps each key's history short and keeps
readers on the keys that are being written. Sets, queues and counters keep their keys. Except for a counter's, every
value is written once, so a read identifies the write that it saw.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any

from harness.run.workload import Client, Request, Workload

KEYS = 4
"""The number of keys in use at a time."""

SETTLE_S = 3.0

MAX_INCREMENT = 5


@dataclass
class Mix(Workload):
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

    def generate(self, client: Client) -> Request:
        key = self._key(client)
        f = client.rng.choices(self.operations, list(self.weights.values()))[0]
        if f == self.read:
            return self.read_request(key)
        old = self._expected(client, key) if f == "cas" else None  # None: nothing to compare with yet
        update = self.update_request(client, key)
        return update if old is None else Request(f, key, [old, update.value])

    def observe(self, client: Client, request: Request, reply: Any) -> Request | None:
        f, key, value = request
        if f == self.read:
            client.seen[key] = reply
            return None
        if f == self.update or reply is True:
            client.seen[key] = value if f == self.update else value[1]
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
        return f"{0 if self.accumulates else client.period}-{client.rng.randrange(self.keys)}"

    def _expected(self, client: Client, key: str) -> Any:
        """Return the value for a compare to expect: the last one seen or, for a mismatch, a recent or initial one."""
        initial = "" if self.string_values else None
        seen = client.seen.get(key, initial)
        if self.mismatch_share and client.rng.random() < self.mismatch_share:
            return client.rng.choice([value for value in (initial, *client.recent) if value != seen] or [seen])
        return seen


class ListAppend(Workload):
    """Transactions of a few steps, each of which reads a list or appends a unique element to it."""

    operations = ("txn",)
    model = "list-append"
    check_options: Mapping[str, str] = {"level": "serializable"}
    partition_by = ""

    keys = 8
    max_steps = 4

    def generate(self, client: Client) -> Request:
        steps = [
            ["append", key, client.unique()] if client.rng.getrandbits(1) else ["r", key, None]
            for key in self._keys(client)
        ]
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
        steps = client.rng.randint(1, self.max_steps)
        return [f"{client.period}-{client.rng.randrange(self.keys)}" for _ in range(steps)]


MIXES: Mapping[str, Mix] = {
    "register": Mix({"read": 50, "write": 50}, "register"),
    "cas-register": Mix({"read": 45, "write": 30, "cas": 25}, "cas-register"),
    "kv": Mix({"get": 45, "put": 30, "cas": 25}, "kv", string_values=True),
    "set": Mix({"read": 5, "add": 95}, "set", accumulates=True),
    "unordered-queue": Mix({"dequeue": 50, "enqueue": 50}, "unordered-queue", accumulates=True, read_removes=True),
}
"""The workloads that are checked for linearizability."""

WORKLOADS: Mapping[str, Workload] = {
    **MIXES,
    "list-append": ListAppend(),
    "eventual-set": Mix({"read": 5, "add": 95}, "eventual-set", accumulates=True, settle_s=SETTLE_S),
    "eventual-counter": Mix(
        {"read": 30, "add": 70}, "eventual-counter", increments=True, accumulates=True, settle_s=SETTLE_S
    ),
}
"""By the value of ``--model``. They keep no state of their own, so runs can share them."""
