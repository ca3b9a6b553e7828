"""A value that comes back with another type is shown with its write."""

import pytest

from linearizability import check
from linearizability.models import find
from linearizability.tests.support import sequence
from linearizability.values import Keyword


@pytest.mark.parametrize(
    ("name", "update", "query", "reply", "types"),
    [
        ("register", ("write", 6), ("read", None), "6", ("the string '6'", "the number 6")),
        ("register", ("write", "a"), ("read", None), Keyword("a"), ("the keyword :a", "the string 'a'")),
        ("register", ("write", {"n": True}), ("read", None), {"n": "true"}, ("the string 'true'", "the boolean true")),
        ("map", ("put", ["k", "a"]), ("get", "k"), b"a", ("the bytes b'a'", "the string 'a'")),
        ("queue", ("enqueue", "6"), ("dequeue", None), 6, ("the number 6", "the string '6'")),
        ("set", ("add", 6), ("read", None), ["6"], ("the string '6'", "the number 6")),
        ("eventual-set", ("add", 6), ("read", None), ["6"], ("the string '6'", "the number 6")),
        ("list-append", ("txn", [["append", "k", 6]]), ("txn", [["r", "k"]]), [["r", "k", ["6"]]], ("'6'", "number 6")),
    ],
)
def test_the_reason_names_the_write_and_both_types(name, update, query, reply, types):
    result = check(find(name), sequence((update, update[1]), (query, reply)))
    assert result.verdict == "invalid"
    returned, written = result.reason.partition("The types differ")[2].split(", but operation 0 (")
    assert types[0] in returned
    assert types[1] in written


@pytest.mark.parametrize(
    "steps",
    [
        [(("put", ["k", 6]), None), (("get", "k"), "7")],
        [(("put", ["other", 6]), None), (("get", "k"), "6")],
        [(("get", "k"), "6"), (("put", ["k", 6]), None)],
        [(("put", ["k", "6"]), None), (("put", ["k", 6]), None), (("get", "k"), "6")],  # it is stale
        [(("put", [6, 1]), None), (("get", 6), "6")],  # that number is the key
    ],
)
def test_types_are_not_blamed_without_such_a_write(steps):
    result = check(find("map"), sequence(*steps))
    assert result.verdict == "invalid"
    assert "types differ" not in result.reason
