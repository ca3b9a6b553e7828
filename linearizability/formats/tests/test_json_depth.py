"""JSON has one limit on its nesting, however it is read, and a history at that limit gets its verdict."""

import json
from random import Random

import pytest

from linearizability import HistoryError
from linearizability.__main__ import main
from linearizability.formats.jsonl import MAX_DEPTH, TooDeep, check_depth
from linearizability.formats.tests.test_batches import RECORD, decoder  # noqa: F401 (a fixture)
from linearizability.formats.tests.test_json_splitter import in_batches, line_by_line

TOO_DEEP = "values are nested more than 400 deep"

LAYOUTS = {  # the text before, between and after the records, and what follows the brace that opens one
    "lines": ("", "\n", "\n", ""),
    "array on one line": ("[", ",", "]", ""),
    "array": ("[", ",\n", "]\n", ""),
    "records that span lines": ("", "\n", "\n", "\n"),
}

TRAPS = ["[[", "]]", "{", "}", '"', "\\", '\\"[', "é", ""]


def in_lists(levels, leaf=1):
    return "[" * levels + str(leaf) + "]" * levels


def in_objects(levels, leaf=1):
    return '{"a":' * levels + str(leaf) + "}" * levels


def history_text(layout, position, value):
    """Return 30 records, and the line of the one that has the value."""
    before, between, after, inside = LAYOUTS[layout]
    records = [RECORD.replace("{", "{" + inside) % (n, value if n == position else n) for n in range(30)]
    return before + between.join(records) + after, 1 + position * (between + inside).count("\n")


@pytest.mark.usefixtures("decoder")
@pytest.mark.parametrize("read", [in_batches, line_by_line])
@pytest.mark.parametrize("layout", LAYOUTS)
@pytest.mark.parametrize("position", [0, 20, 29])
def test_record_is_read_up_to_the_limit_and_refused_beyond(read, layout, position):
    for nested in (in_lists, in_objects):
        text, line = history_text(layout, position, nested(MAX_DEPTH - 1))
        assert read(text).operations[position].input == ("write", json.loads(nested(MAX_DEPTH - 1)))

        text, line = history_text(layout, position, nested(MAX_DEPTH))
        with pytest.raises(HistoryError, match=f"^file, line {line}: {TOO_DEEP}"):
            read(text)


@pytest.mark.long
@pytest.mark.usefixtures("decoder")
@pytest.mark.parametrize("layout", LAYOUTS)
@pytest.mark.parametrize("levels", [2_000, 200_000])
def test_refusal_does_not_depend_on_the_stack(layout, levels):
    for value in (in_lists(levels), "[" * levels):
        text, line = history_text(layout, 20, value)
        with pytest.raises(HistoryError, match=f"^file, line {line}: {TOO_DEEP}"):
            in_batches(text)


def test_malformed_record_is_not_blamed_for_the_depth_of_a_later_one():
    text = f"[{RECORD % (0, 'x')},\n{RECORD % (1, in_lists(MAX_DEPTH))}]\n"
    with pytest.raises(HistoryError, match=r"^file, line 1: not JSON"):
        in_batches(text)


def random_value(rng, depth):
    """Return a value of exactly this depth, whose strings look like structure."""
    if depth == 0:
        return rng.choice([1, "a", rng.choice(TRAPS) + rng.choice(TRAPS)])
    parts = [random_value(rng, depth - 1), *(random_value(rng, rng.randrange(depth)) for _ in range(rng.randrange(3)))]
    rng.shuffle(parts)
    return rng.choice([parts, {f"{n}{rng.choice(TRAPS)}": part for n, part in enumerate(parts)}])


def test_depth_counts_only_open_brackets_outside_strings():
    rng = Random(1)
    for _ in range(300):
        depth = rng.randint(2, 5)
        text = json.dumps(random_value(rng, depth), ensure_ascii=False)
        check_depth(text, depth)
        with pytest.raises(TooDeep):
            check_depth(text, depth - 1)


def written(tmp_path, *calls):
    path = tmp_path / "history.jsonl"
    record = '{"process": 0, "type": "%s", "f": "%s", "value": %s}\n'
    path.write_text("".join(record % (kind, f, value) for f, value in calls for kind in ("invoke", "ok")))
    return str(path)


@pytest.mark.long
@pytest.mark.parametrize("nested", [in_lists, in_objects])
@pytest.mark.parametrize(("model", "update", "read"), [("register", "write", "read"), ("queue", "enqueue", "dequeue")])
def test_history_at_the_limit_gets_its_verdict_and_report(tmp_path, capsys, nested, model, update, read):
    page = tmp_path / "report.html"
    for leaf, exit_code in [(1, 0), (2, 1)]:
        path = written(tmp_path, (update, nested(MAX_DEPTH - 1)), (read, nested(MAX_DEPTH - 1, leaf)))
        assert main([path, "--model", model, "--explain", "--html", str(page)]) == exit_code
        assert "RecursionError" not in "".join([*capsys.readouterr(), page.read_text()])

    path = written(tmp_path, (update, 1), (read, nested(MAX_DEPTH)))
    assert main([path, "--model", model]) == 2
    assert f"{path}, line 3: {TOO_DEEP}" in capsys.readouterr().err


@pytest.mark.long
@pytest.mark.parametrize("nested", [in_lists, in_objects])
def test_initial_value_has_the_same_limit(tmp_path, capsys, nested):
    check = [written(tmp_path, ("read", nested(MAX_DEPTH - 1))), "--model", "register", "--initial"]
    assert main([*check, nested(MAX_DEPTH - 1)]) == 0
    assert main([*check, nested(MAX_DEPTH)]) == 1
    assert main([*check, nested(MAX_DEPTH + 1)]) == 2
    assert f"--initial: {TOO_DEEP}" in capsys.readouterr().err
