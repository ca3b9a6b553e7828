"""Clients follow a shape, and no shape keeps a correct system from being valid."""

import io
import json
import random
from collections import Counter

import pytest
import trio

from telegraft.dev.sizes import sampled
from telegraft.harness.chat.params import ChatParams
from telegraft.harness.cluster.network.links import Links
from telegraft.harness.params.shape import KeyPool, Shape
from telegraft.harness.systems import Aborted, Client, NotDone
from telegraft.harness.systems.adapter_calls import SystemCaller
from telegraft.harness.systems.clusters.system_cluster import SystemCluster
from telegraft.harness.systems.tests.scripted_system import SITES
from telegraft.harness.systems.tests.table_system import Table, system_run
from telegraft.harness.verdict.checker_process import check_history
from telegraft.harness.workloads.built_in_workloads import WORKLOADS
from telegraft.harness.workloads.keyed_workload import FEW_KEYS, KeyedWorkload
from telegraft.harness.workloads.recorded_calls import FINAL_READ_TIMEOUT_S, PINNED_WRITERS
from telegraft.harness.workloads.recorder import Recorder

pytestmark = pytest.mark.long


class Store(Table):
    """A correct store for every model. It loses the share ``loss`` of requests, and of replies."""

    def __init__(self, model, loss=0.0):
        super().__init__(model.removeprefix("eventual-"))
        self.rows = {}
        self.balances = {"a": 10**6, "b": 0}
        self.loss = loss
        self.delay_s = 0.01
        self.rng = random.Random(1)
        self.connections = 0

    async def connect(self, site):
        self.connections += 1
        return site.node

    async def ask(self, connection, f, key, value):
        await self._travel()
        if f == "txn":
            reply = [self._step(*step) for step in value]
        elif self.model == "bank-total":
            reply = dict(self.balances) if f == "read" else self._transfer(*value.values())
        elif (self.model, f) == ("counter", "read"):
            reply = sum(self.rows.get(key, ()))
        else:
            reply = await super().ask(connection, f, key, value)
        await self._travel()
        return reply

    def _transfer(self, source, target, amount):
        if self.balances[source] < amount:
            raise Aborted
        self.balances[source] -= amount
        self.balances[target] += amount

    def _step(self, f, key, element):
        if f == "r":
            return [f, key, list(self.rows.get(key, ()))]
        self.rows.setdefault(key, []).append(element)
        return [f, key, element]

    async def _travel(self):
        await trio.sleep(self.rng.uniform(0, 2 * self.delay_s))
        if self.rng.random() < self.loss:
            raise ConnectionResetError


async def work(store, model, seconds, **fields):
    params = ChatParams(seed=1, **fields)
    stream = io.BytesIO()
    recorder = Recorder(stream, lanes=params.clients, clock_ns=lambda: int(trio.current_time() * 1e9))
    clients = KeyedWorkload(
        params, recorder, lambda lane: SystemCaller(store, SITES, lane), WORKLOADS[model], pinned_writers=PINNED_WRITERS
    )
    async with trio.open_nursery() as nursery:
        nursery.start_soon(clients.run)
        await trio.sleep(seconds)
        clients.stop()
    return clients, stream


def records(history, kind):
    return [record for record in map(json.loads, history.splitlines()) if record["type"] == kind]


def generated(model, **parts):
    client = Client(random.Random(1), 0, pool=KeyPool(Shape(**parts)))
    return [WORKLOADS[model].generate(client) for _ in range(1000)]


@pytest.mark.parametrize("model", ["register", "set"])
def test_operations_follow_the_keys_and_the_mix_of_the_shape(model):
    requests = generated(model, keys=3, skew=2, key_updates=5, read_percent=20)
    updates = Counter(request.key for request in requests if request.f != "read")
    slots = Counter(request.key[-1] for request in requests)
    assert max(updates.values()) == 5
    assert 750 < updates.total() < 850
    assert len(slots) == 3
    assert slots["0"] > 3 * slots["1"]


def test_transactions_follow_the_shape():
    requests = generated("list-append", key_updates=2, max_steps=7, read_percent=80)
    steps = [step for request in requests for step in request.value]
    appends = Counter(key for f, key, _ in steps if f == "append")
    assert {len(request.value) for request in requests} == set(range(1, 8))
    assert 0.15 < appends.total() / len(steps) < 0.25
    assert appends.total() / len(appends) == pytest.approx(2, rel=0.05)


