"""Which requests are copied, where they go, and what the fault then reports. The instances are stand-ins."""

import io
import itertools
from collections import Counter
from dataclasses import replace
from types import SimpleNamespace

import pytest
import trio
import typer

from telegraft.harness.chat.params import ChatParams
from telegraft.harness.checks import request_copier
from telegraft.harness.checks.request_copier import (
    DELAY_S,
    ENOUGH,
    EXTENSION_CALLS,
    MAX_OPEN,
    MAX_ROUTES,
    RESPONSE_S,
    RequestCopier,
)
from telegraft.harness.cluster.network.http_streams import HTTP2_PREFACE, MAX_REQUEST_BYTES
from telegraft.harness.cluster.network.links import CLIENTS
from telegraft.harness.cluster.network.proxy import Direction, Link, Stream
from telegraft.harness.cluster.topology import Topology
from telegraft.harness.faults.families.double_request import DoubleRequest
from telegraft.harness.faults.nemesis import Nemesis
from telegraft.harness.faults.schedule import Schedule, draw_schedule
from telegraft.harness.faults.schedule_file import InvalidSchedule, read_schedule
from telegraft.harness.faults.tests.support import plan, system, target
from telegraft.harness.run.options import check_faults, parse_faults
from telegraft.harness.systems.http_response import ResponseReader
from telegraft.harness.systems.reply_limits import MAX_REPLY_BYTES
from telegraft.harness.workloads.recorder import Recorder

NAME = DoubleRequest.name


def request(path="/a", method="POST", body=b""):
    return f"{method} {path} HTTP/1.1\r\nHost: h\r\nContent-Length: {len(body)}\r\n\r\n".encode() + body


class Application:
    """Three instances and a database. ``answer`` gets the instance of a copy, and returns its status."""

    def __init__(self):
        self.answer = lambda node: 200
        self.response_s = 0.01
        self.received = []
        self.calls = 0
        self.here = target(4, leader=None)
        self.links = self.here.cluster.links
        self.links.routes[CLIENTS, 1, "other"] = Link("other", ("127.0.0.1", 1))
        addresses = {node: (node, 80) for node in (1, 2, 3)}
        self.copier = RequestCopier(self.here.cluster, Topology(3, {"db": 1}), addresses, lambda: 0, lambda: self.calls)

    async def connect(self, address):
        node = address[0]
        status = self.answer(node)

        async def send_all(data):
            self.received.append((node, data))

        async def receive_some():
            await trio.sleep(self.response_s)
            return b"HTTP/1.1 %d X\r\nContent-Length: 0\r\n\r\n" % status

        return SimpleNamespace(send_all=send_all, receive_some=receive_some, close=lambda: None)

    def send(self, data, node=1):
        self.links.client[node].taps[Direction.FORWARD](Stream(), data)

    def begin(self):
        self.copier.begin("fault", plan(NAME, "all", seed=1).rng(), 0.01)

    async def repeat(self, *requests, times=40, pause_s=0.1):
        for _ in range(times):
            for data in requests:
                self.send(data)
                await trio.sleep(pause_s)
            self.calls += 1

    @property
    def delayed(self):
        return {pair: link.delay_s for pair, link in self.links.between_nodes() if link.delay_s}

    async def inject(self, *requests, pause_s=0.1):
        """Return the entry, the notes and the length of a fault of 2 s under this script."""
        recorder = Recorder(io.BytesIO(), lanes=1)
        fault = plan(NAME, "all", count=3, seed=1, start_ms=0)
        nemesis = Nemesis(Schedule(1, 2, (fault,)), replace(self.here, copier=self.copier), recorder)
        began_s = trio.current_time()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(lambda: self.repeat(*requests, times=9999, pause_s=pause_s))
            await nemesis.run()
            nursery.cancel_scope.cancel()
        return recorder.ledger.entries[0], " ".join(map(str, nemesis.notes)), trio.current_time() - began_s


@pytest.fixture
async def app(nursery, monkeypatch):
    application = Application()
    monkeypatch.setattr(request_copier, "connect", application.connect)
    nursery.start_soon(application.copier.run)
    await trio.sleep(0.001)
    return application


@pytest.mark.parametrize(("connect_s", "is_refused"), [(0.5, False), (0.5, True), (5, False)])
async def test_original_waits_for_the_connection_of_its_copy_but_not_for_long(
    autojump_clock, app, monkeypatch, connect_s, is_refused
):
    async def connect(address):
        await trio.sleep(connect_s)
        if is_refused:
            raise ConnectionRefusedError
        return await app.connect(address)

    monkeypatch.setattr(request_copier, "connect", connect)
    app.begin()
    stream = Stream()
    began_s = trio.current_time()
    app.links.client[1].taps[Direction.FORWARD](stream, request())
    await stream.release.wait()
    assert trio.current_time() - began_s == pytest.approx(min(connect_s, request_copier.HOLD_S))


