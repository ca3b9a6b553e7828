"""Sequential objects for the simulation, one per built-in model: collections, registers, locks, logs and more.

Their semantics are written independently of the checker's models, so a generated history that a model rejects reveals a
bug in one of the two.
"""

from __future__ import annotations

from bisect import insort
from collections import defaultdict, deque
from collections.abc import Callable
from random import Random
from typing import Any

from linearizability import Operation
from telegraft.harness.bench.histories.concurrent_clients import Request, Shape, Subject, history

PHASE_LENGTH = 2_000
"""Requests after which a collection switches between filling and draining."""

FILL_PROBABILITY = 0.55
"""Probability of an insert while filling, and of a removal while draining."""

RECENT = 50
"""Clients look up and remove only this many of a set's most recent elements."""


VALUES = 20
"""Distinct values that are written repeatedly."""

ACTIVE_LISTS, MAX_LIST_LENGTH = 10, 64
"""The lists that transactions use at a time, and the appends after which one is retired."""

KEYS = ("a", "b", "c", "d", "e")

QUEUE_CAPACITY = 3

LOG_READ_LIMIT = 200
"""More entries than are appended between two reads of one client, so that no client falls behind."""


class Collection(Subject):
    """A queue, stack or priority queue of unique values. ``pick`` returns the index of the value to remove."""

    def __init__(self, insert_name: str, remove_name: str, pick: Callable[[Random, int], int], is_sorted: bool) -> None:
        self.insert_name = insert_name
        self.remove_name = remove_name
        self.pick = pick
        self.is_sorted = is_sorted
        self.items: Any = [] if is_sorted else deque()
        self.calls = 0
        self.rng = Random(0)

    def next_request(self, client: int, rng: Random) -> Request:
        self.calls += 1
        is_filling = self.calls // PHASE_LENGTH % 2 == 0
        if rng.random() < (FILL_PROBABILITY if is_filling else 1 - FILL_PROBABILITY):
            return self.insert_name, self.calls if not self.is_sorted else rng.randrange(1 << 40)
        return self.remove_name, None

    def apply(self, client: int, request: Request) -> Any:
        f, value = request
        if f == self.remove_name:
            if not self.items:
                return None
            index = self.pick(self.rng, len(self.items))
            value = self.items[index]
            del self.items[index]
            return value
        if self.is_sorted:
            insort(self.items, value)
        else:
            self.items.append(value)
        return None


class ElementSet(Subject):
    """A simulated set whose elements are each added and removed at most once. Clients look up timed-out additions."""

    def __init__(self) -> None:
        self.items: set[int] = set()
        self.added = 0
        self.recent: deque[int] = deque(maxlen=RECENT)
        self.uncertain_adds: dict[int, int] = {}

    def next_request(self, client: int, rng: Random) -> Request:
        if client in self.uncertain_adds:
            return "contains", self.uncertain_adds.pop(client)
        kind = rng.random()
        if kind < 0.3 or not self.recent:
            self.added += 1
            self.recent.append(self.added)
            return "add", self.added
        index = rng.randrange(len(self.recent))
        element = self.recent[index]
        if kind < 0.5:
            del self.recent[index]
            return "remove", element
        return "contains", element

    def apply(self, client: int, request: Request) -> Any:
        f, element = request
        if f == "contains":
            return element in self.items
        (self.items.add if f == "add" else self.items.discard)(element)
        return None

    def response_lost(self, client: int, request: Request) -> None:
        if request[0] == "add":
            self.uncertain_adds[client] = request[1]


class Mutex(Subject):
    """A mutex. Clients retry until they acquire it, then release it."""

    holder: int | None = None

    def next_request(self, client: int, rng: Random) -> Request:
        return ("release" if self.holder == client else "acquire"), None

    def apply(self, client: int, request: Request) -> Any:
        if request[0] == "release":
            self.holder = None
            return None
        if self.holder is None:
            self.holder = client
            return True
        return False


class Register(Subject):
    """A register with repeated values, and optionally compare-and-set."""

    def __init__(self, *, has_cas: bool = False) -> None:
        self.value: int | None = None
        self.has_cas = has_cas

    def next_request(self, client: int, rng: Random) -> Request:
        value = rng.randrange(VALUES)
        if self.has_cas and rng.random() < 0.3:
            return "cas", (self.value if rng.random() < 0.7 else rng.randrange(VALUES), value)
        return ("read", None) if rng.random() < 0.6 else ("write", value)

    def apply(self, client: int, request: Request) -> Any:
        f, value = request
        if f == "write":
            self.value = value
        elif f == "cas":
            if self.value != value[0]:
                return False
            self.value = value[1]
            return True
        return self.value if f == "read" else None


