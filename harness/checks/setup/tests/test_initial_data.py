"""Every built-in workload moves away from keys that have a value, and only from those."""

import json
from copy import copy
from random import Random
from types import SimpleNamespace

import pytest

from telegraft.harness.checks.setup.initial_data import EmptyKeys, InitialData, KeyReader, examine
from telegraft.harness.checks.setup.shared_files import DataFiles
from telegraft.harness.checks.tests.support import (
    VALID,
    MemoryStore,
    beside,
    check_of,
    cluster_of,
    invalid,
    outcome,
    record,
)
from telegraft.harness.params.shape import KeyPool, Shape
from telegraft.harness.systems.service.replies import typed_reply
from telegraft.harness.systems.service.tests.line_store import Store
from telegraft.harness.systems.tests.scripted_system import SITES, Scripted
from telegraft.harness.workloads.built_in_workloads import WORKLOADS
from telegraft.harness.workloads.workload import Client

KEYED = [model for model in WORKLOADS if model != "bank-total"]


class Stores(Scripted):
    """Each node has a store of its own."""

    def __init__(self, model, refuses=()):
        super().__init__([], refuses)
        self.model = model
        self.stores = {node: Store(model) for node in SITES}

    async def ask(self, connection, f, key, value):
        answer = json.loads(self.stores[connection].answer(json.dumps({"f": f, "key": key, "value": value})))
        return typed_reply(self.model, f, answer["value"])

    async def write(self, node, key):
        await self.ask(node, *self.workload().update_request(Client(Random(1), 1), key))


async def examined(system, *, may_have_data=False, **shape):
    return await examine(KeyReader(system, SITES, Shape(**shape), 1), may_have_data=may_have_data)


@pytest.mark.parametrize("model", KEYED)
async def test_empty_service_keeps_the_usual_keys(model):
    assert await examined(Stores(model)) == InitialData()


@pytest.mark.parametrize("key", ["0-3", "progress"])
@pytest.mark.parametrize("model", KEYED)
async def test_value_on_any_node_moves_the_workload_to_other_keys(model, key, autojump_clock):
    system = Stores(model, refuses={1})
    await system.write(3, key)
    found = await examined(system)
    assert (found.old.key, found.default) == (key, None)

    client = Client(Random(1), 1, pool=KeyPool(Shape(), found.first_generation))
    keys = system.workload().keys_of(system.workload().generate(client))
    assert found.first_generation > 0
    assert all(key.startswith(f"{found.first_generation}-") for key in keys)


async def test_all_first_keys_of_a_shape_are_read():
    system = Stores("register")
    await system.write(1, "0-15")
    assert (await examined(system, keys=16)).old.key == "0-15"


async def test_data_outside_a_node_s_directory_moves_the_workload_without_a_finding():
    found = await examined(Stores("register"), may_have_data=True)
    assert found.first_generation > 0
    assert found.old is found.default is None


@pytest.mark.parametrize("value", [0, "", [], {"value": None}])
async def test_value_of_every_key_is_a_default(value):
    found = await examined(Scripted([value] * 100))
    assert (found.old, found.default.value) == (None, value)


async def test_workload_with_an_initial_value_is_not_examined():
    workload = copy(WORKLOADS["register"])
    workload.check_options = {"initial": "0"}
    system = Scripted([0] * 100)
    system.workload = lambda: workload
    assert await examined(system) == InitialData()


async def test_one_failed_read_does_not_hide_old_data(autojump_clock):
    system = Scripted([ConnectionResetError(), 7, *[None] * 5])
    found = await examine(KeyReader(system, {1: SITES[1]}, Shape(), 1), may_have_data=False)
    assert found.old == ("0-0", 7)


@pytest.mark.parametrize(
    ("model", "misses_all", "verdict", "initial"),
    [
        ("register", False, "invalid", "7"),
        ("register", True, "unknown", "7"),
        ("counter", False, "unknown", None),
    ],
)
async def test_default_value_excuses_no_register_that_shows_its_writes(tmp_path, model, misses_all, verdict, initial):
    check = check_of(EmptyKeys, cluster_of(), MemoryStore(model, lambda *call: 7, delay_s=0))
    beside(check, DataFiles).other_runs = SimpleNamespace(claim=lambda name: False)
    record(check, tmp_path, [("write", "a", 1, None), *[("read", "a", None, 7 if misses_all else 1)] * 10])
    await check.before_workload()
    assert outcome(check, invalid()) == f"{verdict} new-key-has-value"
    assert check.initial == initial
    assert check.first_generation > 0


@pytest.mark.parametrize(
    ("is_claimed", "has_files", "moves"), [(False, False, False), (True, False, True), (False, True, True)]
)
async def test_other_run_or_outside_file_moves_the_workload(is_claimed, has_files, moves):
    check = check_of(EmptyKeys, cluster_of(), Stores("register"))
    files = beside(check, DataFiles)
    files.other_runs = SimpleNamespace(claim=lambda name: is_claimed)
    files.had_outside_files = has_files
    await check.before_workload()
    assert (check.first_generation > 0, outcome(check, VALID)) == (moves, "valid")


@pytest.mark.parametrize(("values", "is_default"), [(2, False), (3, True)])
async def test_default_must_show_in_two_new_ranges_of_keys(values, is_default, autojump_clock):
    replies = iter([7] * values)
    system = MemoryStore(flaw=lambda *call: next(replies, None))
    found = await examine(KeyReader(system, {1: SITES[1]}, Shape(), 1), may_have_data=False)
    assert bool(found.default) == is_default
