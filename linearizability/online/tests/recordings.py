"""Turns histories into the events and growing files that a follower reads."""

import json
import random
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from linearizability import UNKNOWN, Model, Operation, Outcome, Verdict
from linearizability.formats.reader import CLUSTER, END_OF_RUN
from linearizability.log.tests import histories as logs
from linearizability.online.check_scheduler import PAUSE_S
from linearizability.online.follow import StopReason, follow
from linearizability.tests.histories import SUBJECTS, draw

MARK = {"process": CLUSTER, "type": "info", "f": END_OF_RUN, "value": None}


def lines_of(operations: Sequence[Operation], mark: bool = True) -> list[str]:
    """The operations as a recorder writes them, calls before returns at one instant; each has its own process."""
    least = min(op.call for op in operations)
    events: list[tuple[int, int, int, dict[str, Any]]] = []
    for op in operations:
        common = {"process": op.index, "f": op.input[0]}
        events.append((op.call, 0, op.index, {**common, "type": "invoke", "value": op.input[1]}))
        if op.ret is not None:
            events.append((op.ret, 1, op.index, {**common, "type": "ok", "value": op.output}))
    records = [{**record, "time": at - least} for at, _, _, record in sorted(events, key=lambda event: event[:3])]
    if mark:
        records.append({**MARK, "time": records[-1]["time"]})
    return [json.dumps({"index": index, **record}) + "\n" for index, record in enumerate(records)]


class Recording:
    """A recorder that writes some bytes more whenever the follower sleeps; the clock stands still meanwhile."""

    def __init__(self, path: Path, pieces: Sequence[str], step_s: float = PAUSE_S) -> None:
        path.write_text("")
        self.path = path
        self.now_s = 0.0
        self.step_s = step_s
        self.pieces = list(pieces)
        self.written = 0
        self.messages: list[str] = []

    def clock(self) -> float:
        return self.now_s

    def sleep(self, seconds: float) -> None:
        assert seconds > 0
        self.now_s += self.step_s
        if not self.pieces:
            raise KeyboardInterrupt
        with self.path.open("a") as file:
            file.write(self.pieces.pop(0))
        self.written += 1

    def followed(self, model: Model[Any], format: str | None = None, initial: Any = None) -> tuple[Verdict, StopReason]:
        _, result, end = follow(
            model, self.path, format, clock=self.clock, sleep=self.sleep, initial=initial, on_wait=self.messages.append
        )
        return result.verdict, end


def certain(operations: Sequence[Operation]) -> list[Operation]:
    """Make every operation without a known reply pending."""
    reported = [op.outcome is Outcome.OK and op.output is not UNKNOWN for op in operations]
    return [
        op if has_reply else replace(op, ret=None, output=UNKNOWN, outcome=Outcome.PENDING)
        for op, has_reply in zip(operations, reported, strict=True)
    ]


def drawn(name: str, seed: int) -> list[Operation]:
    rng = random.Random(f"follow {name} {seed}")
    if name == "log":
        return certain(logs.draw(rng, simple=True))
    if name == "logs":
        return [
            replace(op, input=(op.input[0], [op.index % 2, op.input[1]])) for op in certain(logs.draw(rng, simple=True))
        ]
    return certain(draw(rng, SUBJECTS[name]))


def events(operations):
    """Return the calls and completions of these operations in time order."""
    found = []
    for op in operations:
        found.append((op.call, 0, replace(op, ret=None, output=UNKNOWN, outcome=Outcome.PENDING)))
        found.append((op.call if op.ret is None else op.ret, 1, op))
    return [op for *_, op in sorted(found, key=lambda event: event[:2])]


def ended(op):
    """Return the operation as recorded: without a reply if the client gave up."""
    return replace(op, ret=None, output=UNKNOWN) if op.outcome in (Outcome.UNKNOWN, Outcome.PENDING) else op
