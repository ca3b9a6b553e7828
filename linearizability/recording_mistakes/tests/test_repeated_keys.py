"""A reply may repeat its key, unless the store holds such entries as its values."""

import pytest

from linearizability import check, formats
from linearizability.models import find
from linearizability.recording_mistakes.tests.test_unread_fields import END_OF_RUN, calls
from linearizability.recording_mistakes.tests.test_unread_fields import checked as checked
from linearizability.report import write_report
from linearizability.tests.support import sequence

ENTRIES = [
    lambda key, value: [key, value],
    lambda key, value: {"key": key, "value": value},
    lambda key, value: {"key": key, "value": value, "revision": 7},
]


def store(reply, last, stored=lambda key, value: value):
    rows = []
    for key, value in (("a", "1"), ("b", "2"), ("a", "3")):
        rows += [("put", [key, stored(key, value)], None), ("get", key, reply(key, value))]
    return [*calls(*rows, ("get", "a", reply("a", last))), END_OF_RUN]


@pytest.mark.parametrize("entry", ENTRIES)
@pytest.mark.parametrize("options", [{}, {"model": "kv"}, *({"model": name, "follow": True} for name in ("kv", "map"))])
@pytest.mark.parametrize(("last", "verdict"), [("3", "valid"), ("1", "invalid"), (None, "invalid")])
def test_a_reply_that_repeats_the_key_shows_its_value(checked, entry, options, last, verdict):
    assert checked(store(entry, last), **options)[0] == verdict


@pytest.mark.parametrize("entry", ENTRIES)
@pytest.mark.parametrize(("last", "verdict"), [("3", "valid"), ("1", "invalid")])
def test_a_map_may_store_entries_and_may_wrap_those_again(checked, entry, last, verdict):
    assert checked(store(entry, last, entry), model="map")[0] == verdict
    assert checked(store(lambda key, value: entry(key, entry(key, value)), last, entry), model="map")[0] == verdict


def test_a_map_that_returns_only_a_part_of_a_stored_entry_is_invalid(checked):
    assert checked(store(lambda key, value: value, "3", ENTRIES[0]), model="map")[0] == "invalid"


def test_the_rest_of_a_deleted_entry_is_no_absent_value():
    put = ("put", ["x", {"key": "x", "value": 1}])
    steps = [(put, None), (("delete", "x"), None), (("get", "x"), {"key": "x"})]
    assert check(find("map"), sequence(*steps)).verdict == "invalid"


def test_a_register_with_a_single_key_may_repeat_it(checked):
    rows = [("write", 1, None, {"key": "a"}), ("read", None, ["a", 1], {"key": "a"})]
    assert checked(calls(*rows), model="register")[0] == "valid"


def test_a_reply_is_no_entry_if_others_have_the_bare_value():
    steps = [(("put", ["x", 1]), None), (("get", "x"), ["x", 1]), (("get", "x"), 1)]
    assert check(find("map"), sequence(*steps)).verdict == "invalid"


def test_an_initial_value_may_be_an_entry():
    assert check(find("map"), sequence((("get", "a"), ["a", 1])), initial={"a": ["a", 1]}).verdict == "valid"


@pytest.mark.parametrize(("reply", "verdict"), [({"key": "b", "found": False}, "valid"), (["a", None], "invalid")])
def test_an_entry_must_have_the_key_of_its_request(reply, verdict):
    assert check(find("map"), sequence((("put", ["a", 1]), None), (("get", "b"), reply))).verdict == verdict


@pytest.mark.parametrize(("seen", "verdict"), [(1, "valid"), (2, "invalid")])
def test_a_register_with_its_key_beside_the_value_may_repeat_it_too(checked, seen, verdict):
    rows = [("write", 1, None, {"key": "a"}), ("write", 2, None, {"key": "b"})]
    assert checked(calls(*rows, ("read", None, ["a", seen], {"key": "a"})), model="register")[0] == verdict


def test_the_report_calls_a_stale_entry_a_stale_read(checked, tmp_path):
    checked(store(ENTRIES[1], "1"))
    history = formats.read(tmp_path / "history")
    write_report(tmp_path / "report.html", find("map"), history, check(find("map"), history.operations))
    page = (tmp_path / "report.html").read_text().lower()
    assert "stale read" in page
    assert "phantom value" not in page
