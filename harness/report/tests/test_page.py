"""The whole page: complete, self-contained, harmless, well formed, and the same every time."""

import json
import re
import shutil
from itertools import accumulate
from pathlib import Path
from typing import Any

import pytest
import quickjs

from linearizability.report.sections import QUANTILE_LINES, quantile, script
from linearizability.report.tests.fixtures import HOSTILE, Document, checked, data_of
from linearizability.shared_output.html_document import asset
from telegraft.harness.report.page import write_report
from telegraft.harness.report.recorded_run import read_run
from telegraft.harness.report.tests.fixtures import ALICE, GENERAL, MS, History, everything
from telegraft.harness.saved_runs.saved_verdict import ReportError


@pytest.mark.parametrize("verdict", ["valid", "invalid", "unknown"])
def test_the_verdict_needs_no_script_and_everything_is_counted(tmp_path: Path, verdict: str) -> None:
    text = write_report(everything(tmp_path, verdict)).read_text()
    checked(text)
    before_data = text[: text.index('id="run-data"')]
    opening = {"valid": "Valid: ", "invalid": "Violation: ", "unknown": "Unknown: "}[verdict]
    assert f"<span>{opening}" in before_data
    assert f'class="banner {verdict}"' in before_data
    assert "<dt>seed</dt><dd>7</dd>" in before_data
    assert '<code id="replay">hello</code>' in before_data
    for ending, number in (("ok", 6), ("ok, rejected", 1), ("fail", 1), ("unknown", 2)):
        assert f"<dt>{ending}</dt><dd>{number}</dd>" in before_data
    run, data = read_run(tmp_path), data_of(text)
    assert data["operations"]["index"] == [op.index for op in run.operations]
    assert {len(column) for column in data["operations"].values()} == {9}
    assert list(accumulate(data["operations"]["call"])) == [op.call for op in run.operations]


def test_the_warnings_and_further_anomalies_of_the_check_are_shown(tmp_path):
    folder = everything(tmp_path, "valid")
    index = read_run(folder).operations[0].index
    found = json.loads((folder / "verdict.json").read_text())
    found["warnings"] = ["<half> may be lost"]
    found["examples"] = [{"anomaly": "G1a", "sentence": "it read <that>", "core": [index], "is_allowed": True}]
    (folder / "verdict.json").write_text(json.dumps(found))

    text = write_report(folder).read_text()
    checked(text)
    assert "Warning: &lt;half&gt; may be lost." in text.partition("</section>")[0]
    assert '<h3>G1a (allowed)</h3><p class="reason">It read &lt;that&gt;.</p>' in text
    assert f'id="example-1-core-{index}"' in text


def test_the_cases_and_labels_of_a_transaction_anomaly_are_shown(tmp_path):
    folder = everything(tmp_path, "invalid")
    found = json.loads((folder / "verdict.json").read_text())
    cycle = [[1, 2, "ww", "One."], [2, 1, "rw", "Two."]]
    shown = {"core": found["core"], "cycle": cycle, "cases": [["T1 <won>", cycle]], "labels": {found["core"][0]: "<x>"}}
    found |= shown | {"examples": [{"anomaly": "G2-item", **shown}]}
    (folder / "verdict.json").write_text(json.dumps(found))

    text = write_report(folder).read_text()
    assert text.count("<b>Case 1: if T1 &lt;won&gt;</b>") == text.count('<p class="request">&lt;x&gt;</p>') == 2


def test_a_linearizable_history_is_not_blamed_for_another_violation(tmp_path):
    folder = everything(tmp_path, "invalid")
    found = json.loads((folder / "verdict.json").read_text())
    found |= {"class": "not-deterministic", "history_verdict": "valid", "core": []}
    (folder / "verdict.json").write_text(json.dumps(found))
    text = write_report(folder).read_text()
    assert "<span>Violation: replica divergence. The client history is linearizable." in text
    assert "The program is not deterministic." in text


def test_the_same_input_gives_the_same_bytes_apart_from_its_path(tmp_path: Path) -> None:
    folder = everything(tmp_path / "run", "invalid")
    first = write_report(folder).read_bytes()
    shutil.copytree(folder, tmp_path / "copy")
    assert write_report(tmp_path / "copy").read_bytes() == first.replace(bytes(folder), bytes(tmp_path / "copy"))
    assert write_report(folder).read_bytes() == first
    assert sorted(path.name for path in folder.iterdir()) == [
        "history.jsonl",
        "params.json",
        "report.html",
        "verdict.json",
    ], "nothing unfinished is left behind"


def test_a_read_of_messages_that_all_agree_upon_is_one_run(tmp_path: Path) -> None:
    history = History()
    history.read(1, 2, 0, ["a"], 1)
    history.read(3, 4, 0, ["a", "b", "c"], 3)
    history.read(5, 6, 0, ["a", "other", "c"], 3)  # a replica that disagrees about position 2
    data = data_of(write_report(history.write(tmp_path)).read_text())
    assert data["saw"] == {"0": [[0, 1]], "1": [[0, 2], [3, 1]], "2": [[0, 1], [2, 2]]}
    assert [message[6] for message in data["messages"]] == ["a", "b", "other", "c"]


