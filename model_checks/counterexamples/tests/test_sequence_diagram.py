"""The drawing that the model checker and the simulator share."""

import pytest

from telegraft.model_checks.counterexamples.sequence_diagram import (
    COMPACT,
    WIDE,
    Diagram,
    Entry,
    LaneLog,
    Layout,
    Message,
    Row,
)
from telegraft.model_checks.counterexamples.tests.html_parser import Document, check_harmless


def test_an_arrow_within_a_row_is_horizontal() -> None:
    message = Message(source=0, dest=1, sent_at=1, arrived_at=1)
    document = Document(Diagram(COMPACT, ["a", "b"], [Row("waits"), Row("calls")], [message]).html().source)
    assert [arrow["d"] for arrow in document.of("path", "arrow")] == ["M15 13L45 13"]


def test_an_arrow_spans_the_rows_up_to_its_arrival() -> None:
    rows = [Row("starts"), Row("sends"), Row("writes", logs=[LaneLog(0, [], "")]), Row("receives")]
    message = Message(source=0, dest=1, sent_at=1, arrived_at=3)
    document = Document(Diagram(WIDE, ["a", "b"], rows, [message]).html().source)

    _, _, sends, writes, _ = (int(svg["height"] or 0) for svg in document.of("svg"))
    assert writes > sends
    assert [arrow["d"] for arrow in document.of("path", "arrow")] == [f"M18 13L180 {sends + writes + 13}"]


@pytest.mark.parametrize(("layout", "is_complete"), [(COMPACT, True), (WIDE, False)])
def test_only_the_wide_layout_truncates_captions(layout: Layout, is_complete: bool) -> None:
    caption = " ".join(["word"] * 50)
    assert (caption in Diagram(layout, [], [Row(caption)], []).html().source) == is_complete


@pytest.mark.parametrize("layout", [COMPACT, WIDE])
def test_every_text_stays_text(layout: Layout) -> None:
    text = '"><img>\x1b'
    log = LaneLog(0, [Entry("<i", is_committed=True)], tooltip=text)
    row = Row(text, [0], symbol=text, css_class=text, time=text, tooltip=text, url=f"#{text}", logs=[log])
    html = Diagram(layout, [text], [row], [Message(0, 0, sent_at=0, label=text, tooltip=text)]).html().source

    check_harmless(Document(html), scripts=0)
    assert "\x1b" not in html
    assert "<i" not in html
