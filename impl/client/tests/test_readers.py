"""A client with ``readers`` sends its reads and subscriptions there, and everything else to the other nodes."""

from random import Random

import pytest
import trio

from telegraft.impl.client.attempts.node_selection import READER_RETURN_S
from telegraft.impl.client.client import Client
from telegraft.impl.client.errors import NotDone
from telegraft.impl.client.tests.scripted import REFUSED, ScriptedTransport, answers, posted

VOTERS = ["http://a:1", "http://b:1"]
LEARNERS = ["http://l:1", "http://m:1"]
PAGE = answers(200, {"items": [], "as_of": 1}, node=4, leader=1, url=VOTERS[0])


def client_with(*steps, seed=1, nodes=VOTERS):
    transport = ScriptedTransport(steps)
    return Client(nodes, readers=LEARNERS, user_id=1, transport=transport, rng=Random(seed)), transport.seen


@pytest.mark.parametrize("nodes", [VOTERS, dict(enumerate(VOTERS, start=1))])
async def test_reads_stay_at_one_reader_and_writes_follow_the_leader(nodes):
    client, seen = client_with(PAGE, posted(1, 2, VOTERS[1]), PAGE, posted(2, 2), nodes=nodes)
    for _ in range(2):
        await client.read(1)
        await client.send(1, "x")
    reader = seen[0].node
    assert reader in LEARNERS
    assert [one.node for one in seen] == [reader, VOTERS[0], reader, VOTERS[1]]


async def test_clients_spread_over_the_readers():
    first = set()
    for seed in range(8):
        client, seen = client_with(PAGE, seed=seed)
        await client.read(1)
        first.add(seen[0].node)
    assert first == set(LEARNERS)


async def test_reads_fall_back_to_the_other_nodes_and_return(autojump_clock):
    client, seen = client_with(REFUSED, REFUSED, PAGE)
    await client.read(1)
    await client.as_user(2).read(1)
    await trio.sleep(READER_RETURN_S)
    await client.read(1)
    nodes = [one.node for one in seen]
    assert (sorted(nodes[:2]), nodes[2:]) == (LEARNERS, [VOTERS[0], VOTERS[0], nodes[0]])


async def test_a_reader_that_leads_is_not_written_to(autojump_clock):
    client, seen = client_with(answers(200, {"items": [], "as_of": 1}, 4, 4), posted(1, 4), REFUSED, posted(2, 4))
    await client.read(1)
    await client.send(1, "x")
    await client.send(1, "y")
    assert [one.node for one in seen[1:]] == [VOTERS[0], *VOTERS]


async def test_a_subscription_tries_the_readers_first(autojump_clock):
    client, seen = client_with(REFUSED)
    with pytest.raises(NotDone):
        await client.events().begin()
    nodes = [one.node for one in seen]
    assert (sorted(nodes[:2]), sorted(nodes[2:4])) == (LEARNERS, VOTERS)


@pytest.mark.parametrize("readers", ["http://l:1", ["l:1"]])
def test_invalid_readers_are_refused(readers):
    with pytest.raises(ValueError, match="URL"):
        Client(VOTERS, readers=readers)
