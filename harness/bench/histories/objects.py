"""Sequential objects for the simulation, one per built-in model: collections, registers, locks, logs and more.

Their semantics are written independently of the checker's models, so a generated history that a model rejects reveals a
bug in one of the two.
"""

from bisect import bisect_left, insort
from collections import defaultdict, deque
from collections.abc import Callable, Sequence
from random import Random
from typing import Any
from uuid import UUID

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

MIN_CALLS_PER_WHOLE_READ = 50
WHOLE_READ_ELEMENTS_PER_CALL = 8
"""A larger set is read less often, so that the size of a history stays proportional to its calls."""

MAX_POSITION_STEP = 4
"""The greatest distance between two entries of a sparse log."""

type Draw = Callable[[Random], Any]
"""Returns a value to write."""


def small_number(rng: Random) -> int:
    return rng.randrange(VALUES)


def letter(rng: Random) -> str:
    return rng.choice("xyz")


def uuid(rng: Random) -> str:
    return str(UUID(int=rng.getrandbits(128), version=4))


class Collection(Subject):
    """A queue, stack or priority queue of unique values. ``pick`` returns the index of the value to remove.

    Without ``draw``, the values are numbers. With a ``capacity``, the collection rejects values when it is full.
    """

    def __init__(
        self,
        insert_name: str = "enqueue",
        remove_name: str = "dequeue",
        pick: Callable[[Random, int], int] = lambda rng, count: 0,
        *,
        is_sorted: bool = False,
        draw: Draw | None = None,
        capacity: int | None = None,
    ) -> None:
        self.insert_name = insert_name
        self.remove_name = remove_name
        self.pick = pick
        self.is_sorted = is_sorted
        self.draw = draw
        self.capacity = capacity
        self.items: Any = [] if is_sorted else deque()
        self.calls = 0
        self.rng = Random(0)

    def next_request(self, client: int, rng: Random) -> Request:
        self.calls += 1
        is_filling = self.calls // PHASE_LENGTH % 2 == 0
        if rng.random() < (FILL_PROBABILITY if is_filling else 1 - FILL_PROBABILITY):
            return self.insert_name, self._new_value(rng)
        return self.remove_name, None

    def _new_value(self, rng: Random) -> Any:
        if self.draw is not None:
            return self.draw(rng)
        return rng.randrange(1 << 40) if self.is_sorted else self.calls

    def apply(self, client: int, request: Request) -> Any:
        f, value = request
        if f == self.remove_name:
            if not self.items:
                return None
            index = self.pick(self.rng, len(self.items))
            value = self.items[index]
            del self.items[index]
            return value
        if len(self.items) == self.capacity:
            return False
        if self.is_sorted:
            insort(self.items, value)
        else:
            self.items.append(value)
        return None


class ElementSet(Subject):
    """A simulated set whose elements are each added and removed at most once. Clients look up timed-out additions.

    Without ``draw``, the elements are numbers.
    """

    def __init__(self, draw: Draw | None = None) -> None:
        self.draw = draw
        self.items: set[Any] = set()
        self.added = 0
        self.recent: deque[Any] = deque(maxlen=RECENT)
        self.uncertain_adds: dict[int, Any] = {}

    def next_request(self, client: int, rng: Random) -> Request:
        if client in self.uncertain_adds:
            return "contains", self.uncertain_adds.pop(client)
        kind = rng.random()
        if kind < 0.3 or not self.recent:
            self.added += 1
            self.recent.append(self.added if self.draw is None else self.draw(rng))
            return "add", self.recent[-1]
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


