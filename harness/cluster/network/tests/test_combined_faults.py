"""Under steady traffic, each fault of a link keeps its promise, whichever others begin or end meanwhile.

A *schedule* names each of its faults twice: it begins the first time, and heals the second. So "abba" has one fault
inside another, and "aabb" has one right after another. Every second, each connection sends a message both ways. After
each step of the schedule, a new connection is opened, and an idle one ends its stream.
"""

import math
from contextlib import ExitStack
from dataclasses import dataclass
from itertools import permutations, product
from typing import NamedTuple

import pytest
import trio

from telegraft.dev.sizes import sampled
from telegraft.harness.cluster.network.links import CLIENTS
from telegraft.harness.cluster.network.proxy import BOTH
from telegraft.harness.cluster.network.tests.virtual_networks import (
    BACKWARD,
    END,
    FORWARD,
    ROUTES,
    DistantStreams,
    ForwardedDatagrams,
    ForwardedSegments,
    ProxiedDatagrams,
    ProxiedStreams,
)

pytestmark = pytest.mark.long

NETWORKS = [ProxiedStreams, DistantStreams, ProxiedDatagrams, ForwardedSegments, ForwardedDatagrams]

DELAY_S = 2.3
"""Several messages are under way at once, and none arrives just as a fault begins or heals."""

SHORT_STEP_S = 1  # a fault begins and heals within one delay
LONG_STEP_S = 5  # it outlasts two

ROUNDING_S = 1e-6


@dataclass(frozen=True, kw_only=True)
class Fault:
    ports: tuple[str, ...] = ()
    resets: bool = False  # when it heals

    def covers(self, path, port):
        return (not self.ports or port in self.ports) and self.lies_between(path.sender, path.receiver)

    def heal(self, links, holder):
        links.heal(holder, reset=self.resets)


@dataclass(frozen=True)
class Cut(Fault):
    pairs: tuple[tuple[int, int], ...]

    def lies_between(self, sender, receiver):
        return (sender, receiver) in self.pairs

    def begin(self, links, holder):
        links.cut(holder, self.pairs, self.ports)


@dataclass(frozen=True)
class ClientCut(Cut):
    """Its pairs are those of the clients and node 2."""

    def begin(self, links, holder):
        directions = tuple(FORWARD if sender == CLIENTS else BACKWARD for sender, _ in self.pairs)
        links.cut_clients(holder, [2], directions, self.ports)


@dataclass(frozen=True)
class Delay(Fault):
    node: int

    def lies_between(self, sender, receiver):
        return self.node in (sender, receiver) and CLIENTS not in (sender, receiver)

    def begin(self, links, holder):
        links.delay([self.node], DELAY_S, self.ports)

    def heal(self, links, holder):
        links.delay([self.node], 0)


@dataclass(frozen=True, kw_only=True)
class ClientReset(Fault):
    """It has no duration, and strikes when it heals."""

    resets: bool = True

    def covers(self, path, port):
        return port in (self.ports or ["client"]) and {path.sender, path.receiver} == {CLIENTS, 2}

    def begin(self, links, holder):
        pass

    def heal(self, links, holder):
        links.reset_clients([2], self.ports)


def cuts(kind, source):
    """Return the cuts between ``source`` and node 2: in each direction and in both, with and without a reset."""
    there, back = (source, 2), (2, source)
    directions = [(there,), (back,), (there, back)]
    return [kind(pairs, resets=resets) for pairs in directions for resets in (False, True)]


PEER_ROUTE = (1, 2, "peer")
CLIENT_ROUTE = (CLIENTS, 2, "client")
FAULTS = {
    PEER_ROUTE: [*cuts(Cut, 1), Delay(2)],
    CLIENT_ROUTE: [*cuts(ClientCut, CLIENTS), ClientReset()],
}


class Period(NamedTuple):
    fault: Fault
    start_s: float
    end_s: float

    def includes(self, time_s):
        return self.start_s <= time_s < self.end_s