@pytest.mark.long
@pytest.mark.parametrize("text", HOSTILE)
def test_untrusted_text_cannot_add_markup(tmp_path: Path, text: str) -> None:
    page = write_report(everything(tmp_path / "hostile", "invalid", text)).read_text()
    assert data_of(page)["operations"]["request"][2].count("sends “") == 1
    # Whatever the words, the elements are those of a page with harmless ones; only lines of text may be more or fewer.
    harmless = write_report(everything(tmp_path / "harmless", "invalid", "words")).read_text()
    assert elements(checked(page)) == elements(checked(harmless))


def elements(document: Document) -> list[str]:
    return [tag for tag, attrs in document.tags if tag != "text" and attrs.get("class") != "class"]


@pytest.mark.parametrize("verdict", ["valid", "unknown", "invalid"])
def test_only_what_the_verdict_names_is_drawn_as_a_contradiction(tmp_path: Path, verdict: str) -> None:
    history = History()
    created = {"type": "chat_created", "chat_id": GENERAL, "as_of": 1}
    history.call(1, 2, 0, "create_chat", {"actor": ALICE, "name": "general", "txn_id": "t"}, created)
    first = history.send(3, 4, 0, "a", 2)
    second = history.send(5, 6, 0, "b", 3)
    read = {"actor": ALICE, "chat": GENERAL, "after": 1, "limit": 9}
    stale = history.call(7, 8, 1, "read", read, {"type": "messages", "items": [], "as_of": 1})
    history.add(9, 0, "invoke", "send", history.records[first]["value"])  # the client repeats its first transaction
    history.write(tmp_path, verdict=verdict, core=[second, stale])
    page = write_report(tmp_path).read_text()
    data = data_of(page)
    crossed = [certain(plot, at) > possible(plot, at) for plot in data["logs"] for at in range(0, 10 * MS, MS // 10)]
    assert any(crossed) == (verdict == "invalid")
    assert bool(data["core"]) == (verdict == "invalid")
    assert ("contradiction" in page[page.index("<body>") : page.index('id="run-data"')]) == (verdict == "invalid")


def certain(plot: dict[str, Any], at: int) -> int:
    return sum(instant <= at for instant in accumulate(plot["latest"]))


def possible(plot: dict[str, Any], at: int) -> int:
    return int(plot["unbounded"]) + sum(instant <= at for instant in accumulate(plot["earliest"]))


def test_a_verdict_of_another_run_is_rejected(tmp_path: Path) -> None:
    history = History()
    history.send(1, 2, 0, "x", 1)
    history.write(tmp_path, operations={"send": {"ok": 2, "fail": 0, "unknown": 0}})
    assert "The counts in verdict.json differ from those of history.jsonl" in write_report(tmp_path).read_text()


@pytest.mark.parametrize(("verdict", "expected"), [("unknown", True), ("valid", False)])
def test_a_busy_machine_is_reported_where_it_may_be_the_cause(tmp_path: Path, verdict: str, expected: bool) -> None:
    history = History()
    history.send(1, 2, 0, "x", 1)
    history.write(tmp_path, verdict=verdict, machine={"busy": "the machine was busy: load 9", "load": 9.0})
    page = write_report(tmp_path).read_text()
    banner, _, _ = page.partition("</section>")
    assert ("The machine was busy: load 9" in banner) is expected
    assert page.count("The machine was busy: load 9") == 1


def test_an_unclosed_fault_lasts_until_the_end(tmp_path: Path) -> None:
    history = History()
    history.send(1, 2, 0, "x", 1)
    history.fault(3, "start", "pause", [2])
    history.send(4, 10, 0, "y", 2)
    page = write_report(history.write(tmp_path)).read_text()
    assert '<td class="n">end of the run</td><td class="n">7.00 ms</td>' in page
    assert data_of(page)["faults"][0]["end"] is None


def test_unknown_operations_are_open_in_the_data(tmp_path: Path) -> None:
    history = History()
    history.add(1, 0, "invoke", "list_chats", {"actor": "1"})
    history.add(9, 0, "info", "list_chats", {"error": "timeout", "detail": "no answer within 8 ms"})
    history.add(10, 2, "invoke", "list_chats", {"actor": "1"})
    data = data_of(write_report(history.write(tmp_path)).read_text())
    columns = data["operations"]
    assert columns["dur"] == [8 * MS, -1]
    assert columns["lane"] == [0, 0]
    assert [data["outcomes"][outcome] for outcome in columns["outcome"]] == ["unknown", "unknown"]
    assert [data["responses"][answer] for answer in columns["response"]] == [
        "outcome unknown: timeout, no answer within 8 ms",
        "outcome unknown: no response before the end of the history",
    ]


def test_unmet_coverage_requirements_are_expanded(tmp_path: Path) -> None:
    rows = [
        {"name": "leader changes", "required": 1, "observed": 0, "ok": False},
        {"name": "faults that fired", "required": 1, "observed": 3, "ok": True},
    ]
    page = write_report(History().write(tmp_path, verdict="unknown", sanity=rows)).read_text()
    assert '<details class="coverage" open>' in page
    assert "✗ too few" in page


def test_histories_of_other_systems_are_shown_as_they_are(tmp_path: Path) -> None:
    history = History()
    history.call(1, 2, 0, "cas", {"from": 1, "to": 2}, {"type": "swapped", "value": 2})
    data = data_of(write_report(history.write(tmp_path)).read_text())
    assert data["operations"]["request"] == ['cas {"from": 1, "to": 2}']
    assert data["responses"] == ['{"type": "swapped", "value": 2}']


def test_an_unwritable_report_raises_an_error(tmp_path: Path) -> None:
    folder = History().write(tmp_path)
    (folder / "report.html").mkdir()
    with pytest.raises(ReportError, match=r"report\.html cannot be written"):
        write_report(folder)


def test_quantiles_are_values_that_occurred() -> None:
    values = list(range(1, 101))
    assert [quantile(values, share) for share in (0.5, 0.95, 0.99, 1.0)] == [50, 95, 99, 100]
    assert quantile([7], 0.5) == 7
    assert quantile([], 0.5) is None


def test_names_stand_for_ids_in_the_reason(tmp_path: Path) -> None:
    history = History()
    created = {"type": "chat_created", "chat_id": GENERAL, "as_of": 1}
    history.call(1, 2, 0, "create_chat", {"actor": ALICE, "name": "general", "txn_id": "t"}, created)
    history.write(tmp_path, verdict="invalid", reason=f"stale read in chat {GENERAL}, but not in chat 17")
    assert "Stale read in #general, but not in chat 17." in write_report(tmp_path).read_text()


# --- the script -----------------------------------------------------------------------------------------------


def test_the_script_draws_the_quantile_lines_of_the_key() -> None:
    script = asset("plots.js", "linearizability.report")
    drawn = re.findall(r"\{ fraction: ([\d.]+), width: ([\d.]+), dash: \[([\d, ]*)\] \}", script)
    assert [(float(width), dash.replace(",", "") or "none") for _, width, dash in drawn] == [
        (width, dashes) for _, width, dashes in QUANTILE_LINES
    ]


def test_the_script_has_no_syntax_errors() -> None:
    assert quickjs.Context().eval(f"typeof new Function({json.dumps(script())})") == "function"


def test_on_narrow_screens_a_row_of_faults_is_not_labeled_as_a_node() -> None:
    table = """
        const cell = (spans) => ({ cellIndex: 0, dataset: {}, hasAttribute: (name) => spans && name === "colspan" });
        const cells = [cell(true), cell(false)], tHead = { rows: [{ cells: [{ textContent: "node 1" }] }] };
        const table = { tHead, tBodies: [{ rows: cells.map((one) => ({ cells: [one] })) }], classList: new Set() };
        const document = { querySelectorAll: () => [table] };
    """
    code = f"{table}{asset('tables.js')}JSON.stringify(cells.map((one) => one.dataset));"
    assert json.loads(quickjs.Context().eval(code)) == [{}, {"name": "node 1"}]


def test_the_script_writes_texts_and_never_markup() -> None:
    assert not re.search(r"innerHTML|outerHTML|insertAdjacentHTML|document\.write|\beval\(|new Function", script())


def test_evidence_and_checked_commands_are_shown_as_text(tmp_path: Path) -> None:
    file = everything(tmp_path, "invalid") / "verdict.json"
    replayed = {
        "core": [],
        "evidence": ["GET /<i>"],
        "fault_context": "During a kill.",
        "coverage": {"<u>": {"checked": 4321}, "Join": {"checked": 2, "rejected": 2}},
    }
    file.write_text(json.dumps(json.loads(file.read_text()) | replayed))
    text = write_report(tmp_path).read_text()
    checked(text)
    assert all(shown in text for shown in ("GET /&lt;i&gt;", "During a kill.", "&lt;u&gt;", "4,321"))
    assert "telegraft model chat" in text
    assert "1 of 2 were" in text


def test_limit_of_the_harness_is_reported_in_a_valid_run(tmp_path: Path) -> None:
    history = History()
    history.call(1, 2, 0, "write", {"key": "a", "value": 1}, None)
    history.write(tmp_path, verdict="valid", system={"name": "etcd"}, rate={"harness_limit": "the harness was slow"})
    page = write_report(tmp_path).read_text()
    assert page.index("The harness was slow") > page.index('id="operations"'), "it is no part of the verdict"