class UniqueValueRegister(Register):
    """A register in which every write has a new value."""

    written = 0

    def next_request(self, client: int, rng: Random) -> Request:
        self.written += 1
        return ("write", self.written) if rng.random() < 0.5 else ("read", None)


class TextStore(Subject):
    """A key-value store of strings, with put and append."""

    def __init__(self) -> None:
        self.texts = dict.fromkeys(KEYS, "")

    def next_request(self, client: int, rng: Random) -> Request:
        key = rng.choice(KEYS)
        letter = rng.choice("xyz")
        kind = rng.random()
        if kind < 0.5:
            return "get", key
        return ("put" if kind < 0.65 else "append"), (key, letter)

    def apply(self, client: int, request: Request) -> Any:
        f, value = request
        if f == "get":
            return self.texts[value]
        key, letter = value
        self.texts[key] = letter if f == "put" else self.texts[key] + letter
        return None


class Map(Subject):
    """A map with delete, compare-and-set and put-if-absent."""

    def __init__(self) -> None:
        self.values: dict[str, Any] = {}

    def next_request(self, client: int, rng: Random) -> Request:
        key = rng.choice(KEYS)
        value = rng.randrange(VALUES)
        f = rng.choice(("get", "get", "put", "delete", "cas", "put_if_absent"))
        if f in ("get", "delete"):
            return f, key
        return f, (key, (self.values.get(key), value) if f == "cas" else value)

    def apply(self, client: int, request: Request) -> Any:
        f, value = request
        if f == "get":
            return self.values.get(value)
        if f == "delete":
            return self.values.pop(value, None) is not None
        key, new = value
        if f != "put":
            old, new = new if f == "cas" else (None, new)
            if self.values.get(key) != old:
                return False
        self.values[key] = new
        return True


class Counter(Subject):
    """A counter that can be incremented and decremented."""

    sum = 0

    def next_request(self, client: int, rng: Random) -> Request:
        return ("read", None) if rng.random() < 0.4 else ("add", rng.choice((1, 1, 2, -1)))

    def apply(self, client: int, request: Request) -> Any:
        f, amount = request
        self.sum += amount or 0
        return self.sum if f == "read" else None


class Bank(Subject):
    """Accounts with deposits and transfers. No balance is ever negative."""

    def __init__(self) -> None:
        self.balances = dict.fromkeys(KEYS, 0)

    def next_request(self, client: int, rng: Random) -> Request:
        source, target = rng.sample(KEYS, 2)
        kind = rng.random()
        if kind < 0.4:
            return "read", None
        if kind < 0.5:
            return "deposit", {"account": source, "amount": rng.randint(1, 5)}
        return "transfer", {"from": source, "to": target, "amount": rng.randint(1, 5)}

    def apply(self, client: int, request: Request) -> Any:
        f, value = request
        if f == "read":
            return dict(self.balances)
        if f == "deposit":
            self.balances[value["account"]] += value["amount"]
            return None
        if self.balances[value["from"]] < value["amount"]:
            return False
        self.balances[value["from"]] -= value["amount"]
        self.balances[value["to"]] += value["amount"]
        return True


class MultiRegister(Subject):
    """Registers that are read and written in transactions."""

    def __init__(self) -> None:
        self.values: dict[str, int] = {}

    def next_request(self, client: int, rng: Random) -> Request:
        one, other = rng.sample(KEYS, 2)
        steps = [["r", one, None], ["r", other, None]]
        return "txn", [*steps, ["w", one, rng.randrange(VALUES)]] if rng.random() < 0.5 else steps

    def apply(self, client: int, request: Request) -> Any:
        results: list[list[Any]] = []
        for f, key, value in request[1]:
            if f == "w":
                self.values[key] = value
            results.append([f, key, self.values.get(key)])
        return results