async def test_only_updates_during_a_fault_are_copied_and_to_the_next_running_instance(autojump_clock, app):
    await app.repeat(request())
    assert not app.received

    app.here.cluster.nodes[2].state = "paused"
    app.begin()
    await app.repeat(request(method="GET"), request(body=b"x"))
    assert set(app.received) == {(3, request(body=b"x")), (1, request(body=b"x"))}
    assert ENOUGH < len(app.received) < 40

    app.copier.end("fault")
    app.received.clear()
    await app.repeat(request())
    assert not app.received


async def test_copy_goes_to_the_same_instance_if_no_other_runs(autojump_clock, app):
    app.here.cluster.nodes[2].state = app.here.cluster.nodes[3].state = "down"
    app.begin()
    await app.repeat(request())
    assert {node for node, _ in app.received} == {1}


@pytest.mark.parametrize("status", [200, 302, 401])
async def test_every_second_copy_stays_whatever_the_other_instance_answers(autojump_clock, app, status):
    app.answer = lambda node: status
    app.begin()
    await app.repeat(request())
    assert [node for node, _ in app.received[:6]] == [2, 1, 2, 1, 2, 1]


async def test_copy_offers_no_upgrade(autojump_clock, app):
    app.begin()
    await app.repeat(request().replace(b"Host: h", b"Host: h\r\nUpgrade: h2c"), times=1)
    assert app.received == [(2, request())]


HTTP2 = HTTP2_PREFACE + b"\0\0\1\1\5\0\0\0\3\x83"
WEBSOCKET = b"GET / HTTP/1.1\r\nHost: h\r\nUpgrade: websocket\r\n\r\n\x81\x80\0\0\0\0"


@pytest.mark.parametrize(
    ("node", "port", "data", "missed", "ignored"),
    [
        (1, "client", request() + HTTP2, ["HTTP/2"], []),
        (1, "client", b"\x16\x03\x01", ["TLS"], []),
        (1, "client", b"\0", ["another protocol"], []),
        (1, "client", WEBSOCKET, [], ["WebSocket messages"]),
        (1, "client", request("/b", body=bytes(MAX_REQUEST_BYTES)), ["POST /b with more than 1 MiB"], []),
        (1, "other", request(), ["POST at another port"], []),
        (1, "other", HTTP2, ["HTTP/2 at another port"], []),
        (1, "other", request(method="GET"), [], []),
        (1, "other", WEBSOCKET, [], ["traffic to another port"]),
        (4, "client", request(), [], ["traffic to a tier"]),
    ],
    ids=itertools.count(),
)
async def test_traffic_that_cannot_be_copied_is_named(autojump_clock, app, node, port, data, missed, ignored):
    app.begin()
    app.links.routes[CLIENTS, node, port].taps[Direction.FORWARD](Stream(), data)
    assert (app.copier.missed_traffic, app.copier.ignored_traffic) == (missed, ignored)


async def test_large_requests_of_a_route_that_has_copies_are_only_named(autojump_clock, app):
    app.begin()
    await app.repeat(request(body=bytes(MAX_REQUEST_BYTES)), request(), times=1)
    assert (app.copier.missed_traffic, app.copier.ignored_traffic) == ([], ["POST /a with more than 1 MiB"])


async def test_rest_of_a_body_after_a_gap_is_no_other_protocol(autojump_clock, app):
    app.links.client[1].taps[Direction.FORWARD](Stream(follows_gap=True), b"\0")
    assert app.copier.missed_traffic == []


async def test_frequent_route_does_not_crowd_out_a_rare_one(autojump_clock, app):
    app.response_s = 1
    app.begin()
    script = [*(request(f"/v2/items/{n}?x={n}") for n in range(30)), request("/orders/a1/pay", "PUT")]
    await app.repeat(*script, pause_s=0.01)
    await trio.sleep(1)
    counts = {name: route.statuses.total() for name, route in app.copier.routes.items()}
    assert counts.keys() == {"POST /v2/items/*", "PUT /orders/*/pay"}
    assert min(counts.values()) >= ENOUGH


async def test_each_step_of_a_script_with_one_route_is_copied(autojump_clock, app):
    app.begin()
    script = [request("/graphql", body=b"%d" % step) for step in range(6)]
    await app.repeat(*script)
    assert {data for _, data in app.received} == set(script)


async def test_routes_and_open_copies_are_bounded(autojump_clock, app):
    app.begin()
    for letters in itertools.product("abcdef", repeat=3):
        app.send(request("/" + "".join(letters)))
    await trio.sleep(1)
    assert (len(app.copier.routes), len(app.received)) == (MAX_ROUTES + 1, MAX_OPEN)


async def test_links_to_the_tiers_are_delayed_only_while_a_copy_is_open(autojump_clock, app):
    app.response_s = 1
    app.links.routes[2, 4, "peer"].delay_s = 0.8  # as by slow-link
    app.begin()
    for path, delay_s in (("/a", 0.6), ("/b", 0.6)):  # the second outlasts the first
        app.send(request(path))
        await trio.sleep(delay_s)
        assert app.delayed == {(1, 4): 0.01, (2, 4): 0.8, (3, 4): 0.01}
    await trio.sleep(0.6)
    assert app.delayed == {(2, 4): 0.8}


