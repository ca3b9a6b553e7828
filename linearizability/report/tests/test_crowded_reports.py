"""Tests that the conflict, the warnings and each kind of anomaly stay visible, however much a history contains."""

import re
from dataclasses import replace

import pytest

from linearizability import UNKNOWN, History, Operation, Outcome, Record, check
from linearizability.command.summary import json_summary, text_summary
from linearizability.history import Order
from linearizability.models import find
from linearizability.report import contradiction_text, page
from linearizability.report.contradiction import Row, contradiction_lines
from linearizability.report.history_view import HistoryView
from linearizability.report.outcome_symbols import DisplayOutcome
from linearizability.report.strips import MAX_STRIP_ROWS
from linearizability.tests.support import sequential

STALE_READ = (
    Operation(0, 0, 0, 1, ("write", 1), None),
    Operation(1, 0, 2, 3, ("write", 2), None),
    Operation(2, 1, 9_000, 9_001, ("read", None), 1),
)


def nemesis(*records):
    return tuple(Record(n, 10 * n + 10, "nemesis", "info", f, value) for n, (f, value) in enumerate(records))


def section(html, name):
    return html.partition(f'id="{name}"')[2].partition("</section>")[0]


def render(name, history, **changes):
    return page.render(find(name), history, replace(check(find(name), history.operations), **changes))


@pytest.mark.parametrize(
    "records",
    [
        [(f, n) for n in range(45) for f in ("start-partition", "stop-partition")],
        [("bump", {"n1": n, "text": "x" * 5_000}) for n in range(45)],
        [("kill", ["isolated", "x" * 5_000, n]) for n in range(45)],
        [(f"fault-{n}", None) for n in range(45)],
        [("pause", {"phase": "start", "nodes": [n]}) for n in range(45)],
    ],
)
def test_many_faults_take_a_few_rows(records):
    html = render("register", History("h", STALE_READ, faults=nemesis(*records)))
    drawing = section(html, "contradiction")
    assert 1 <= drawing.count('class="strip-name"') == drawing.count('<li class="strip">') <= MAX_STRIP_ROWS
    assert sum(map(int, re.findall(r'class="strip-name"[^>]*>(\d+) (?:×|other)', drawing))) > 40
    assert len(section(html, "verdict")) < 2_000


def test_the_four_records_of_a_jepsen_fault_are_one_interval():
    partition = [
        ("start-partition", None),
        ("start-partition", "n1"),
        ("stop-partition", None),
        ("stop-partition", "ok"),
    ]
    view = HistoryView(
        History("h", STALE_READ, faults=nemesis(*partition, ("kill", None), ("start", None), *partition))
    )
    assert [(fault.family, fault.description, fault.start, fault.end) for fault in view.faults] == [
        ("partition", "n1", 10, 40),
        ("kill", "", 50, 50),
        ("start", "", 60, 60),
        ("partition", "n1", 70, 100),
    ]


