"""The timeline of a report in Chromium: search, pinned operations, filters, keys and labels."""

import json
import random

import pytest

from linearizability import check
from linearizability.models import find
from linearizability.report import write_report
from linearizability.report.tests.fixtures import HOSTILE, MS, done, history
from linearizability.report.tests.test_violation_counts import in_sequence
from telegraft.harness.tests.deployment.chromium import chromium

pytestmark = pytest.mark.external

ELEMENTS = list(range(40_000_000, 40_000_300))

RECORD_PAINTING = """
window.painted = [];
for (const name of ["fillText", "fillRect"]) {
  const original = CanvasRenderingContext2D.prototype[name];
  CanvasRenderingContext2D.prototype[name] = function (...given) {
    const [x, width] = name === "fillText" ? [given[1], this.measureText(given[0]).width] : [given[0], given[2]];
    painted.push({ text: name === "fillText" ? given[0] : null, from: x, to: x + width, height: given[3] });
    return original.apply(this, given);
  };
}
"""


@pytest.fixture(scope="module")
def browser():
    with chromium() as started:
        yield started


@pytest.fixture
def opened(browser, tmp_path):
    """A function that opens the report of some operations. No script may fail."""
    page = browser.new_page(viewport={"width": 1400, "height": 900})
    page.set_default_timeout(10_000)
    page.add_init_script(RECORD_PAINTING)
    errors = []
    page.on("pageerror", lambda error: errors.append(error))

    def open_report(name, operations):
        write_report(tmp_path / "report.html", find(name), history(operations), check(find(name), operations))
        page.goto((tmp_path / "report.html").as_uri())
        return page

    yield open_report
    page.close()
    assert errors == []


def search(page, query, matches):
    page.fill("#search", query)
    page.press("#search", "Enter")
    page.get_by_text(matches, exact=True).wait_for()


def wait_for_pin(page, index):
    page.locator("#pinned .head", has_text=f"#{index} ·").wait_for()


def pinned_reply(page):
    page.locator("#pinned .response", has_not_text="…").wait_for()
    return json.loads(page.text_content("#pinned .response").removeprefix("→ "))


def test_enter_uses_the_current_query_and_then_n_and_p_step(opened):
    page = opened("register", in_sequence([("write", f"v{n % 10}", None) for n in range(30)]))
    for index in (26, 25):
        search(page, f"#{index}", "1 of 1 found")
        wait_for_pin(page, index)

    search(page, "v3", "1 of 3 found")
    for key, index in (("n", 13), ("Enter", 23), ("p", 13)):
        page.keyboard.press(key)
        wait_for_pin(page, index)
    page.click("h1")
    page.keyboard.press("p")
    wait_for_pin(page, 3)

    page.type("#search", "np")
    assert "np" in page.input_value("#search")


def test_a_step_that_is_not_drawn_is_found_and_pinned_whole(opened):
    steps = [["append", f"key-{n}", HOSTILE[0] if n == 5 else n] for n in range(12)]
    page = opened(
        "list-append", in_sequence([("txn", [["append", "a", 1]], [["append", "a", 1]]), ("txn", steps, steps)])
    )
    search(page, "KEY-6", "1 of 1 found")
    assert pinned_reply(page) == steps
    assert page.text_content("#pinned .request") == f"txn {json.dumps(steps)}"


def test_the_reads_of_an_element_are_found_and_pinned_whole(opened):
    shuffled = random.Random(1).sample(ELEMENTS, len(ELEMENTS))
    rotated = ELEMENTS[200:] + ELEMENTS[:200]
    lacking = [element for element in shuffled if element != 40_000_111]
    reads = [("read", None, read) for read in (ELEMENTS, rotated, shuffled, lacking)]
    page = opened("set", in_sequence([*(("add", element, None) for element in ELEMENTS), *reads]))
    assert "Read #303 lacks 40000111" in page.text_content("#verdict")

    search(page, "40000111", "1 of 4 found")
    for index, reply, is_sorted in ((300, ELEMENTS, False), (301, rotated, False), (302, ELEMENTS, True)):
        page.keyboard.press("n")
        wait_for_pin(page, index)
        assert pinned_reply(page) == reply
        assert ("shown sorted" in page.text_content("#pinned")) == is_sorted

    search(page, "40000299, 40000000", "1 of 1 found")
    wait_for_pin(page, 301)
    search(page, "#303", "1 of 1 found")
    wait_for_pin(page, 303)
    assert pinned_reply(page) == lacking


def test_the_filter_has_the_violating_key_and_a_pinned_one_among_500(opened):
    page = opened("kv", in_sequence([*(("put", (f"k{n}", "a"), None) for n in range(500)), ("get", "k477", "b")]))
    page.select_option("#filter-group", label="key 'k477'")
    search(page, "k4", "1 of 2 found")

    page.select_option("#filter-group", label="all")
    search(page, "k450", "1 of 1 found")
    page.select_option("#filter-group", label="key 'k450'")


def test_overlapping_operations_of_a_client_do_not_paint_over_labels(opened):
    spans = [(0, 100), (20, 60), (45, 50), (70, 80)]
    writes = [done(n, 0, call * MS, ret * MS, "write", "x" * 99, None) for n, (call, ret) in enumerate(spans)]
    page = opened("register", writes)
    page.locator("#lanes").scroll_into_view_if_needed()
    page.wait_for_timeout(100)
    painted = page.evaluate("painted")

    labels = [at for at, each in enumerate(painted) if (each["text"] or "").startswith("write")][-len(spans) :]
    assert len({painted[at]["from"] for at in labels}) == len(spans)
    for at in labels:
        bars = [each for each in painted[at + 1 : labels[-1]] if each["text"] is None]
        assert all(bar["from"] >= painted[at]["to"] for bar in bars)
