"""A cut between nodes closes exactly the valves that carry traffic in that direction."""

import pytest

from telegraft.harness.cluster.network.links import CLIENTS, Links, dedicated_routes
from telegraft.harness.cluster.network.proxy import Direction
from telegraft.harness.cluster.network.wire import Distance

F, B = Direction.FORWARD, Direction.BACKWARD


def closed(links: Links) -> set[tuple[str, Direction]]:
    return {
        (link.name, direction)
        for link in links.routes.values()
        for direction, valve in link.valves.items()
        if not valve.is_open
    }


def three() -> Links:
    nowhere = dict.fromkeys((1, 2, 3), ("127.0.0.1", 1))
    return Links(dedicated_routes(nowhere, nowhere))


def test_a_one_way_cut_blocks_that_direction_on_both_connections() -> None:
    links = three()
    links.cut("fault", [(1, 2)])
    assert closed(links) == {("1->2", F), ("2->1", B)}


def test_one_wire_carries_a_direction_of_both_connections_and_no_client() -> None:
    links = three()
    links.set_distance(Distance(150, 5))
    wires = {(link.name, direction): wire for link in links.routes.values() for direction, wire in link.wires.items()}
    assert {path for path, wire in wires.items() if wire is links.wires[1, 2]} == {("1->2", F), ("2->1", B)}
    assert len(wires) == 12


def test_isolation_is_all_ordered_pairs_and_leaves_clients_alone() -> None:
    links = three()
    links.cut("fault", [(1, 2), (1, 3), (2, 1), (3, 1)])
    assert closed(links) == {(f"{i}->{j}", d) for i, j in ((1, 2), (2, 1), (1, 3), (3, 1)) for d in (F, B)}


def test_healing_undoes_the_cuts_of_one_holder_only() -> None:
    links = three()
    links.cut("one", [(1, 2)])
    links.cut("other", [(1, 2), (2, 3)])
    links.cut_clients("one", [3], (B,))
    links.heal("one", reset=False)
    assert closed(links) == {("1->2", F), ("2->1", B), ("2->3", F), ("3->2", B)}
    links.heal("other", reset=True)
    assert closed(links) == set()


def test_faults_can_be_restricted_to_named_ports() -> None:
    routes = [(i, j, port) for i in (CLIENTS, 1, 2) for j in (1, 2) for port in ("raft", "gossip")]
    links = Links(dict.fromkeys(routes, ("127.0.0.1", 1)))
    links.cut("fault", [(1, 2)], ports=["gossip"])
    links.cut_clients("fault", [1], ports=["raft"])
    links.delay([1], 0.5, ports=["raft"])
    blocked = {route for route, link in links.routes.items() if any(valve.holders for valve in link.valves.values())}
    assert blocked == {(1, 2, "gossip"), (2, 1, "gossip"), (CLIENTS, 1, "raft")}
    assert {route for route, link in links.routes.items() if link.delay_s} == {(1, 2, "raft"), (2, 1, "raft")}
    with pytest.raises(ValueError, match="unknown port 'serf'; expected one of gossip, raft"):
        links.cut("fault", [(1, 2)], ports=["serf"])