def test_the_terminal_drawing_of_many_processes_and_long_replies_is_short():
    rows = [
        Row(n, "p" * 200, "", "read " + "1, " * 9_000, "", n // 6 * 9, n // 6 * 9 + 5, DisplayOutcome.OK)
        for n in range(45)
    ]
    lines = contradiction_lines(rows)
    assert len(lines) < 55
    assert max(map(len, lines[:13])) <= 100
    assert max(map(len, lines)) < 500


def test_the_terminal_drawing_does_not_grow_with_the_faults():
    result = check(find("register"), STALE_READ)
    crowded = History("h", STALE_READ, faults=nemesis(*[(f"fault-{n}", n) for n in range(45)]))
    quiet = History("h", STALE_READ)
    assert contradiction_text(find("register"), crowded, result) == contradiction_text(find("register"), quiet, result)


def test_the_first_warnings_are_beside_the_verdict():
    history = History("h", STALE_READ[:2])
    warnings = tuple(f"key <{n}> lost appends" for n in range(45))
    shown, _, collapsed = section(render("register", history, warnings=warnings), "verdict").partition("<details")
    assert "Warning: Key &lt;0&gt; lost appends." in shown
    assert (shown.count("Warning:"), collapsed.count("Warning:")) == (5, 40)

    result = replace(check(find("register"), history.operations), warnings=warnings)
    lines = text_summary(find("register"), history, result, None, explain=False)
    assert lines[2] == "warning: key <0> lost appends"
    assert lines[7:] == ["warning: and 40 more, which --json lists"]


def aborted_read_and_write_skew():
    steps = [
        ("txn", [["append", "cup", 1]], None),
        ("txn", [["r", "cup", None]], [["r", "cup", [1]]]),
        ("txn", [["r", "fork", None], ["append", "jug", 1]], [["r", "fork", []], ["append", "jug", 1]]),
        ("txn", [["r", "jug", None], ["append", "fork", 1]], [["r", "jug", []], ["append", "fork", 1]]),
    ]
    aborted, *others = sequential(steps)
    return History("h", tuple(others), (replace(aborted, outcome=Outcome.FAIL, output=UNKNOWN),))


@pytest.mark.parametrize(("level", "title"), [("serializable", "G2-item"), ("read-committed", "G2-item (allowed)")])
def test_each_kind_of_anomaly_is_shown_once_with_its_own_operations(level, title):
    model = find("list-append", level=level)
    history = aborted_read_and_write_skew()
    result = check(model, history.operations + history.failed)

    examples = json_summary(model, history, result, None, partition="", explain=False)["examples"]
    assert [(each["class"], each["core"], len(each["cycle"])) for each in examples[:2]] == [
        ("G1a", [0, 1], 0),
        ("G2-item", [2, 3], 2),
    ]

    text = "\n".join(text_summary(model, history, result, None, explain=False))
    assert f"example of {title}:\n+-> T2" in text
    assert "example of G1a" not in text

    html = page.render(model, history, result)
    assert f"<h3>{title}</h3>" in section(html, "examples")
    assert "cup" not in section(html, "examples")
    ids = re.findall(r' id="([^"]+)"', html.partition("<script")[0])
    assert len(ids) == len(set(ids))


def test_a_page_that_counts_several_kinds_for_a_register_shows_each():
    steps = [("write", 1, None), ("write", 2, None), ("read", None, 1), ("read", None, 2), ("read", None, 77)]
    html = render("register", History("h", tuple(sequential(steps))))
    assert re.search(r"Found at least 1 [a-z ]+, 1 ", html)
    shown = section(html, "contradiction") + section(html, "examples")
    assert "read 77" in shown
    assert "read 1" in shown


def test_notes_are_shown_in_the_banner():
    history = History("h", STALE_READ)
    html = page.render(find("register"), history, check(find("register"), STALE_READ), notes=["chose <this>"])
    assert "Chose &lt;this&gt;." in section(html, "verdict")


@pytest.mark.parametrize(
    ("name", "level", "write", "read"),
    [
        ("multi-register", "read-committed", ("txn", [["w", 0, 1]]), (("txn", [["r", 0, None]]), [["r", 0, 1]])),
        ("eventual-set", "", ("add", 1), (("read", None), [1])),
    ],
)
def test_a_failed_write_is_not_described_as_unknown(name, level, write, read):
    failed = Operation(0, 0, 0, 1, write, UNKNOWN, Outcome.FAIL)
    reader = Operation(1, 1, 2, 3, *read)
    model = find(name, level=level)
    text = "\n".join(contradiction_text(model, History("h", (reader,), (failed,)), check(model, [failed, reader])))
    assert "1, failed" in text
    assert "unknown" not in text


def test_a_history_without_invocations_gets_no_claim_about_real_time():
    skew = [[["r", "x", None], ["w", "y", 1]], [["r", "y", None], ["w", "x", 1]]]
    operations = tuple(Operation(n, n, n, n, ("txn", t), t, known_order=Order.PROCESS) for n, t in enumerate(skew))
    model = find("multi-register", level="serializable")
    shown = section(page.render(model, History("h", operations), check(model, operations)), "contradiction")
    assert "G2-item" in check(model, operations).reason
    assert "#1" in shown
    assert not re.search("returned|later|concurrent|append", shown)
