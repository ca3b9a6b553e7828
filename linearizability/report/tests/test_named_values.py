"""A violation names its value, cuts no number in two, and names only operations that are in the file."""

import random
import re
from dataclasses import replace

import pytest

from linearizability import Verdict, check
from linearizability.command.summary import text_summary
from linearizability.explanation.explanation import hidden_difference
from linearizability.model import initial_operations
from linearizability.models import find
from linearizability.models.keyed import Keyed
from linearizability.models.set import wrong_elements
from linearizability.report import contradiction_text, page
from linearizability.report.contradiction import Row, contradiction_lines
from linearizability.report.history_view import display_value
from linearizability.report.outcome_symbols import DisplayOutcome
from linearizability.report.tests.fixtures import data_of, done, history, lost, without_script
from linearizability.report.tests.test_violation_counts import in_sequence
from linearizability.shared_output.formatting import shortened
from linearizability.shared_output.markup import prose
from linearizability.values import shorten, string_difference

ELEMENTS = list(range(40_000_000, 40_000_040))
ADDS = [("add", element, None) for element in ELEMENTS]
WITHOUT = [element for element in ELEMENTS if element != 40_000_011]
REMOVAL = ("remove", ELEMENTS[0], None)


@pytest.mark.parametrize(
    ("calls", "start"),
    [
        ([*ADDS, ("read", None, WITHOUT)], "read #40 lacks 40000011, which #11 had added before the read began"),
        ([*ADDS, REMOVAL, ("read", None, WITHOUT[1:])], "read #41 lacks 40000011, which #11 had added"),
        ([*ADDS, REMOVAL, ("read", None, ELEMENTS)], "read #41 shows 40000000, which #40 had removed"),
        ([*ADDS, REMOVAL, ("read", None, [*ELEMENTS[1:], 7])], "read #41 shows 7, which nobody had added"),
        ([*ADDS, REMOVAL, ("read", None, [*ELEMENTS[1:], ELEMENTS[5]])], "read #41 lists 40000005 more than once"),
    ],
)
def test_a_wrong_read_of_a_set_names_the_element_once(calls, start):
    reason = check(find("set"), in_sequence(calls)).reason
    assert reason.startswith(start)
    assert reason.lower().count("read #") == 1


def test_the_summary_of_a_wrong_read_names_its_key_once():
    model = Keyed(find("set"), "key")
    operations = [replace(op, key="a") for op in in_sequence([*ADDS, REMOVAL, ("read", None, WITHOUT[1:])])]
    operations.append(replace(done(99, 0, 900, 901, "add", 1, None), key="b"))
    reason = text_summary(model, history(operations), check(model, operations), None, explain=False)[1]
    assert "read #41 lacks 40000011" in reason
    assert reason.count("in key 'a'") == 1


def test_reads_that_contradict_each_other_name_the_element():
    adds = [lost(0, 0, 0, "add", 1), lost(1, 1, 0, "add", 2)]
    first = done(2, 2, 1, 2, "read", None, [1])
    assert "read #3 lacks 1, which read #2 had shown" in set_reason([*adds, first, done(3, 2, 3, 4, "read", None, [])])
    assert "read #2 lacks 2, which read #3 shows" in set_reason([*adds, first, done(3, 2, 3, 4, "read", None, [2])])

    in_order = [done(1, 0, 1, 2, "add", 1, None), done(2, 0, 3, 4, "add", 2, None)]
    assert "read #0 shows 2 but lacks 1" in set_reason([done(0, 1, 0, 9, "read", None, [2]), *in_order])


def set_reason(operations):
    return check(find("set"), operations).reason


def test_no_element_is_called_wrong_in_a_valid_history():
    model = find("set")
    rng = random.Random(1)
    named = 0
    for _ in range(150):
        operations = []
        for n, at in enumerate(sorted(rng.sample(range(12), 4))):
            call = rng.choice(("add", "remove")), rng.randrange(2)
            operations.append(lost(n, n, at, *call) if rng.random() < 0.2 else done(n, n, at, at + 2, *call, None))
        operations.append(done(4, 4, 11, 12, "read", None, rng.sample(range(2), rng.randrange(3))))
        [part] = model.partition(operations).values()
        if wrong_elements._wrong_element(part, part[-1]):
            named += 1
            assert check(model, operations).verdict is Verdict.INVALID, operations
    assert named > 20


def test_a_long_string_of_a_store_is_quoted_where_it_is_wrong():
    appends = [("append", ("k", f"{element},"), None) for element in ELEMENTS]
    get = ("get", "k", "".join(f"{element}," for element in WITHOUT))
    reason = check(find("kv"), in_sequence([*appends, get])).reason
    assert re.search(r"the reply has \(.*40000010,40000012.*\) instead of \(.*40000010,40000011", reason)
    assert {len(number) for number in re.findall(r"\d{3,}", reason)} == {8}


def difference(state, f, value, reply):
    model = find("kv")
    [[op]] = model.partition([done(0, 0, 0, 1, f, value, reply)]).values()
    return "".join(hidden_difference(model, op, [state]))