async def test_clients_burst_together(autojump_clock):
    store = Store("register")
    store.delay_s = 0
    _, stream = await work(store, "register", 2, rate_per_client=10, shape=Shape(burst=10))
    tenths = sorted(Counter(record["time"] // 10**8 for record in records(stream.getvalue(), "invoke")).values())
    assert tenths[-1] > 2.5 * tenths[len(tenths) // 2]


@sampled("contended", "scattered-register", "scattered-list-append", "scattered-eventual-set")
@pytest.mark.parametrize("model", WORKLOADS)
@pytest.mark.parametrize(("keys", "others"), [(min, max), (max, min)], ids=["contended", "scattered"])
async def test_a_correct_store_with_unknown_outcomes_is_valid_in_extreme_shapes(
    model, keys, others, tmp_path, autojump_clock
):
    workload = WORKLOADS[model]
    parts = {name: (keys if name == "keys" else others)(values) for name, values in workload.shape_ranges().items()}
    store = Store(model, loss=0.1)
    clients, stream = await work(store, model, 0.6, clients=24, shape=Shape(**parts))
    store.loss = 0
    assert await clients.wait_for_progress() == await clients.read_everything() == ""

    (tmp_path / "history").write_bytes(stream.getvalue())
    found = check_history(tmp_path / "history", 60, workload.model, workload.partition_by, workload.check_options)
    assert found.verdict == "valid", found
    assert {record["f"] for record in records(stream.getvalue(), "ok")} >= set(workload.operations)


@pytest.mark.parametrize(("error", "connections"), [(Aborted, 1), (NotDone, 3)])
async def test_only_a_conflict_keeps_the_connection(error, connections):
    class Refusing(Store):
        async def ask(self, connection, f, key, value):
            raise error

    store = Refusing("list-append")
    caller = SystemCaller(store, SITES, 0)
    for _ in range(3):
        assert (await caller.call("txn", [], node=None, timeout_s=60)).outcome == "fail"
    assert store.connections == connections


async def test_many_keys_of_a_slow_store_are_read_concurrently_through_every_node(autojump_clock):
    store = Store("register")
    clients, stream = await work(store, "register", 0.7, clients=24, shape=Shape(key_updates=1, read_percent=0))
    before = stream.tell()
    began_s = trio.current_time()
    store.delay_s = 0.5
    store.connections = 0
    assert await clients.read_everything() == ""

    reads = [record["value"] for record in records(stream.getvalue()[before:], "ok")]
    expected = {(key, node) for key in store.rows for node in SITES}
    assert {(read["request"]["key"], read["node"]) for read in reads} >= expected
    assert FINAL_READ_TIMEOUT_S < trio.current_time() - began_s < len(reads) * store.delay_s / 2
    assert store.connections == 0


@sampled("0-1", "-1-3")
@pytest.mark.parametrize("node", SITES)
@pytest.mark.parametrize("position", [0, -1])
async def test_one_key_of_many_that_one_node_cannot_read_is_missed(node, position, tmp_path, autojump_clock):
    class Damaged(Store):
        unreadable = None

        async def ask(self, connection, f, key, value):
            if (key, connection) == self.unreadable:
                raise NotDone("bad page")
            return await super().ask(connection, f, key, value)

    store = Damaged("register")
    run = system_run(store, tmp_path, io.BytesIO(), shape=Shape(key_updates=1))
    clients = KeyedWorkload(
        run.state.params,
        run.state.recorder,
        lambda lane: SystemCaller(store, SITES, lane),
        WORKLOADS["register"],
        pinned_writers=PINNED_WRITERS,
    )
    while len(store.rows) <= FEW_KEYS:
        await clients.run_one_client(1)

    store.unreadable = sorted(store.rows)[position], node
    assert "could not be read through every node" in await clients.read_everything()


@pytest.mark.parametrize(("clients", "limit"), [(8, 20), (8, 14), (24, 20)])
async def test_store_that_limits_its_connections_is_read_to_the_end(clients, limit, tmp_path, autojump_clock):
    class Limited(Store):
        def workload(self):
            return WORKLOADS["register"]

        async def connect(self, site):
            if self.connections == limit:
                raise ConnectionRefusedError
            return await super().connect(site)

        async def close(self, connection):
            self.connections -= 1

    async def work_briefly():
        await run.clients.begin()
        workload = run.clients.workload
        if limit < 17:  # the first client gets its connections, so some pinned writers get none
            await workload.wait_for_progress()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(workload.run)
            await trio.sleep(1)
            workload.stop()

    store = Limited("register")
    history = io.BytesIO()
    run = system_run(store, tmp_path, history, clients=clients, shape=Shape(key_updates=1))
    run.use(SystemCluster({}, Links({}), SITES, SITES))
    run._work = work_briefly
    await run.use_clients()

    assert len(store.rows) > FEW_KEYS
    assert run.state.course.liveness == ""