class ListAppend(Subject):
    """Lists that are read and appended to in transactions of four steps. A full list is replaced by a new key."""

    def __init__(self) -> None:
        self.lists: defaultdict[int, list[int]] = defaultdict(list)
        self.keys = list(range(ACTIVE_LISTS))
        self.appends: defaultdict[int, int] = defaultdict(int)

    def next_request(self, client: int, rng: Random) -> Request:
        return "txn", [self._next_step(rng) for _ in range(4)]

    def _next_step(self, rng: Random) -> list[Any]:
        key = self.keys[slot := rng.randrange(ACTIVE_LISTS)]
        if rng.random() < 0.5:
            return ["r", key, None]
        self.appends[key] += 1
        if self.appends[key] == MAX_LIST_LENGTH:
            self.keys[slot] = max(self.keys) + 1
        return ["append", key, self.appends[key]]

    def apply(self, client: int, request: Request) -> Any:
        results: list[list[Any]] = []
        for f, key, element in request[1]:
            if f == "append":
                self.lists[key].append(element)
            results.append([f, key, element if f == "append" else list(self.lists[key])])
        return results


class FencedLock(Subject):
    """A lock with fencing tokens. The holder renews or releases it."""

    def __init__(self) -> None:
        self.latest = 0
        self.held: dict[int, int] = {}

    def next_request(self, client: int, rng: Random) -> Request:
        token = self.held.get(client)
        if token is None:
            return "acquire", None
        return ("renew" if rng.random() < 0.3 else "release"), token

    def apply(self, client: int, request: Request) -> Any:
        f, _ = request
        if f == "acquire":
            if self.held:
                return False
            self.latest += 1
            self.held[client] = self.latest
            return self.latest
        if f == "release":
            del self.held[client]
        return True


class UniqueIds(Subject):
    """A generator of unique numbers."""

    issued = 0

    def next_request(self, client: int, rng: Random) -> Request:
        return "generate", None

    def apply(self, client: int, request: Request) -> Any:
        self.issued += 1
        return self.issued


class BoundedQueue(Collection):
    """A queue that rejects values when it is full."""

    def apply(self, client: int, request: Request) -> Any:
        if request[0] == self.insert_name and len(self.items) == QUEUE_CAPACITY:
            return False
        return super().apply(client, request)


class Log(Subject):
    """An append-only log. Half of the requests append, and half read the entries that the client has not seen."""

    min_delay_ns = 0

    def __init__(self) -> None:
        self.entries: list[str] = []
        self.next_position: defaultdict[int, int] = defaultdict(lambda: 1)
        self.calls = 0

    def next_request(self, client: int, rng: Random) -> Request:
        self.calls += 1
        if rng.random() < 0.5:
            return "append", f"m{self.calls}"
        return "read", {"from": self.next_position[client], "limit": LOG_READ_LIMIT}

    def apply(self, client: int, request: Request) -> Any:
        f, value = request
        if f == "append":
            self.entries.append(value)
            return len(self.entries)
        entries = self.entries[value["from"] - 1 : value["from"] - 1 + LOG_READ_LIMIT]
        self.next_position[client] += len(entries)
        return entries

    def can_lose_response(self, f: str) -> bool:
        return f == "append"


def log_history(shape: Shape) -> list[Operation]:
    """Return a valid history of the ``log`` model."""
    return history(Log(), shape)


COLLECTIONS: dict[str, Callable[[], Subject]] = {
    "queue": lambda: Collection("enqueue", "dequeue", lambda rng, count: 0, is_sorted=False),
    "stack": lambda: Collection("push", "pop", lambda rng, count: -1, is_sorted=False),
    "priority-queue": lambda: Collection("enqueue", "dequeue", lambda rng, count: 0, is_sorted=True),
    "unordered-queue": lambda: Collection("enqueue", "dequeue", Random.randrange, is_sorted=False),
    "set": ElementSet,
    "mutex": Mutex,
    "register": UniqueValueRegister,
}
"""Subjects with unique values, by model name."""


SUBJECTS: dict[str, Callable[[], Subject]] = {
    **COLLECTIONS,
    "register": Register,  # repeats values, unlike the one in COLLECTIONS
    "cas-register": lambda: Register(has_cas=True),
    "kv": TextStore,
    "kv-whole": TextStore,
    "map": Map,
    "counter": Counter,
    "bank": Bank,
    "multi-register": MultiRegister,
    "fenced-lock": FencedLock,
    "lease": FencedLock,
    "unique-ids": UniqueIds,
    "bounded-queue": lambda: BoundedQueue("enqueue", "dequeue", lambda rng, count: 0, is_sorted=False),
}
"""Subjects by model name."""