async def play(net, routes, faults, schedule, step_s):
    """Run traffic on these routes during a schedule. Return when each fault was in effect."""
    busy = [net.connect(route) for route in routes]
    idle = [[net.connect(route) for route in routes if net.is_reliable] for _ in schedule]

    async def talk(seconds):
        for _ in range(seconds):
            for connection, direction in product(busy, BOTH):
                net.send(connection, direction, b"%d" % trio.current_time())
            await trio.sleep(1)

    await talk(2)
    began_s = {}
    periods = []
    for step, name in enumerate(schedule):
        fault = faults["abc".index(name)]
        if name in began_s:
            fault.heal(net.links, name)
            periods.append(Period(fault, began_s[name], trio.current_time()))
        else:
            fault.begin(net.links, name)
            began_s[name] = trio.current_time()

        busy += [net.connect(route) for route in routes]
        for connection in idle[step]:
            net.send(connection, BOTH[step % 2], END)
        await talk(step_s)

    await trio.sleep(3 * math.ceil(DELAY_S))
    await talk(1)
    return sorted(periods, key=lambda period: period.start_s)


def first_opening_s(time_s, cuts, duration_s=0.0):
    """Return the first time from ``time_s`` on at which no cut is in effect, or begins within ``duration_s``."""
    for cut in cuts:
        if cut.start_s <= time_s + duration_s and time_s < cut.end_s:
            time_s = cut.end_s
    return time_s


def check_connection(net, connection, periods):
    """Check the promises for one connection."""
    covering = {
        direction: [period for period in periods if period.fault.covers(path, connection.port)]
        for direction, path in connection.paths.items()
    }
    either = [period for period in periods if period in covering[FORWARD] + covering[BACKWARD]]
    resets_s = [period.end_s for period in either if period.fault.resets and period.end_s > connection.opened_s]
    reset_s = min(resets_s, default=None) if net.is_reliable else None

    assert connection.paths[FORWARD].reset_s == reset_s, "exactly the connections of a fault are reset, at once"
    if connection.accepted_s is None:
        assert reset_s is not None, "a held connection is made after healing"
    else:
        assert connection.paths[BACKWARD].reset_s == reset_s, "both ends learn of a reset"

    for period in either:
        if net.is_reliable and isinstance(period.fault, Cut) and period.includes(connection.opened_s):
            assert not period.includes(connection.accepted_s or math.inf), "no connection is made across a cut"

    for direction, path in connection.paths.items():
        check_path(net, path, covering[direction], reset_s or math.inf)


def check_path(net, path, periods, reset_s):
    """Check the promises for the messages in one direction."""
    cuts = [period for period in periods if isinstance(period.fault, Cut)]
    delays = [period for period in periods if isinstance(period.fault, Delay)]
    arrivals = dict(path.arrived)
    assert len(arrivals) == len(path.arrived), "nothing arrives twice"
    if net.is_reliable:
        assert list(arrivals) == list(path.sent)[: len(arrivals)], "a stream has no gap, and keeps its order"

    for message, sent_s in path.sent.items():
        arrived_s = arrivals.get(message, math.inf)
        if not net.is_reliable and any(cut.includes(sent_s) for cut in cuts):
            assert arrived_s == math.inf, "a cut drops datagrams"
            continue

        for cut in cuts:
            was_under_way = sent_s < cut.start_s and arrived_s <= cut.start_s + DELAY_S + net.latency_s
            if net.holds_delayed or not was_under_way:
                assert not cut.includes(arrived_s), "nothing crosses a cut"
        assert arrived_s < reset_s or arrived_s == math.inf, "nothing arrives after a reset"

        due_s = first_opening_s(sent_s, cuts)
        for delay in delays:
            if delay.includes(sent_s):
                earliest_s = sent_s + DELAY_S if net.delays_side_by_side else min(sent_s + DELAY_S, delay.end_s)
                assert arrived_s >= earliest_s - ROUNDING_S, "nothing evades a delay"
            if delay.start_s <= due_s < delay.end_s + DELAY_S:
                longest_s = DELAY_S if net.delays_side_by_side else 2 * DELAY_S
                due_s = first_opening_s(due_s, cuts, longest_s) + longest_s

        due_s += net.latency_s + ROUNDING_S
        assert arrived_s <= due_s or reset_s <= due_s, "only a fault holds a message back"


