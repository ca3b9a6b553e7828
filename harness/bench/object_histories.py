"""Long histories of registers, stores, counters, locks and the like, made from a seed: one subject for each model.

Theory of operation
-------------------
Each class is a plain sequential object with the requests that clients make; ``collection_histories.history`` lets
virtual clients call it. What a request does is written out here once more, and not taken from the models: a history
that these objects made and that a model does not explain shows a mistake in one of the two.
"""

from __future__ import annotations

import random
from collections.abc import Callable
from typing import Any, TypeAlias

from harness.bench.collection_histories import SUBJECTS as COLLECTIONS
from harness.bench.collection_histories import Subject, Values

Request: TypeAlias = tuple[str, Any]

VALUES = 20
"""Values that are written: each of them again and again."""

KEYS = ("a", "b", "c", "d", "e")

ROOM = 3
"""Values that a bounded queue has room for."""


class _Forgetful:
    """Nothing special happens to a client that gets no answer."""

    def lost(self, client: int, request: Request) -> None:
        """Nothing to do."""


class Register(_Forgetful):
    """A register; ``swaps``: with compare-and-set."""

    def __init__(self, *, swaps: bool = False) -> None:
        self.value: int | None = None
        self.swaps = swaps

    def wish(self, client: int, draw: random.Random) -> Request:
        value = draw.randrange(VALUES)
        if self.swaps and draw.random() < 0.3:
            return "cas", (self.value if draw.random() < 0.7 else draw.randrange(VALUES), value)
        return ("read", None) if draw.random() < 0.6 else ("write", value)

    def carry_out(self, client: int, request: Request) -> Any:
        f, value = request
        if f == "write":
            self.value = value
        elif f == "cas":
            if self.value != value[0]:
                return False
            self.value = value[1]
            return True
        return self.value if f == "read" else None


class Store(_Forgetful):
    """Texts by key."""

    def __init__(self) -> None:
        self.texts = dict.fromkeys(KEYS, "")

    def wish(self, client: int, draw: random.Random) -> Request:
        key, letter = draw.choice(KEYS), draw.choice("xyz")
        kind = draw.random()
        if kind < 0.5:
            return "get", key
        return ("put" if kind < 0.65 else "append"), (key, letter)

    def carry_out(self, client: int, request: Request) -> Any:
        f, value = request
        if f == "get":
            return self.texts[value]
        key, letter = value
        self.texts[key] = letter if f == "put" else self.texts[key] + letter
        return None


class Map(_Forgetful):
    """Values of any kind by key."""

    def __init__(self) -> None:
        self.values: dict[str, Any] = {}

    def wish(self, client: int, draw: random.Random) -> Request:
        key, value = draw.choice(KEYS), draw.randrange(VALUES)
        f = draw.choice(("get", "get", "put", "delete", "cas", "put_if_absent"))
        if f in ("get", "delete"):
            return f, key
        return f, (key, (self.values.get(key), value) if f == "cas" else value)

    def carry_out(self, client: int, request: Request) -> Any:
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


class Counter(_Forgetful):
    """A sum."""

    def __init__(self) -> None:
        self.sum = 0

    def wish(self, client: int, draw: random.Random) -> Request:
        return ("read", None) if draw.random() < 0.4 else ("add", draw.choice((1, 1, 2, -1)))

    def carry_out(self, client: int, request: Request) -> Any:
        f, amount = request
        self.sum += amount or 0
        return self.sum if f == "read" else None


class Accounts(_Forgetful):
    """Balances, none of which is ever negative."""

    def __init__(self) -> None:
        self.balances = dict.fromkeys(KEYS, 0)

    def wish(self, client: int, draw: random.Random) -> Request:
        source, target = draw.sample(KEYS, 2)
        kind = draw.random()
        if kind < 0.4:
            return "read", None
        if kind < 0.5:
            return "deposit", {"account": source, "amount": draw.randint(1, 5)}
        return "transfer", {"from": source, "to": target, "amount": draw.randint(1, 5)}

    def carry_out(self, client: int, request: Request) -> Any:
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


class Transactions(_Forgetful):
    """Registers that are read and written together."""

    def __init__(self) -> None:
        self.values: dict[str, int] = {}

    def wish(self, client: int, draw: random.Random) -> Request:
        one, other = draw.sample(KEYS, 2)
        steps = [["r", one, None], ["r", other, None]]
        return "txn", [*steps, ["w", one, draw.randrange(VALUES)]] if draw.random() < 0.5 else steps

    def carry_out(self, client: int, request: Request) -> Any:
        told: list[list[Any]] = []
        for f, key, value in request[1]:
            if f == "w":
                self.values[key] = value
            told.append([f, key, self.values.get(key)])
        return told


class Tokens:
    """A lock whose holder has a token. Its clients release it as soon as they may."""

    def __init__(self) -> None:
        self.latest = 0
        self.in_force = False
        self.held: dict[int, int] = {}

    def wish(self, client: int, draw: random.Random) -> Request:
        token = self.held.get(client)
        if token is None:
            return "acquire", None
        return ("renew" if draw.random() < 0.3 else "release"), token

    def carry_out(self, client: int, request: Request) -> Any:
        f, _ = request
        if f == "acquire":
            if self.in_force:
                return False
            self.latest += 1
            self.in_force = True
            self.held[client] = self.latest
            return self.latest
        if f == "release":
            del self.held[client]
            self.in_force = False
        return True

    def lost(self, client: int, request: Request) -> None:
        """The client knows its token all the same: nobody else could release the lock."""


class Identifiers(_Forgetful):
    """Numbers, none of them twice."""

    def __init__(self) -> None:
        self.given = 0

    def wish(self, client: int, draw: random.Random) -> Request:
        return "generate", None

    def carry_out(self, client: int, request: Request) -> Any:
        self.given += 1
        return self.given


class Bounded(Values):
    """A queue that refuses values when it is full."""

    def carry_out(self, client: int, request: Request) -> Any:
        if request[0] == self.puts and len(self.inside) == ROOM:
            return False
        return super().carry_out(client, request)


SUBJECTS: dict[str, Callable[[], Subject]] = {
    **COLLECTIONS,
    "register": Register,  # not that of the collections: its values come again
    "cas-register": lambda: Register(swaps=True),
    "kv": Store,
    "kv-whole": Store,
    "map": Map,
    "counter": Counter,
    "bank": Accounts,
    "multi-register": Transactions,
    "fenced-lock": Tokens,
    "lease": Tokens,
    "unique-ids": Identifiers,
    "bounded-queue": lambda: Bounded("enqueue", "dequeue", lambda draw, count: 0, is_sorted=False),
}
"""By the name of the model of the history."""