class SetWithReads(ElementSet):
    """A set of UUIDs that is occasionally read in full."""

    def __init__(self) -> None:
        super().__init__(uuid)
        self.calls_since_read = 0

    def next_request(self, client: int, rng: Random) -> Request:
        self.calls_since_read += 1
        if self.calls_since_read < max(MIN_CALLS_PER_WHOLE_READ, len(self.items) // WHOLE_READ_ELEMENTS_PER_CALL):
            return self._element_request(client, rng)
        self.calls_since_read = 0
        return "read", None

    def _element_request(self, client: int, rng: Random) -> Request:
        return super().next_request(client, rng)

    def apply(self, client: int, request: Request) -> Any:
        if request[0] in ("read", "final-read"):
            return sorted(self.items)
        return super().apply(client, request)

    def can_lose_response(self, f: str) -> bool:
        return f != "read"  # a short history has too few to spare one


class EventualSet(SetWithReads):
    """A set without removals and lookups, and with a final read."""

    final_request = ("final-read", None)

    def _element_request(self, client: int, rng: Random) -> Request:
        return "add", uuid(rng)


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
    """A register, optionally with compare-and-set. By default, its values repeat."""

    def __init__(self, *, has_cas: bool = False, draw: Draw = small_number) -> None:
        self.value: Any = None
        self.has_cas = has_cas
        self.draw = draw

    def next_request(self, client: int, rng: Random) -> Request:
        value = self.draw(rng)
        if self.has_cas and rng.random() < 0.3:
            return "cas", (self.value if rng.random() < 0.7 else self.draw(rng), value)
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

    def __init__(self, draw: Draw = letter) -> None:
        self.texts = dict.fromkeys(KEYS, "")
        self.draw = draw

    def next_request(self, client: int, rng: Random) -> Request:
        key = rng.choice(KEYS)
        text = self.draw(rng)
        kind = rng.random()
        if kind < 0.5:
            return "get", key
        return ("put" if kind < 0.65 else "append"), (key, text)

    def apply(self, client: int, request: Request) -> Any:
        f, value = request
        if f == "get":
            return self.texts[value]
        key, text = value
        self.texts[key] = text if f == "put" else self.texts[key] + text
        return None


class Map(Subject):
    """A map with delete, compare-and-set and put-if-absent."""

    def __init__(self, keys: Sequence[str] = KEYS, draw: Draw = small_number) -> None:
        self.values: dict[str, Any] = {}
        self.keys = keys
        self.draw = draw

    def next_request(self, client: int, rng: Random) -> Request:
        key = rng.choice(self.keys)
        value = self.draw(rng)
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
    """A counter to which clients add one of ``amounts``."""

    def __init__(self, amounts: Sequence[int] = (1, 1, 2, -1)) -> None:
        self.sum = 0
        self.amounts = amounts

    def next_request(self, client: int, rng: Random) -> Request:
        return ("read", None) if rng.random() < 0.4 else ("add", rng.choice(self.amounts))

    def apply(self, client: int, request: Request) -> Any:
        f, amount = request
        self.sum += amount or 0
        return None if f == "add" else self.sum


class EventualCounter(Counter):
    """A counter with a final read."""

    final_request = ("final-read", None)


class Bank(Subject):
    """Accounts with transfers, and with deposits unless they have ``initial`` balances. None is ever negative."""

    def __init__(self, initial: dict[str, int] | None = None) -> None:
        self.balances = dict.fromkeys(KEYS, 0) if initial is None else dict(initial)
        self.accounts = tuple(self.balances)
        self.has_deposits = initial is None

    def next_request(self, client: int, rng: Random) -> Request:
        source, target = rng.sample(self.accounts, 2)
        kind = rng.random()
        if kind < 0.4:
            return "read", None
        if kind < 0.5 and self.has_deposits:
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


class UniqueValueMultiRegister(MultiRegister):
    """The transactions of ``ListAppend`` on registers: each append becomes a write of a UUID."""

    def __init__(self) -> None:
        super().__init__()
        self.requests = ListAppend()

    def next_request(self, client: int, rng: Random) -> Request:
        _, steps = self.requests.next_request(client, rng)
        return "txn", [[f, key, None] if f == "r" else ["w", key, uuid(rng)] for f, key, _ in steps]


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


class Lease(FencedLock):
    """A fenced lock that each acquire finds expired with the given probability.

    An acquire may lose its response too. Its client still learns the token, as if from a lookup that is not recorded.
    """

    def __init__(self, expiry_probability: float) -> None:
        super().__init__()
        self.expiry_probability = expiry_probability
        self.rng = Random(0)
        self.is_held = False  # ``held`` also has the tokens that expired unnoticed

    def apply(self, client: int, request: Request) -> Any:
        f, token = request
        if f == "acquire":
            if self.is_held and self.rng.random() >= self.expiry_probability:
                return False
            self.is_held = True
            self.latest += 1
            self.held[client] = self.latest
            return self.latest

        is_valid = self.is_held and token == self.latest
        if f == "release" and is_valid:
            self.is_held = False
        if (f == "release" or not is_valid) and self.held.get(client) == token:
            del self.held[client]
        return is_valid

    def can_lose_response(self, f: str) -> bool:
        return True


class UniqueIds(Subject):
    """A generator of unique identifiers. Without ``draw``, they are numbers."""

    def __init__(self, draw: Draw | None = None) -> None:
        self.issued = 0
        self.draw = draw
        self.rng = Random(0)

    def next_request(self, client: int, rng: Random) -> Request:
        return "generate", None

    def apply(self, client: int, request: Request) -> Any:
        self.issued += 1
        return self.issued if self.draw is None else self.draw(self.rng)


class Echo(Subject):
    """A service that returns what it was sent."""

    def next_request(self, client: int, rng: Random) -> Request:
        return "echo", uuid(rng)

    def apply(self, client: int, request: Request) -> Any:
        return request[1]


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


class LogWithSizes(Log):
    """A log of UUIDs whose size is also read."""

    min_delay_ns = 1

    def next_request(self, client: int, rng: Random) -> Request:
        if rng.random() < 0.1:
            return "size", None
        f, value = super().next_request(client, rng)
        return f, uuid(rng) if f == "append" else value

    def apply(self, client: int, request: Request) -> Any:
        return len(self.entries) if request[0] == "size" else super().apply(client, request)


class Logs(Subject):
    """Named logs. If they are joined, clients also read the sizes of two at once."""

    def __init__(self, *, is_joined: bool = False) -> None:
        self.logs = {name: LogWithSizes() for name in KEYS}
        self.is_joined = is_joined

    def next_request(self, client: int, rng: Random) -> Request:
        if self.is_joined and rng.random() < 0.1:
            return "sizes", rng.sample(KEYS, 2)
        name = rng.choice(KEYS)
        f, value = self.logs[name].next_request(client, rng)
        return f, [name, value]

    def apply(self, client: int, request: Request) -> Any:
        f, value = request
        if f == "sizes":
            return {name: len(self.logs[name].entries) for name in value}
        return self.logs[value[0]].apply(client, (f, value[1]))


class SparseLog(Log):
    """A log of UUIDs with gaps between its positions."""

    min_delay_ns = 1

    def __init__(self) -> None:
        super().__init__()
        self.positions: list[int] = []
        self.rng = Random(0)

    def next_request(self, client: int, rng: Random) -> Request:
        f, value = super().next_request(client, rng)
        return f, uuid(rng) if f == "append" else value

    def apply(self, client: int, request: Request) -> Any:
        f, value = request
        if f == "append":
            last = self.positions[-1] if self.positions else 0
            self.positions.append(last + self.rng.randint(1, MAX_POSITION_STEP))
            self.entries.append(value)
            return self.positions[-1]

        first = bisect_left(self.positions, value["from"])
        places = range(first, min(first + LOG_READ_LIMIT, len(self.entries)))
        if places:
            self.next_position[client] = self.positions[places[-1]] + 1
        return [[self.positions[place], self.entries[place]] for place in places]


class GroupLog(Subject):
    """A log to which only the members of a group may append. Joining and leaving are entries too."""

    def __init__(self) -> None:
        self.members: set[str] = set()
        self.size = 0

    def next_request(self, client: int, rng: Random) -> Request:
        user = rng.choice(KEYS)
        f = rng.choice(("join", "join", "leave", "append", "append", "append", "is_member", "members", "size"))
        if f in ("members", "size"):
            return f, None
        return f, user if f == "is_member" else [user, uuid(rng)]

    def apply(self, client: int, request: Request) -> Any:
        f, value = request
        if f == "size":
            return self.size
        if f == "members":
            return sorted(self.members)
        if f == "is_member":
            return value in self.members

        user, _ = value
        is_allowed = user not in self.members if f == "join" else user in self.members
        if not is_allowed:
            return {"refused": self.size}
        if f == "join":
            self.members.add(user)
        elif f == "leave":
            self.members.remove(user)
        self.size += 1
        return self.size


class Kafka(Subject):
    """Logs with offsets. A poll returns the messages of all keys that its client has not seen."""

    final_request = ("poll", [["poll"]])

    def __init__(self) -> None:
        self.records: dict[str, list[list[Any]]] = {key: [] for key in KEYS}
        self.next_offset: defaultdict[tuple[int, str], int] = defaultdict(int)

    def next_request(self, client: int, rng: Random) -> Request:
        if rng.random() < 0.5:
            return "poll", [["poll"]]
        return "send", [["send", rng.choice(KEYS), uuid(rng)]]

    def apply(self, client: int, request: Request) -> Any:
        f, (step,) = request
        if f == "send":
            _, key, message = step
            record = [len(self.records[key]), message]
            self.records[key].append(record)
            return [["send", key, record]]

        polled = {}
        for key, records in self.records.items():
            if unseen := records[self.next_offset[client, key] :]:
                polled[key] = unseen
                self.next_offset[client, key] = len(records)
        return [["poll", polled]]

    def can_lose_response(self, f: str) -> bool:
        return f == "send"  # a lost poll would move its client past messages that it has not seen


def log_history(shape: Shape) -> list[Operation]:
    """Return a valid history of the ``log`` model."""
    return history(Log(), shape)


COLLECTIONS: dict[str, Callable[[], Subject]] = {
    "queue": Collection,
    "stack": lambda: Collection("push", "pop", lambda rng, count: -1),
    "priority-queue": lambda: Collection(is_sorted=True),
    "unordered-queue": lambda: Collection(pick=Random.randrange),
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
    "bounded-queue": lambda: Collection(capacity=QUEUE_CAPACITY),
}
"""Subjects by model name."""