async def test_copy_without_a_response_ends_its_delay_and_then_itself(autojump_clock, app):
    app.response_s = 9999
    app.begin()
    app.send(request())
    app.copier.end("fault")
    await trio.sleep(DELAY_S + 0.1)
    assert (app.delayed, app.copier.is_idle) == ({}, False)
    await trio.sleep(RESPONSE_S)
    assert app.copier.routes["POST /a"].statuses == Counter({"no response": 1})


async def test_healing_waits_for_the_open_copies(autojump_clock, app):
    app.response_s = 5
    entry, _, _ = await app.inject(request())
    assert entry.took_effect
    assert len(app.copier.copies) == len(app.received) > 0


async def test_fault_lasts_until_a_slow_script_has_had_copies_of_its_last_route(autojump_clock, app):
    script = [request(f"/{name}") for name in "abcde"]
    await app.repeat(*script, times=1)
    _, _, length_s = await app.inject(*script, pause_s=0.2)
    assert min(route.attempts for route in app.copier.routes.values()) >= 5  # the planned 2 s have two calls
    assert length_s < DoubleRequest.longest_extension_s


@pytest.mark.parametrize(("signups", "calls"), [(1, 3), (8, EXTENSION_CALLS)])
async def test_fault_does_not_wait_long_for_a_route_that_never_comes_again(autojump_clock, app, signups, calls):
    for _ in range(signups):
        app.send(request("/signup"))
    await app.inject(*[request()] * 10, pause_s=0.05)
    assert app.calls == calls


async def test_fault_does_not_wait_for_a_load_with_tls(autojump_clock, app):
    await app.inject(b"\x16\x03\x01", pause_s=0.9)
    assert app.calls == 2


async def test_endless_response_is_cut_off(autojump_clock, app):
    pieces = []

    async def receive_some():
        pieces.append(b"HTTP/1.0 200 OK\r\n\r\n" + b"x" * 2**18)
        await trio.sleep(0.01)
        return pieces[-1]

    reader = ResponseReader("POST")
    await request_copier._receive(SimpleNamespace(receive_some=receive_some), reader)
    assert (reader.status, len(pieces)) == (200, MAX_REPLY_BYTES // 2**18)


def refuse(node):
    raise ConnectionRefusedError


@pytest.mark.parametrize(
    ("data", "answer", "reason"),
    [
        (b"\x16\x03\x01", None, "uses TLS"),
        (request(method="GET"), None, "no request with the method POST"),
        (b"POST", None, "no complete request"),
        (request(body=b"x" * MAX_REQUEST_BYTES), None, "more than 1 MiB"),
        (request(), refuse, "did not take the copy"),
    ],
    ids=["tls", "reads", "incomplete", "large", "refused"],
)
async def test_fault_without_a_copy_is_missed_and_says_why(autojump_clock, app, data, answer, reason):
    app.answer = answer
    entry, notes, _ = await app.inject(data)
    assert not entry.took_effect
    assert reason in notes
    assert not any(route.attempts for route in app.copier.routes.values())


def with_load(**changes):
    return system(**{"adapter": "app.toml", "model": "load", "faults": (NAME,)} | changes)


def test_family_is_no_part_of_all():
    assert NAME not in parse_faults(["all"], has_adapter=True)[0]
    assert NAME not in with_load(tiers={"db": 1}).default_faults


@pytest.mark.parametrize("changes", [{"nodes": 1}, {"tiers": {"db": 1}, "targets": ("db",), "faults": ("kill", NAME)}])
def test_schedule_hits_all_instances_and_can_be_read_again(tmp_path, changes):
    params = with_load(**changes)
    check_faults(params, "--faults")
    schedule = draw_schedule(params)
    victims = [sorted(fault.order[: fault.count]) for fault in schedule.faults if fault.family == NAME]
    assert victims == [list(range(1, params.nodes + 1))] * 3
    (tmp_path / "schedule.json").write_bytes(schedule.encode())
    assert read_schedule(tmp_path / "schedule.json", params) == schedule.faults


@pytest.mark.parametrize(
    ("params", "error"),
    [
        (ChatParams(seed=1, faults=(NAME,)), "needs the `load`"),
        (with_load(model="set"), "needs the `load`"),
        (with_load(targets=("all",)), "remove --targets"),
    ],
)
def test_family_is_refused_without_a_load_or_with_targets(params, error):
    with pytest.raises(typer.BadParameter, match=error):
        check_faults(params, "--faults")


def test_written_fault_takes_no_victims(tmp_path):
    file = tmp_path / "schedule.json"
    file.write_text('[{"family": "double-request"}]')
    assert read_schedule(file, with_load())[0].count == 3
    file.write_text('[{"family": "double-request", "nodes": [1]}]')
    with pytest.raises(InvalidSchedule, match="remove `nodes`"):
        read_schedule(file, with_load())
