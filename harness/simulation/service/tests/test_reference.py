"""Each mistake in a state machine gets its own diagnosis, and unusual but correct state machines get none."""

import json
import logging
import pickle
import random
import secrets
import time
import uuid
from collections import defaultdict
from datetime import UTC, datetime
from itertools import count
from time import time as now

import pytest
from msgspec import msgpack

from telegraft.embedded import Context, Refused
from telegraft.harness.simulation.service.attributes import Contents
from telegraft.harness.simulation.service.diagnosis import Diagnosis
from telegraft.harness.simulation.service.instance import Step
from telegraft.harness.simulation.service.reference import Reference, reduce_steps
from telegraft.simulation import Service

TICKETS = count()
ORDERED = [("a", 1), ("b", 2)]


class Toggles:
    """Adds a key with the next number, or removes it."""

    def __init__(self):
        self.items = {}
        self.last = 0

    def apply(self, key):
        if key in self.items:
            return self.items.pop(key)
        self.last += 1
        self.items[key] = self.value()
        return None

    def value(self):
        return self.last

    def query(self, key):
        return self.items.get(key)

    def snapshot(self):
        return json.dumps([self.items, self.last]).encode()

    def restore(self, snapshot):
        self.items, self.last = json.loads(snapshot)

    def state_digest(self):
        return self.items, self.last


def toggles(**methods):
    return type("Changed", (Toggles,), {"__module__": __name__, **methods})


class OmitsCounter(Toggles):
    def snapshot(self):
        return json.dumps([self.items, 0]).encode()


class Merges(Toggles):
    def restore(self, snapshot):
        items, self.last = json.loads(snapshot)
        self.items.update(items)


class LosesOrder(Toggles):
    def query(self, key):
        return list(self.items)

    def snapshot(self):
        return json.dumps([self.items, self.last], sort_keys=True).encode()


class LosesAlias(Toggles):
    def __init__(self):
        super().__init__()
        self.view = self.items

    def query(self, key):
        return self.view.get(key)

    def restore(self, snapshot):
        super().restore(snapshot)
        self.view = dict(self.items)


class ClassLevel(Toggles):
    seen = []  # noqa: RUF012 - the bug

    def value(self):
        self.seen.append(1)
        return len(self.seen)


class InsertsOnQuery(Toggles):
    def __init__(self):
        self.items = defaultdict(int)
        self.last = 0

    def query(self, key):
        return self.items[key]


class ClearsOnSnapshot(Toggles):
    def snapshot(self):
        data = super().snapshot()
        self.last = 0
        return data


class RefusesLate(Toggles):
    def value(self):
        raise Refused("too late")


class Unseeded(Toggles):
    def __init__(self):
        super().__init__()
        self.generator = random.Random()

    def value(self):
        return self.generator.random()


class Untidy(Toggles):
    """Has a cache, statistics, a log and a seeded generator, and returns a part of its state."""

    calls = 0

    def __init__(self):
        super().__init__()
        self.created_s = time.time()
        self.generator = random.Random(1)
        self.cache = {}

    def apply(self, key):
        logging.getLogger(__name__).warning("applying %s", key)
        Untidy.calls += 1
        self.cache.clear()
        super().apply(key)
        return self.items, set(self.items), self.generator.random()

    def query(self, key):
        return self.cache.setdefault(key, self.items[key])

    def snapshot(self):
        return pickle.dumps((self.items, self.last, self.generator, time.time()))

    def restore(self, snapshot):
        self.items, self.last, self.generator, _ = pickle.loads(snapshot)
        self.cache.clear()


class GatedValidation(Toggles):
    first_version = 2

    def apply(self, key, context):
        if key == "c" and context.version >= self.first_version:
            raise Refused("no c")
        return super().apply(key)


class UngatedValidation(GatedValidation):
    first_version = 1


class NewFormat(Toggles):
    def snapshot(self):
        return b"2" + super().snapshot()

    def restore(self, snapshot):
        super().restore(snapshot.removeprefix(b"2"))


async def no_operations(client):
    pass


def diagnose(machine, **options):
    """Run commands and queries, and return the reduced steps and their diagnosis, or None."""
    service = Service(machine, no_operations, **options)
    reference = Reference(service)
    try:
        for index, key in enumerate("cabcbbacaacb" * 2):
            version = 2 if service.upgrade and index > 12 else 1
            reference.run(Step(msgpack.encode(key), Context(index, 0, version)))
            reference.run(Step("a"))
    except Diagnosis as found:
        return reduce_steps(service, reference.steps, found)
    return None


