"""The order before a violation is on the page, with its states."""

import re

from linearizability.report.tests.fixtures import checked, done, history, page_of, without_script


def test_the_order_before_a_violation_can_be_followed_step_by_step() -> None:
    calls = [("acquire", None, None), ("release", None, None), ("acquire", None, None), ("acquire", None, None)]
    text = page_of("mutex", history([done(n, n // 2, 10 * n, 10 * n + 5, *call) for n, call in enumerate(calls)]))
    checked(text)
    table = without_script(text).partition("Step by step: ")[2].partition("</table>")[0]
    assert table.startswith("a valid order up to #3 (3 operations)")
    cells = [row.split("<td")[-1].partition(">")[2].partition("<")[0] for row in table.split("<tr>")[2:]]
    assert cells == ["held", "free", "held", "impossible here"]


def test_a_valid_history_has_no_step_by_step_table() -> None:
    assert "Step by step" not in page_of("mutex", history([done(0, 0, 0, 5, "acquire", None, None)]))


def test_a_long_order_shows_its_last_steps_and_collapses_the_rest() -> None:
    calls = [(f, None, None) for f in ["acquire", "release"] * 150 + ["acquire"] * 2]
    text = page_of("mutex", history([done(n, 0, 10 * n, 10 * n + 5, *call) for n, call in enumerate(calls)]))
    checked(text)
    folded, last = without_script(text).partition("Step by step: ")[2].split("</details>")[:2]
    assert "<summary>190 earlier steps</summary>" in folded
    assert "101 earlier steps are omitted" in folded
    assert re.findall(r"#(\d+) · process", folded + last) == [str(n) for n in range(101, 302)]
    assert last.count("· process") == 11
    assert "impossible here" in last
