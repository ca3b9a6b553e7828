"""Defines ``Workload``: which operations clients issue, and which model the history is checked against."""

import random
from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from linearizability.values.maps import MAP_TYPES
from telegraft.harness.params.defaults import DEFAULT_CLIENTS, MAX_CLIENTS
from telegraft.harness.params.shape import KeyPool, Shape, ShapeRanges
lazy from linearizability.model import Model

VALUES_PER_CLIENT = 10_000_000
"""Size of each client's range of unique values, enough for more than an hour."""

RECENT_VALUES = 4
"""The number of its latest values that a client keeps, for compares that should fail."""

READS = ("read", "get")


FINAL_READ = "final-read"
"""The name in the history of a ``read`` after an eventually consistent system has settled. Adapters see ``read``."""


class Request(NamedTuple):
    """An operation, as the arguments of ``System.ask``."""

    f: str  # the name of the operation
    key: Any = None  # the object that the operation concerns, if there are several
    value: Any = None  # the argument of the operation

    @property
    def recorded(self) -> Any:
        """The ``value`` of its record in the history: an object with the key and the value, or without a key the value
        itself."""
        if self.key is None:
            return self.value
        return {"key": self.key} | ({} if self.value is None else {"value": self.value})

    @classmethod
    def from_record(cls, f: str, recorded: Any) -> Request:
        """Return the request that has this ``recorded``."""
        if isinstance(recorded, MAP_TYPES) and recorded.keys() in ({"key"}, {"key", "value"}):
            return cls(f, **recorded)
        return cls(f, value=recorded)


@dataclass
class Client:
    """The state of a client, which has one operation in flight at a time."""

    rng: random.Random  # its random numbers, determined by the seed and ``number``
    number: int  # unique among the clients of a run
    operations: int = 0  # the number of operations that it has issued
    period: int = 0  # grows for all clients together; as part of a key, it keeps each key's history short
    seen: dict[Any, Any] = field(default_factory=dict)  # for the workload's own use, such as the last value of each key
    recent: deque[Any] = field(default_factory=lambda: deque(maxlen=RECENT_VALUES))
    """For the workload's own use, such as the values that this client wrote last. The oldest are dropped."""
    _values: int = 0
    pool: KeyPool = field(default_factory=KeyPool)  # the keys that the built-in workloads share among all clients

    @property
    def shape(self) -> Shape:
        """The shape of this run, with a value for each part that was given or drawn, and None for the others."""
        return self.pool.shape

    def unique(self) -> int:
        """Return a positive integer that no other call in the run returns."""
        self._values += 1
        return self.number * VALUES_PER_CLIENT + self._values


class Workload(ABC):
    """Generates operations, and names the model that checks them. Only ``operations``, ``model`` and ``generate`` are
    required. All methods run in the event loop, and must not block."""

    operations: tuple[str, ...]
    """The names of the operations. Each must succeed at least once in a valid run."""

    model: str | type[Model[Any]]
    """A name that ``telegraft check --model`` accepts, or a ``Model`` subclass at the top level of a module."""

    check_options: Mapping[str, str] = {}
    """``level``, ``replies`` or ``initial``, as for ``telegraft check``. ``--option NAME=VALUE`` overrides one."""

    partition_by: str = "key"
    """With "key", each key is checked separately. Set it to "" if requests have no key, or the model handles keys."""

    reads: tuple[str, ...] = READS
    """The operations that change nothing, so that any error means that they had no effect."""

    read_removes: bool = False
    """Whether a read removes the value that it returns. Final reads then continue until the reply is None."""

    settle_s: float = 0.0
    """If positive, the system is eventually consistent. Final reads wait this long, and then for the nodes to agree;
    a ``read`` is then recorded as ``final-read``."""

    max_clients: int = DEFAULT_CLIENTS
    """The most clients that a campaign draws. Raise it if the model can be checked with more concurrent operations."""

    def shape_ranges(self) -> ShapeRanges:
        """Return the fields of ``Client.shape`` that this workload follows, and the values that a campaign draws."""
        return {}

    @abstractmethod
    def generate(self, client: Client) -> Request:
        """Return a client's next operation."""

    def observe(self, client: Client, request: Request, reply: Any) -> Request | None:
        """Take note of a successful operation. May return an operation for the client to issue at once."""
        return None

    def watch(self, client: Client) -> Request | None:
        """Return a read for a client that stays on one node to detect stale reads, or None to have no such clients."""
        return None

    def keys_of(self, request: Request) -> Iterable[Any]:
        """Return the keys that an operation uses, for the final reads."""
        return (request.key,)

    def read_request(self, key: Any) -> Request | None:
        """Return an operation that reads all of a key, or None if there are no final reads."""
        return None

    def update_request(self, client: Client, key: str) -> Request:
        """Return an operation that changes this key, which is not in use, to test that a node makes progress."""
        return self.generate(client)


class BuiltInWorkload(Workload):
    """A workload whose meaning the harness knows. Its clients hold nothing, such as a lock, between operations."""

    max_clients = MAX_CLIENTS