@pytest.mark.parametrize(
    ("machine", "name", "clue"),
    [
        (toggles(value=lambda _: now() // 3600), "not-deterministic", "calls time.time() at test_reference.py:"),
        (toggles(value=lambda _: datetime.now(UTC).year), "not-deterministic", "calls datetime.now() at"),
        (toggles(value=lambda _: random.randint(1, 1)), "not-deterministic", "calls random.randint() at"),
        (toggles(value=lambda _: uuid.uuid4().hex), "not-deterministic", "calls uuid.uuid4() at"),
        (toggles(value=lambda _: secrets.token_hex()), "not-deterministic", "calls secrets.token_hex() at"),
        (toggles(value=lambda self: id(self) // 8), "not-deterministic", "calls id() at"),
        (Unseeded, "not-deterministic", "calls random.Random() at"),
        (toggles(value=lambda _: next(TICKETS)), "shared-state", "the global TICKETS"),
        (ClassLevel, "shared-state", "the class attribute ClassLevel.seen"),
        (InsertsOnQuery, "read-changes-state", "in query('a'), self.items['a'] changes from missing to 0"),
        (ClearsOnSnapshot, "read-changes-state", "in snapshot(), self.last changes from 1 to 0"),
        (RefusesLate, "refusal-changes-state", "self.last changes from 0 to 1"),
        (OmitsCounter, "incomplete-snapshot", "self.last is 1 before snapshot() and 0 after restore()"),
        (LosesOrder, "incomplete-snapshot", "the order of self.items"),
        (LosesAlias, "incomplete-snapshot", "self.view is the same object as self.items"),
        (Merges, "incomplete-restore", "is missing before snapshot()"),
        (toggles(state_digest=lambda self: self.last), "incomplete-digest", "but both have one state_digest()"),
        (toggles(state_digest=id), "state-machine-exception", "state_digest() raises TypeError"),
        (toggles(state_digest=lambda self: id(self)), "not-deterministic", "has another state_digest()"),
        (toggles(value=lambda _: 1 / 0), "state-machine-exception", "apply('c') raises ZeroDivisionError at test_"),
        (toggles(value=lambda _: {1}), "state-machine-exception", "snapshot() raises TypeError"),
        (toggles(query=lambda *_: object()), "state-machine-exception", "cannot be sent to a client"),
    ],
)
def test_mistake_in_state_machine_is_named(machine, name, clue):
    _, found = diagnose(machine)
    assert found.name == name, found.detail
    assert clue in str(found.detail)


@pytest.mark.parametrize(
    ("upgrade", "clue"),
    [
        (UngatedValidation, "apply('c') was written under version 1 and returns None"),
        (NewFormat, "version 1 gets a snapshot of version 2"),
    ],
)
def test_upgrade_that_old_nodes_cannot_follow_is_named(upgrade, clue):
    _, found = diagnose(Toggles, upgrade=upgrade)
    assert found.name == "incompatible-upgrade"
    assert clue in str(found.detail)


@pytest.mark.long
def test_caches_statistics_and_gated_upgrade_get_no_diagnosis():
    assert diagnose(Untidy) is None
    assert diagnose(Toggles, upgrade=GatedValidation) is None


class Frozen(Toggles):
    """Its snapshot changes the order of its items."""

    def apply(self, key):
        self.items = dict(self.items)
        result = super().apply(key)
        self.items = frozendict(self.items)
        return result

    def snapshot(self):
        return json.dumps([self.items, self.last], sort_keys=True).encode()


def test_frozendict_is_treated_like_a_dict():
    assert diagnose(Frozen) is None
    first, second = (Contents({"self": {frozendict(items): frozendict(items)}}) for items in (ORDERED, ORDERED[::-1]))
    assert first.values == second.values


def test_violated_invariant_is_reduced_to_the_commands_that_matter():
    def a_excludes_b(machine):
        return not {"a", "b"} <= machine.items.keys()

    steps, found = diagnose(Toggles, invariants=[a_excludes_b])
    assert (found.name, found.detail) == ("invariant", "a_excludes_b does not hold after apply('b')")
    assert list(map(str, steps)) == ["apply('a')", "apply('b')"]
