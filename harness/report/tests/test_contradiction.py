"""The drawing of the contradiction, as SVG and as text."""

from pathlib import Path

from telegraft.harness.report.page import contradiction_text, write_report
from telegraft.harness.report.recorded_run import RecordedRun, read_run
from telegraft.harness.report.tests.fixtures import History

REASON = "Message 2 was acknowledged before the read was asked for, yet the read ends at 1."


def stale_read(folder: Path) -> RecordedRun:
    history = History()
    history.send(90, 100, 0, "first", 1)
    sent = history.send(110, 120, 0, "second <&> one", 2)
    read = history.read(867, 871, 1, ["first"], 1)
    history.fault(500, "start", "partition", [2], kind="isolate-one")
    history.add(50, "cluster", "info", "leader", {"node": 3, "term": 4})
    history.write(folder, verdict="invalid", core=[read, sent], reason=REASON, **{"class": "stale-read"})
    return read_run(folder)


def test_every_named_operation_and_the_reason_are_on_the_page(tmp_path: Path) -> None:
    run = stale_read(tmp_path)
    page = write_report(tmp_path).read_text()
    drawing = page[page.index('<svg class="core"') : page.index("</svg>", page.index('<svg class="core"'))]
    for op in run.core:
        assert f'id="core-{op.index}"' in drawing
        assert f"#{op.index} · {run.lanes[run.lane_of[op.process]]} · {op.input[0]}" in drawing
    assert "“second &lt;&amp;&gt; one”" in drawing
    assert "→ message 2" in drawing
    assert "→ message 1 (log at 1)" in drawing
    assert "“first”" not in drawing, "other operations are not drawn"
    assert drawing.count('marker-end="url(#head)"') == 1
    assert "747 ms later" in drawing
    assert "partition of [2]" in drawing
    assert "leader: node 3, term 4" in drawing
    assert f'<span>Violation: stale read.</span></h1><p class="more">{REASON}</p>' in page
    assert page.count(REASON) == 1


def test_the_contradiction_is_also_rendered_as_plain_text(tmp_path: Path) -> None:
    stale_read(tmp_path)
    lines = contradiction_text(tmp_path).splitlines()
    assert lines[1].startswith("#3 client 0")
    assert lines[2].startswith("#6 client 1")
    assert lines[1].index("|") < lines[2].index("|")
    assert "#3 returned 747 ms before #6 was called." in lines
    assert lines[-1] == REASON


def test_an_unknown_operation_is_open_and_precedes_nothing(tmp_path: Path) -> None:
    history = History()
    unknown = history.add(10, 0, "invoke", "send", {"actor": "1", "chat": "2", "text": "x"})
    history.add(30, 0, "info", "send", {"error": "timeout"})
    read = history.read(100, 110, 1, ["x"], 1)
    text = write_report(history.write(tmp_path, verdict="invalid", core=[unknown, read])).read_text()
    assert 'class="bar open"' in text
    assert 'class="mark"' in text, "where its client gave up"
    assert " returned " not in contradiction_text(tmp_path)


def test_nothing_is_drawn_without_a_core(tmp_path: Path) -> None:
    history = History()
    history.send(1, 2, 0, "x", 1)
    history.write(tmp_path, verdict="invalid", reason="two leaders in term 4")
    page = write_report(tmp_path).read_text()
    assert '<svg class="core"' not in page
    assert "Two leaders in term 4." in page
    assert contradiction_text(tmp_path) == ""
