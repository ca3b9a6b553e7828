"""The histories, models and traces on which ``json_outputs`` runs the commands."""

import json
import shutil
from collections.abc import Iterable
from pathlib import Path
from typing import Any, NamedTuple

TRACES = Path(__file__).resolve().parents[2] / "tests" / "released" / "format_1" / "run" / "traces"

DIAL = """
from telegraft.spec.language import Always, Disabled, Eventually, Sometimes

CONSTANTS = 2  # the dial's last position; -1 makes it turn in circles, and -2 beyond a bound


def initial(last):
    yield 0


def actions(last, position):
    return [("Turn",)] if position != last else []


def action_names(last):
    return ["Turn", "Press"]


def step(last, position, action):
    if action not in actions(last, position):
        raise Disabled("the dial can move that way")
    return 1 - position if last == -1 else position + 1


def within(last, position):
    return "position" if last == -2 and position > 1 else None


def properties(last):
    yield Always("it stays below 3", "", lambda last, position: position < 3)
    yield Sometimes("it turns", "", lambda last, position: position > 0)
    if last < 0:
        yield Eventually("it reaches 3", "", lambda *_: True, lambda last, position: position == 3, lambda *_: "turn")
"""

DETAILED_MODEL = '''
from dataclasses import replace

from telegraft.harness.chat.replay.coverage import Coverage
from linearizability import Verdict
from linearizability.models.register import Register


class Detailed(Register):
    """Gives the details that otherwise need a long search or a run of the chat."""

    def check_recording(self, history, result, deadline_s):
        first = history.operations[0]
        evidence = (replace(first, input="a call outside the history"),)
        details = {"suspect": first, "evidence": evidence, "coverage": Coverage().counts, "clock_error": 1}
        return replace(result, verdict=Verdict.UNKNOWN, **details)
'''


class Call(NamedTuple):
    f: str
    value: Any
    outcome: str = "ok"
    key: str | None = None

    def records(self, process: int) -> list[dict[str, Any]]:
        """Return the call and its completion."""
        shared = {"process": process, "f": self.f} | ({"key": self.key} if self.key else {})
        sent = None if self.f == "read" else self.value
        return [shared | {"type": "invoke", "value": sent}, shared | {"type": self.outcome, "value": self.value}]


def one_by_one(*calls: Call) -> list[dict[str, Any]]:
    return [record for call in calls for record in call.records(0)]


def at_once(*transactions: list[Any]) -> list[dict[str, Any]]:
    pairs = [Call("txn", steps).records(process) for process, steps in enumerate(transactions)]
    return [call for call, _ in pairs] + [completion for _, completion in pairs]


STALE_READ = (Call("write", 1), Call("write", 2), Call("read", 1))
KEYED = one_by_one(Call("write", 1, key="a"), Call("read", 1, key="a"))
END_OF_RUN = {"process": "cluster", "type": "info", "f": "end-of-run", "value": None}
TURN = {"action": "Turn"}

JSON_LINES: dict[str, list[dict[str, Any]]] = {
    "ended.jsonl": [*one_by_one(Call("write", 1), Call("read", 1)), END_OF_RUN],
    "stale.jsonl": one_by_one(*STALE_READ),
    "keyed.jsonl": one_by_one(*(call._replace(key="a") for call in STALE_READ), Call("write", 1, key="b")),
    "failed.jsonl": one_by_one(Call("write", 1), Call("write", 2, "fail"), Call("read", 2)),
    "unwritten.jsonl": one_by_one(Call("read", 0), Call("write", 1), Call("read", 1)),
    "serial.jsonl": one_by_one(Call("txn", [["append", "x", 1]]), Call("txn", [["r", "x", [1]]])),
    "skew.jsonl": at_once([["r", "x", []], ["append", "y", 1]], [["r", "y", []], ["append", "x", 1]]),
    # Both orders of the two writes to x lead to a cycle.
    "cases.jsonl": at_once(
        [["w", "x", 1], ["r", "y", None], ["w", "z", 1]], [["w", "x", 2], ["r", "z", None], ["w", "y", 1]]
    ),
    "run/history.jsonl": [*KEYED, END_OF_RUN],
    "empty-run/history.jsonl": [],
    "good.jsonl": [TURN | {"note": "is ignored"}],
    "refused.jsonl": [TURN] * 3,
    "pressed.jsonl": [{"action": "Press"}],
    "too-far.jsonl": [TURN] * 3,
    "empty.jsonl": [],
}

TEXTS = {
    "dial.py": DIAL,
    "details.py": DETAILED_MODEL,
    "damaged.jsonl": '{"process": 0, "type": "invoke", "f": "read"}\n{\n{}\n',
    "run/replay.txt": (
        "To check the recorded history again: telegraft check history.jsonl --model register --partition key"
    ),
}


def write(folder: Path) -> None:
    for name, records in JSON_LINES.items():
        _write_lines(folder / name, records)
    for name, text in TEXTS.items():
        (folder / name).write_text(text, encoding="utf-8")

    shutil.copytree(TRACES, folder / "traces")
    start, step, *_ = map(json.loads, (TRACES / "node-1.jsonl").read_text(encoding="utf-8").splitlines())
    end = {"record": "end", "node": 1, "life": start["life"], "seq": 1, "why": "the disk is full"}
    _write_lines(folder / "wrong-step" / "node-1.jsonl", [start, step | {"after": {"role": "Leader"}}])
    _write_lines(folder / "cut-off" / "node-1.jsonl", [start, end])


def _write_lines(file: Path, records: Iterable[dict[str, Any]]) -> None:
    file.parent.mkdir(exist_ok=True)
    file.write_text("".join(json.dumps(record) + "\n" for record in records), encoding="utf-8")
