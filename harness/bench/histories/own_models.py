"""Defines two objects for which no model is built in, with the models that a user would write for them.

The order of their updates shows in every later state, so calls without a reply multiply the orders to try. The plain
models have only ``init`` and ``step``. Their subclasses add the hooks that the checker recommends when it gives up.
"""

from abc import abstractmethod
from collections.abc import Callable, Sequence
from dataclasses import replace
from random import Random
from typing import Any, NamedTuple

from linearizability import UNKNOWN, Model, Operation
from telegraft.harness.bench.histories.concurrent_clients import Request, Subject

KEYS = 4
MAX_VALUE = 10**9

STALE_READS = 20
"""A stale read repeats the reply that this many reads have followed."""


class Deterministic(Model[Any]):
    """An object with one possible reply to each request. Its replies are tuples."""

    @abstractmethod
    def request(self, state: Any, rng: Random) -> Request:
        """Return a random request that a client might send in this state."""

    @abstractmethod
    def execute(self, state: Any, f: str, value: Any) -> tuple[Any, Any]:
        """Return the next state and the reply."""

    def step(self, state: Any, input: Any, output: Any) -> list[Any]:
        after, reply = self.execute(state, *input)
        return [after] if output is UNKNOWN or tuple(output) == reply else []


class Versioned(Deterministic):
    """Its state and each of its replies start with a version, which every change increments."""


class Stream(Versioned):
    """An append returns the new length. A read returns the length and a hash of all records."""

    def init(self) -> Any:
        return 0, 0

    def request(self, state: Any, rng: Random) -> Request:
        return rng.choice([("read", None), ("append", rng.randrange(MAX_VALUE))])

    def execute(self, state: Any, f: str, value: Any) -> tuple[Any, Any]:
        if f == "read":
            return state, state
        length, digest = state
        return (length + 1, hash((digest, value))), (length + 1,)


class Store(Versioned):
    """Keys with one counter of revisions, as in etcd. A swap writes only if its key has the expected revision."""

    def init(self) -> Any:
        return 0, ((0, 0),) * KEYS

    def request(self, state: Any, rng: Random) -> Request:
        key = rng.randrange(KEYS)
        value = rng.randrange(MAX_VALUE)
        _, modified = state[1][key]
        return rng.choice([("read", key), ("read", key), ("put", (key, value, None)), ("swap", (key, value, modified))])

    def execute(self, state: Any, f: str, value: Any) -> tuple[Any, Any]:
        revision, entries = state
        if f == "read":
            return state, (revision, *entries[value])

        key, written, expected = value
        if f == "swap" and entries[key][1] != expected:
            return state, (revision, False)
        revision += 1
        entries = (*entries[:key], (written, revision), *entries[key + 1 :])
        return (revision, entries), (revision, True)


class Hooks(Versioned):
    """Tells the search that a read changes nothing, and that the version never goes back."""

    def is_read_only(self, input: Any) -> bool:
        return bool(input[0] == "read")

    def leads_to(self, state: Any, read: Operation) -> bool:
        has_changed = read.input[0] != "read" and read.output[-1] is not False
        return bool(state[0] < read.output[0] if has_changed else state[0] <= read.output[0])

    def is_expected(self, input: Any) -> bool:
        return True  # the reply to an update has a version too

    def may_rescue(self, input: Any) -> bool:
        return False


class StreamWithHooks(Hooks, Stream):
    pass


class StoreWithHooks(Hooks, Store):
    pass


class Versions(Versioned):
    """Tells the checker where the version is."""

    def reply_version(self, input: Any, output: Any) -> int | None:
        return int(output[0])

    def state_version(self, state: Any) -> int:
        return int(state[0])


class StreamWithVersions(Versions, Stream):
    pass


class StoreWithVersions(Versions, Store):
    pass


class Models(NamedTuple):
    plain: Callable[[], Versioned]
    with_hooks: Callable[[], Versioned]
    with_versions: Callable[[], Versioned]


MODELS = {
    "stream": Models(Stream, StreamWithHooks, StreamWithVersions),
    "store": Models(Store, StoreWithHooks, StoreWithVersions),
}


class Server(Subject):
    """Executes calls as ``model`` specifies. Any of them may lose its reply."""

    def __init__(self, model: Deterministic) -> None:
        self._model = model
        self._state = model.init()

    def next_request(self, client: int, rng: Random) -> Request:
        return self._model.request(self._state, rng)

    def apply(self, client: int, request: Request) -> Any:
        self._state, reply = self._model.execute(self._state, *request)
        return reply


def with_stale_read(operations: Sequence[Operation]) -> tuple[list[Operation], Operation]:
    """Return the history with one stale read after four fifths of its reads, and that read."""
    reads = [op for op in operations if op.input[0] == "read" and op.ret is not None]
    place = len(reads) * 4 // 5
    earlier = reads[place - STALE_READS]
    stale = replace(reads[place], input=earlier.input, output=earlier.output)
    return [stale if op.index == stale.index else op for op in operations], stale


def with_wrong_contents(operations: Sequence[Operation]) -> tuple[list[Operation], Operation]:
    """Return the history in which one late read has the right version but a value that nobody wrote, and that read."""
    reads = [op for op in operations if op.input[0] == "read" and op.ret is not None]
    read = reads[len(reads) * 4 // 5]
    version, value, *rest = read.output
    wrong = replace(read, output=(version, value + 1, *rest))
    return [wrong if op is read else op for op in operations], wrong
