"""No text of a history makes an output endless, controls the terminal, or cannot be written."""

import json
import re

import pytest

from linearizability import Model
from linearizability.command import Arguments, run
from linearizability.recording import Recording
from linearizability.values import field_name, literal, shorten

CONTROLS = "\x1b[2J\r\x07\x9b\u202e\ud83d"
LONG = "x" * 100_000


def test_long_values_that_differ_in_the_middle_look_different_and_tell_their_length():
    one = literal(f"{LONG}1{LONG}")
    other = literal(f"{LONG}2{LONG}")
    assert one != other
    assert len(one) < 140
    assert "200,003 characters" in shorten(f"write {one}")
    assert field_name([LONG]) == f"['{LONG}']"


class Quoting(Model):
    """A user's model, which puts a history's text into its own words."""

    def init(self):
        return None

    def step(self, state, input, output):
        return [input[1]] if input[0] == "write" else [state] * (state == output)

    def describe_operation(self, operation):
        return f"{operation.input[1]} {operation.output}"

    def describe_state(self, state):
        return str(state)


def histories(text):
    """Yield a model, calls that it does not accept, and further fields of their records."""
    yield "register", [("write", 1, 1), ("read", None, text)], {}
    yield "register", [(text, 1, 1)], {}
    yield "register", [("read", None, 1)], {text: text}
    yield "register", [("write", 1, 1), ("read", None, 2)], {"key": text}
    yield "kv", [("put", [text, "a"], None), ("get", text, text)], {}
    yield "queue", [("enqueue", text + "1", None), ("enqueue", text + "2", None), ("dequeue", None, text + "2")], {}
    yield "eventual-set", [("add", text, None), ("final-read", None, [])], {}
    yield "list-append", [("txn", [["r", text, None]], [["r", text, [text]]])], {}
    yield f"{__name__}:Quoting", [("write", text, None), (text, None, text + "?")], {}


@pytest.mark.parametrize("text", [CONTROLS, pytest.param(LONG, marks=pytest.mark.long)], ids=["controls", "long"])
@pytest.mark.parametrize("number", range(9))
def test_every_output_is_short_and_plain(text, number, tmp_path, capsys):
    model, calls, fields = list(histories(text))[number]
    records = [{"process": "nemesis", "type": "info", "f": text, "value": text}]
    for f, argument, reply in calls:
        common = {"process": 0, "f": f, **fields}
        records += [common | {"type": "invoke", "value": argument}, common | {"type": "ok", "value": reply}]
    (tmp_path / "history").write_text("".join(json.dumps(record) + "\n" for record in records))

    reports = {"junit": tmp_path / "junit.xml", "markdown": tmp_path / "summary.md"}
    partition = "key" if "key" in fields else ""
    code = run(
        Arguments(
            tmp_path / "history", model=model, partition=partition, explain=True, out=tmp_path / "page.html", **reports
        )
    )

    assert code == (2 if number == 1 else 1)
    for output in ("".join(capsys.readouterr()), *(path.read_text() for path in reports.values())):
        assert 0 < len(output) < 20_000
        assert not re.search("[\x1b\r\x07\x9b\u202e]", output)


def test_the_failure_of_a_recording_is_plain():
    recording = Recording(Quoting())
    recording.call("read", lambda: CONTROLS, (), {})
    assert r"\x1b[2J" in recording.failure()
    assert recording.failure().replace("\n", "").isprintable()