def test_the_quotes_of_a_long_string_keep_its_blanks_and_backticks_and_escape_its_controls():
    sentence = difference("\x1b `a`  b" + "." * 50, "get", "k", "\x1b `a` b" + "." * 50)
    assert "'\\x1b `a` b." in sentence
    assert "'\\x1b `a`  b." in sentence
    assert "<code>" not in prose(sentence).source


def test_a_difference_in_a_number_that_a_description_drops_is_quoted():
    end = "," + "." * 34
    assert "12345679" in difference(f"a,12345678{end}", "get", "k", f"a,12345679{end}")


def test_the_reply_to_a_compare_and_set_is_not_compared_with_the_string():
    assert difference("x" * 99, "cas", ("k", ("x" * 99, "y")), "mismatch") == ""


@pytest.mark.parametrize("padding", range(10))
def test_no_number_is_cut_in_two(padding):
    text = "x" * padding + " " + " ".join(map(str, ELEMENTS * 2)) + " " + "x" * padding
    row = Row(0, "a", "a", text, "", 0, 1, DisplayOutcome.OK)
    cut = [
        shortened(text, 200),
        re.sub(r"\(.*\)", "", shorten(text)),
        display_value(["x" * padding, *[ELEMENTS[:6]] * 3]),
        contradiction_lines([row])[-1],
    ]
    for each in cut:
        assert {len(number) for number in re.findall(r"\d+", each)} == {8}, each


TRANSFER = {"from": 0, "to": 1, "amount": 1}
READ_A = [["r", "a", None]]


@pytest.mark.parametrize(
    ("name", "initial", "calls"),
    [
        ("register", 7, [("read", None, 7), ("write", 1, None), ("read", None, 7)]),
        ("bank", {"0": 5, "1": 5}, [("transfer", TRANSFER, None), ("read", None, {"0": 5, "1": 5})]),
        ("set", [1, 2], [("read", None, [1])]),
        ("eventual-set", [1, 2], [("add", 3, None), ("read", None, [1, 3])]),
        ("queue", [1, 2], [("dequeue", None, 2)]),
        ("log", [1, 2], [("read", None, [2])]),
        ("kv", {"a": "x", "b": "y"}, [("get", "a", ""), ("get", "b", "y")]),
        ("multi-register", {"a": 1}, [("txn", READ_A, READ_A)]),
    ],
)
def test_an_initial_value_is_not_shown_as_an_operation(name, initial, calls):
    model = find(name)
    operations = in_sequence(calls)
    result = check(model, operations, initial=initial)
    recorded = history([*initial_operations(model, initial, operations), *operations])
    html = page.render(model, recorded, result)

    assert f"<dt>operations</dt><dd>{len(calls)}</dd></div><div><dt>ok</dt><dd>{len(calls)}</dd>" in html
    assert data_of(html)["operations"]["index"] == list(range(len(calls)))
    shown = [result.reason, *contradiction_text(model, recorded, result), re.sub("<.*?>", " ", without_script(html))]
    assert not re.findall(r".{0,30}(?:[ #T]-\d|process initial)", " ".join(shown))


def test_a_client_may_be_named_initial():
    model = find("register")
    operations = [done(0, "initial", 0, 1, "write", 1, None), done(1, "other", 2, 3, "read", None, None)]
    html = page.render(model, history(operations), check(model, operations))
    assert data_of(html)["operations"]["index"] == [0, 1]


@pytest.mark.parametrize(
    ("text", "html"),
    [
        ("Run `a <b>`, or `c`.", "Run <code>a &lt;b&gt;</code>, or <code>c</code>."),
        ("A node's `x` isn't 'y'", "A node&#x27;s <code>x</code> isn&#x27;t &#x27;y&#x27;"),
        ("Run `sh -c 'x'`", "Run <code>sh -c &#x27;x&#x27;</code>"),
        ("read 'run `ls` now'", "read &#x27;run `ls` now&#x27;"),
        ('read "a \\" `ls`" and “`ls`”', "read &quot;a \\&quot; `ls`&quot; and “`ls`”"),
        ('an escaped \\" opens no value: `a` "', "an escaped \\&quot; opens no value: <code>a</code> &quot;"),
        ("one ` alone", "one ` alone"),
    ],
)
def test_code_is_formatted_except_in_a_users_value(text, html):
    assert prose(text).source == html


def test_the_banner_formats_code():
    model = find("register")
    operations = in_sequence([("write", 1, None), ("read", None, 1)])
    result = replace(check(model, operations), warnings=("use `a`",))
    html = page.render(model, history(operations), result, notes=["see `b`", "see `c`\nmore"])
    assert re.findall("<code>(.)</code>", html) == ["b", "c", "a"]


def test_a_quoted_difference_includes_a_comma_that_differs():
    texts = [f"{'p' * 200}{mark} {'b' * 200}" for mark in ",;"]
    with_comma, with_semicolon = string_difference(texts[0], texts[1:])
    assert "p, b" in with_comma
    assert "p; b" in with_semicolon


@pytest.mark.parametrize("value", [10**5000, ["x" * 200, 10**5000]], ids=["alone", "late"])
def test_an_integer_too_long_for_decimal_digits_does_not_prevent_the_report(value):
    model = find("register")
    operations = in_sequence([("write", value, None), ("read", None, value)])
    assert data_of(page.render(model, history(operations), check(model, operations)))["whole"]["omitted"] == 0
