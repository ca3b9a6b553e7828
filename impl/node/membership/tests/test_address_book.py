"""Which address of a member a node uses, stores, asks for and passes on."""

from types import SimpleNamespace

import pytest
import trio
from hypothesis import example, given, settings
from hypothesis import strategies as st
from msgspec import msgpack
from trio.testing import MockClock

from telegraft.impl.node.membership.address_book import ANSWER_KIND, ASK_INTERVAL_S, QUESTION_KIND, AddressBook
from telegraft.impl.node.tests.directories import DATA_DIR, empty_disk, run_blocking
from telegraft.impl.raft.messages import Configuration, Member
from telegraft.impl.runtime.config import parse_address
from telegraft.impl.storage.peer_pins import Pins
from telegraft.impl.tests.budget import examples

MEMBERS = [Configuration((Member(1), Member(2), Member(3, 1, "logged:3"), Member(4), Member(5)), (1, 2, 3, 4, 5))]
CONFIGURED = {2: "configured:2"}
UNLISTED = (1, 5)

VALID = ("first:1", "second:2")
MALFORMED = (b"\xc1", b"\x81\x01\xa1\xff")  # the second has text that is not UTF-8


class Book:
    """The address book of one run of node 4, with what it dials and sends."""

    def __init__(self, disk, dial=()):
        self.sent = []
        requests = SimpleNamespace(notify=self._send, broadcast=lambda kind, body: self._send("all", kind, body))
        config = SimpleNamespace(node_id=4, peers=CONFIGURED, dial=dict(dial))
        self.addresses = AddressBook(config, requests, self._resolve, Pins(disk, DATA_DIR), run_blocking)
        self._resolve()

    def _send(self, target, kind, body):
        self.sent.append((target, kind, msgpack.decode(body)))

    def _resolve(self):
        self.dialed = self.addresses.resolve(MEMBERS)


async def check_book(book, stored, learned):
    book.addresses.check_invariants()
    expected = stored | learned | CONFIGURED | {3: "logged:3"}
    assert book.dialed == {peer: parse_address(address) for peer, address in expected.items()}

    book.sent.clear()
    await trio.sleep(ASK_INTERVAL_S)
    lacking = [peer for peer in UNLISTED if peer not in learned]
    assert book.sent == ([("all", QUESTION_KIND, lacking)] if lacking else [])


async def play_run(disk, stored, steps):
    book = Book(disk)
    learned = {}
    async with trio.open_nursery() as nursery:
        nursery.start_soon(book.addresses.ask)
        await trio.sleep(ASK_INTERVAL_S / 2)
        await check_book(book, stored, learned)

        for step, peer, address in steps:
            if step == "answer":
                for body in (*MALFORMED, msgpack.encode({peer: address})):
                    book.addresses.receive_answer(2, body)
            else:
                operations = disk.operations
                disk.capacity_bytes = 0 if step == "announce on a full disk" else None
                await book.addresses.store(peer, address)
                book.addresses.learn(peer, address)
                is_new = address in VALID and peer not in CONFIGURED and stored.get(peer) != address
                assert (disk.operations > operations) == is_new

            if address in VALID and step == "announce":
                stored[peer] = address
            if address in VALID and (step != "answer" or peer not in learned):
                learned[peer] = address
            await check_book(book, stored, learned)
        nursery.cancel_scope.cancel()


steps = st.tuples(
    st.sampled_from(["announce", "answer", "announce on a full disk"]),
    st.sampled_from([*UNLISTED, 2, 3]),
    st.sampled_from(VALID) | st.sampled_from(["", "no port", ":0"]),
)


@pytest.mark.long
@settings(max_examples=examples(30))
@given(st.lists(st.lists(steps, max_size=12), max_size=4))
@example(
    [[("answer", 1, VALID[0]), ("answer", 5, VALID[0]), *[("announce", 1, VALID[1])] * 2, ("answer", 1, VALID[0])], []]
)
def test_node_dials_the_listed_else_the_announced_else_the_answered_else_the_stored_address(runs):
    disk = empty_disk()
    stored = {}
    for steps in runs:
        trio.run(play_run, disk, stored, steps, clock=MockClock(autojump_threshold=0))


def test_configured_and_announced_addresses_are_passed_on_but_not_those_in_dial():
    book = Book(empty_disk(), dial={1: "proxy:1", 2: "proxy:2"})
    book.addresses.learn(5, "announced:5")
    for body in (*MALFORMED, msgpack.encode([1]), msgpack.encode([1, 2, 5])):
        book.addresses.receive_question(3, body)
    assert book.sent == [(3, ANSWER_KIND, {2: "configured:2", 5: "announced:5"})]
