"""What a person wants to read first: which acknowledged writes are gone, who had acknowledged them, and when.

Sets and queues tell; a register's old value may have been overwritten. Nobody removes from a set, so an add is lost if
it was acknowledged before the last read began, and is missing from it. A value of a queue is lost if the queue was
found empty after it was acknowledged, and no client got it or may have got it.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple

import msgspec

from harness.recorder import NEMESIS

SAME_EPISODE_S = 2.0
"""Acknowledgements of one node that are further apart belong to different episodes."""

WRITES = {"add": "adds", "enqueue": "enqueues"}


class Write(NamedTuple):
    """One that was acknowledged."""

    f: str
    key: str
    value: Any
    at_s: float
    node: int | None


@dataclass
class Episode:
    """Lost writes that one node acknowledged one after the other."""

    node: int | None
    begin_s: float
    end_s: float
    writes: int = 0


def summary(history: Path) -> str:
    """The loss in one or two sentences; empty if nothing is lost, or if the history is not one of sets or queues."""
    with history.open("rb") as lines:
        records = [msgspec.json.decode(line) for line in lines]
    writes, lost = _acknowledged_and_lost(records)
    if not lost:
        return ""
    words = f"{len(lost):,} of {len(writes):,} acknowledged {WRITES[lost[0].f]} {'is' if len(lost) == 1 else 'are'}"
    worst = max(_episodes(lost), key=lambda episode: episode.writes)
    who = "somebody" if worst.node is None else f"node {worst.node}"
    if worst.writes == 1:
        words += f" missing; {'it' if len(lost) == 1 else 'one'} was acknowledged by {who} at {worst.begin_s:.1f} s"
    else:
        share = "all" if worst.writes == len(lost) else f"{worst.writes:,}"
        words += f" missing; {share} of them were acknowledged by {who}"
        words += f" between {worst.begin_s:.1f} and {worst.end_s:.1f} s"
    faults = [fault for fault, begin_s, end_s in _faults(records) if begin_s <= worst.end_s and end_s >= worst.begin_s]
    return f"{words}, during: {'; '.join(faults)}" if faults else words


def _acknowledged_and_lost(records: Iterable[Mapping[str, Any]]) -> tuple[list[Write], list[Write]]:
    writes: list[Write] = []
    calls: dict[Any, Mapping[str, Any]] = {}  # of each process, unless it is known how the call ended
    looked_s: dict[str, float] = {}  # by key: when the last call began that shows all that is there
    found: dict[str, set[Any]] = {}
    for record in records:
        if record["type"] == "invoke":
            calls[record["process"]] = record
        if record["type"] not in ("ok", "fail"):
            continue
        call, f, told = calls.pop(record["process"]), record["f"], record["value"]
        if record["type"] == "fail":
            continue
        key = told["request"]["key"]
        if f in WRITES:
            writes.append(Write(f, key, told["request"]["value"], record["time"] / 1e9, told.get("node")))
        elif f == "read" and isinstance(told["reply"], list):
            looked_s[key], found[key] = call["time"] / 1e9, set(told["reply"])
        elif f == "dequeue":
            found.setdefault(key, set()).add(told["reply"])
            if told["reply"] is None:
                looked_s[key] = call["time"] / 1e9
    for call in calls.values():
        if call["f"] == "dequeue":  # it may have taken any value
            looked_s.pop(call["value"]["key"], None)
    seen_after = [write for write in writes if write.at_s < looked_s.get(write.key, 0.0)]
    return writes, [write for write in seen_after if write.value not in found[write.key]]


def _episodes(lost: Iterable[Write]) -> list[Episode]:
    found: list[Episode] = []
    for write in sorted(lost, key=lambda write: (write.node or 0, write.at_s)):
        if not found or found[-1].node != write.node or write.at_s - found[-1].end_s > SAME_EPISODE_S:
            found.append(Episode(write.node, write.at_s, write.at_s))
        found[-1].end_s = write.at_s
        found[-1].writes += 1
    return found


def _faults(records: Iterable[Mapping[str, Any]]) -> Iterator[tuple[str, float, float]]:
    """Each fault in words, with its start and its end in seconds."""
    begun: dict[str, float] = {}
    for record in records:
        if record["process"] != NEMESIS:
            continue
        value, at_s = record["value"], record["time"] / 1e9
        if value["phase"] == "start":
            begun[value["description"]] = at_s
        elif value["description"] in begun:
            yield value["description"], begun.pop(value["description"]), at_s
    yield from ((description, begin_s, float("inf")) for description, begin_s in begun.items())
