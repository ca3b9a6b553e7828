"""The page of a check: complete without a script, self-contained, harmless, well formed, and the same every time."""

import os
import re
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from linearizability import History, Operation, Outcome
from linearizability.report.minimal_history import to_json_lines
from linearizability.report.sections import script
from linearizability.report.tests.fixtures import (
    GOOD_LOG,
    HOSTILE,
    MS,
    STALE_LOG,
    Document,
    checked,
    data_of,
    done,
    fault,
    history,
    lost,
    page_of,
    without_script,
)
from telegraft.harness.bench.histories.concurrent_clients import Shape
from telegraft.harness.bench.histories.objects import log_history


def keys(expected: str) -> History:
    """Two clients write to three keys and read them; the last read is answered ``expected``."""
    calls = [("put", {"key": f"k{n % 3}", "value": f"v{n}"}, None) for n in range(30)]
    calls += [("get", "k1", "v28"), ("get", "k2", expected)]
    operations = [done(2 * n, n % 2, 10 * n, 10 * n + 9, *call) for n, call in enumerate(calls)]
    return history([*operations, lost(100, 2, 15, "put", {"key": "k0", "value": "?"})])


def log(*last: Operation) -> History:
    faults = [fault(at * MS, "kill", {"phase": phase, "nodes": [1]}) for at, phase in ((1, "start"), (2, "end"))]
    return history(
        [*log_history(Shape(60, clients=8)), *last], faults=(*faults, fault(3 * MS, "pause", {"phase": "start"}))
    )


STALE_SIZE = Operation(1000, 1000, 10**9, 10**9 + 1, ("size", None), 3)

PAGES = {
    "log stale": lambda: page_of("log", log(STALE_SIZE)),
    "log good": lambda: page_of("log", log()),
    "kv stale": lambda: page_of("kv", keys("v26")),
    "kv good": lambda: page_of("kv", keys("v29")),
    "unknown": lambda: page_of("kv", keys("v29"), max_configurations=3, fast=False),
    "empty": lambda: page_of("log", history([])),
}

OPENINGS = {
    "log stale": ("invalid", "Violation: non-monotonic read."),
    "log good": ("valid", "Valid: the history is linearizable."),
    "kv stale": ("invalid", "Violation"),
    "kv good": ("valid", "Valid: every partition is linearizable."),
    "unknown": ("unknown", "Unknown: the check was inconclusive."),
    "empty": ("unknown", "Unknown: "),
}


@pytest.mark.long
@pytest.mark.parametrize("name", PAGES)
def test_a_page_is_self_contained_and_gives_the_verdict_without_its_script(name: str) -> None:
    text, (verdict, opening) = PAGES[name](), OPENINGS[name]
    document = checked(text)
    assert not re.search(r"(?i)\b(https?|ftp|wss?):|//[a-z0-9-]+\.[a-z]|@import|url\((?!#)", text.replace("// ", ""))
    shown = without_script(text)
    assert f'class="banner {verdict}"' in shown
    assert f"<span>{opening}" in shown
    assert ('id="contradiction"' in shown) == ('id="reproduction"' in shown) == (verdict == "invalid")
    if name == "empty":
        return
    code = script()
    asked = set(re.findall(r'byId\("([\w-]+)"\)(?!\?)', code)) | set(re.findall(r'addChart\("([\w-]+)"', code))
    of_logs = set() if name.startswith("log") else {"log-length", "log-select"}
    assert asked - set(document.ids()) == of_logs, "the script finds every element that it asks for"
    assert bool(data_of(text)["logs"]) == name.startswith("log")


def test_the_contradiction_is_drawn_to_scale_with_its_faults() -> None:
    faults = (fault(15 * MS, "partition", {"phase": "start", "kind": "halves", "nodes": [1]}),)
    shown = without_script(page_of("log", history(STALE_LOG, faults=faults)))
    drawing = shown[shown.index('<svg class="core"') : shown.index("</svg>", shown.index('<svg class="core"'))]
    assert 'id="core-2"' in drawing
    assert 'id="core-4"' in drawing
    assert 'id="core-0"' not in drawing, "the others are left out"
    assert "11.0 ms later" in drawing
    assert "partition: halves 1" in drawing
    bars = re.findall(r'<rect x="([\d.]+)" y="[\d.]+" width="([\d.]+)" height="20"', drawing)
    (x0, wide0), (x1, wide1) = ((float(x), float(wide)) for x, wide in bars)
    per_ms = (x1 - x0) / (20 - 5)
    assert wide0 == pytest.approx(4 * per_ms, abs=0.2)
    assert wide1 == pytest.approx(3 * per_ms, abs=0.2)
    assert "A clock error of ± 5.50 ms would explain this violation." in shown
    assert "#2 returned 11.0 ms before #4 was called." in shown, "the same as plain text"


@pytest.mark.long
def test_a_page_does_not_depend_on_the_process_or_hash_seed(tmp_path: Path) -> None:
    path = tmp_path / "h.jsonl"
    path.write_text(to_json_lines(keys("v26").operations)[0])
    code = (
        "import sys; from pathlib import Path; from linearizability import check, formats, models\n"
        "from linearizability.report import write_report\n"
        "model, history = models.find('kv'), formats.read(sys.argv[1])\n"
        "write_report(Path(sys.argv[2]), model, history, check(model, history.operations))"
    )
    made = []
    for seed in ("1", "2"):
        target = tmp_path / f"{seed}.html"
        environment = {**os.environ, "PYTHONHASHSEED": seed}
        subprocess.run([sys.executable, "-P", "-c", code, str(path), str(target)], check=True, env=environment)
        made.append(target.read_bytes())
    assert made[0] == made[1]
    assert str(tmp_path).encode() not in made[0], "a page does not say where it was made"