async def check(kind, routes, faults, schedule, step_s):
    with ExitStack() as stack:
        async with trio.open_nursery() as nursery:
            net = kind(stack, nursery)
            periods = await play(net, routes, faults, schedule, step_s)
            try:
                assert all(path.arrived for first in net.connections[: len(routes)] for path in first.paths.values())
                for connection in net.connections:
                    check_connection(net, connection, periods)
                has_partition = any(type(fault) is Cut for fault in faults)
                assert net.links.has_blocked_peer_traffic == has_partition, "only a partition counts as one"
            except AssertionError as error:
                error.add_note(f"in the schedule {schedule} with {periods}")
                raise
            nursery.cancel_scope.cancel()


def steps_s(faults):
    return (SHORT_STEP_S, LONG_STEP_S) if any(isinstance(fault, Delay) for fault in faults) else (SHORT_STEP_S,)


LIMITED_FAULTS = [
    fault
    for ports in [(), ("peer",)]
    for fault in (
        Cut(((1, 2),), ports=ports, resets=True),
        ClientCut(((2, CLIENTS),), ports=ports, resets=True),
        ClientReset(ports=ports),
        Delay(2, ports=ports),
    )
]


@sampled("Forwarded", "Proxied")
@pytest.mark.parametrize("kind", NETWORKS)
async def test_fault_affects_only_its_nodes_ports_and_directions(autojump_clock, kind):
    for fault in LIMITED_FAULTS:
        await check(kind, ROUTES, [fault], "aa", SHORT_STEP_S)


@sampled("ProxiedStreams-peers", "ForwardedSegments", "Datagrams-peers")
@pytest.mark.parametrize("route", FAULTS, ids=["peers", "clients"])
@pytest.mark.parametrize("kind", NETWORKS)
async def test_every_pair_of_faults_on_a_link_in_every_order(autojump_clock, kind, route):
    choices = [fault for fault in FAULTS[route] if kind.is_reliable or not fault.resets]  # UDP has nothing to reset
    for faults in product(choices, repeat=2):
        if faults != (Delay(2), Delay(2)):  # a link has one delay at a time
            for schedule, step_s in product(["abab", "abba", "aabb"], steps_s(faults)):
                await check(kind, [route], faults, schedule, step_s)


@pytest.mark.parametrize("kind", [kind for kind in NETWORKS if kind.is_reliable])
async def test_cut_that_replaces_another_in_the_same_instant_holds_its_bytes(autojump_clock, kind):
    with ExitStack() as stack:
        async with trio.open_nursery() as nursery:
            net = kind(stack, nursery)
            connection = net.connect(PEER_ROUTE)
            await trio.sleep(1)
            net.links.cut("a", [(1, 2)])
            net.send(connection, FORWARD, b"held")
            await trio.sleep(1)

            net.links.heal("a", reset=False)
            net.links.cut("b", [(1, 2)])
            await trio.sleep(1)
            assert connection.paths[FORWARD].arrived == []

            net.links.heal("b", reset=False)
            await trio.sleep(1)
            assert len(connection.paths[FORWARD].arrived) == 1
            nursery.cancel_scope.cancel()


@sampled("Distant", "Segments")
@pytest.mark.parametrize("kind", NETWORKS)
async def test_delay_cut_and_reset_in_every_order(autojump_clock, kind):
    faults = [Delay(1), Cut(((1, 2),)), Cut(((2, 1),), resets=True)]
    for schedule in sorted(set(permutations("aabbcc"))):
        await check(kind, [PEER_ROUTE], faults, "".join(schedule), SHORT_STEP_S)
