"""The operations that contradict each other, a line each for the terminal: what was asked, who answered, and when."""

from __future__ import annotations

import json
from collections.abc import Collection, Mapping
from pathlib import Path
from typing import Any

import msgspec

VALUE_CHARACTERS = 40
"""Of a request or a reply: that of a set may have thousands of elements."""

ENDINGS = {"fail": "not done", "info": "no answer"}


def lines_of(history: Path, core: Collection[int]) -> list[str]:
    """In the order in which the operations ended; those that never did come last."""
    calls: dict[Any, Mapping[str, Any]] = {}
    found: list[str] = []
    with history.open("rb") as lines:
        for record in map(msgspec.json.decode, lines):
            if record["type"] == "invoke" and record["index"] in core:
                calls[record["process"]] = record
            elif record["process"] in calls:
                call, told = calls.pop(record["process"]), record["value"]
                ending = ENDINGS.get(record["type"]) or f"answered {_short(told['reply'])}"
                found.append(f"{_asked(call)} to {record['time'] / 1e9:.3f} s, node {told['node']}: {ending}")
    return found + [f"{_asked(call)} s on: no answer" for call in calls.values()]


def _asked(call: Mapping[str, Any]) -> str:
    request = call["value"]
    value = f" {_short(request['value'])}" if "value" in request else ""
    return f"#{call['index']} {call['f']}{value} of key {request['key']}, from {call['time'] / 1e9:.3f}"


def _short(value: Any) -> str:
    text = json.dumps(value)
    return text if len(text) <= VALUE_CHARACTERS else f"{text[:VALUE_CHARACTERS]}..."