def page_full_of(text: str) -> str:
    """Return a report with ``text`` in every place that a history controls."""
    operations = (
        done(0, 0, 0, 4, "put", {"key": text, "value": text}, None),
        done(2, 1, 6, 9, "get", text, "x" + text),
        lost(4, 2, 7, "put", {"key": text, "value": text}),
    )
    faults = (fault(3, text, {"phase": "start", "kind": text, "nodes": [text], "description": text}),)
    failed = (Operation(6, 3, 8, 9, (text, text), outcome=Outcome.FAIL),)
    return page_of("kv", history(operations, faults=faults, failed=failed, source=f"runs/{text.replace('/', '')}"))


@pytest.mark.long
@pytest.mark.parametrize("text", HOSTILE)
def test_untrusted_text_cannot_add_markup(text: str) -> None:
    shown = page_full_of(text)
    assert elements(checked(shown)) == elements(checked(page_full_of("words")))


def elements(document: Document) -> list[str]:
    """Return the element names, except SVG text lines, whose number depends on wrapping."""
    return [tag for tag, _ in document.tags if tag != "text"]


def test_the_chart_data_round_trips() -> None:
    recorded = sorted(keys("v26").operations, key=lambda op: op.call)
    data = data_of(PAGES["kv stale"]())
    columns, at = data["operations"], 0
    assert columns["index"] == [op.index for op in recorded]
    assert {len(column) for column in columns.values()} == {len(recorded)}
    for position, op in enumerate(recorded):
        at += columns["call"][position]
        assert at == op.call
        assert columns["dur"][position] == (-1 if op.ret is None else op.ret - op.call)
        assert data["kinds"][columns["kind"][position]] == op.input[0]
        assert data["outcomes"][columns["outcome"][position]] == op.outcome
        key = op.input[1]["key"] if op.input[0] == "put" else op.input[1]
        assert data["groups"][columns["group"][position]] == f"key '{key}'"


def test_formats_without_a_clock_count_lines() -> None:
    operations = (
        done(0, 0, 1, 2, "put", {"key": "x", "value": "1"}, None),
        done(2, 0, 5, 7, "get", "x", ""),
    )
    text = page_of("kv", history(operations, format="porcupine-kv", counts_lines=True))
    shown = without_script(text)
    assert "3 lines later" in shown
    assert ">line 5<" in shown
    assert " ns" not in shown
    assert data_of(text)["tick_ns"] == 0


def test_large_timestamps_are_shown_relative_to_the_first_record() -> None:
    since_1970 = 1_700_000_000_123_456_789
    moved = [
        Operation(
            op.index, op.process, op.call + since_1970, op.ret and op.ret + since_1970, op.input, op.output, op.outcome
        )
        for op in STALE_LOG
    ]
    faults = (fault(since_1970 + 6 * MS, "kill", {"phase": "start", "kind": "kill", "nodes": [1]}),)
    text = page_of("log", history(moved, faults=faults))
    data, shown = data_of(text), without_script(text)
    assert (data["start"], data["end"]) == (0, 23 * MS)
    assert data["faults"][0]["start"] == 6 * MS
    assert data["operations"]["call"][0] == 0
    assert "Times on this page are relative to the first record, at 1,700,000,000,123,456,789 ns." in shown
    assert "1700000000" not in shown[: shown.index('id="reproduction"')], "nor does the drawing"
    drawing = shown[shown.index('<svg class="core"') : shown.index("</svg>", shown.index('<svg class="core"'))]
    assert "kill 1" in drawing
    assert "kill: kill" not in drawing


def test_many_partitions_are_listed_with_invalid_ones_first() -> None:
    operations: list[Operation] = []
    for n in range(60):
        operations.append(done(4 * n, 0, 10 * n, 10 * n + 1, "put", {"key": f"k{n:02}", "value": "1"}, None))
        expected = "2" if n == 55 else "1"
        operations.append(done(4 * n + 2, 0, 10 * n + 2, 10 * n + 3, "get", f"k{n:02}", expected))
    shown = without_script(page_of("kv", history(operations)))
    table = shown[shown.index('id="partitions"') : shown.index('id="operations"')]
    assert table.index("k55") < table.index("k00")
    assert table.count('scope="row"') == 40
    assert "and 20 more" in table


def test_a_valid_page_has_no_contradiction_and_its_lanes_are_all_there() -> None:
    data = data_of(page_of("log", history(GOOD_LOG)))
    assert data["core"] == []
    assert data["lanes"] == ["process 0", "process 1"]
    assert data["operations"]["dur"][3] == -1, "an unknown operation is open"


def test_faults_of_any_shape_are_shown() -> None:
    values: tuple[Any, ...] = (None, "words", {"nodes": 3}, {"phase": "end", "nodes": [1]}, [1])
    faults = tuple(fault(n, "strange", value) for n, value in enumerate(values))
    found = data_of(page_of("log", history(GOOD_LOG, faults=faults)))["faults"]
    assert len(found) == len(values)
    assert all(one["start"] == one["end"] for one in found)
