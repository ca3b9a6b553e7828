"""Which address of a member a node uses, and which it passes on."""

from types import SimpleNamespace

from msgspec import msgpack

from impl.node.address_book import AddressBook
from impl.raft.messages import Configuration, Member

MEMBERS = [Configuration((Member(1, 1), Member(2, 1), Member(3, 1, "logged:3"), Member(4, 1)), (1, 2, 3, 4))]


def address_book(peers, dial):
    answers = []
    requests = SimpleNamespace(notify=lambda target, _, body: answers.append((target, msgpack.decode(body))))
    pins = SimpleNamespace(addresses={})
    return AddressBook(SimpleNamespace(node_id=4, peers=peers, dial=dial), requests, lambda: None, pins, None), answers


def test_an_answer_is_the_last_resort_and_yields_to_the_members_own_announcement():
    book, _ = address_book({2: "configured:2"}, {})
    book.resolve(MEMBERS)
    invalid = b"\xc1", b"\x81\x01\xa1\xff", msgpack.encode({1: "no port"})  # the second has text that is not UTF-8
    for body in (*invalid, msgpack.encode({1: "told:1", 2: "told:2", 3: "told:3"})):
        book.receive_answer(2, body)
    assert book.resolve(MEMBERS) == {1: ("told", 1), 2: ("configured", 2), 3: ("logged", 3)}
    book.learn(1, "announced:1")
    book.receive_answer(2, msgpack.encode({1: "told:1"}))
    assert book.resolve(MEMBERS)[1] == ("announced", 1)


def test_an_address_in_dial_is_not_passed_on():
    book, answers = address_book({1: "configured:1"}, {1: "proxy:1", 2: "proxy:2"})
    for body in (b"\xc1", msgpack.encode([2]), msgpack.encode([1, 2])):
        book.receive_question(3, body)
    assert answers == [(3, {1: "configured:1"})]
