"""Finds in a history the members that served before the faults, but refuse their clients at its end."""

import re
from collections.abc import Collection
from pathlib import Path
from typing import NamedTuple

import msgspec

from telegraft.harness.workloads.recorder import CLUSTER, NEMESIS, Value

NO_REFUSAL = re.compile(r"timed?[\s_-]?out|deadline|too many requests|\b(?:408|429|504)\b", re.IGNORECASE)
"""A client may give up before the harness does, and our own calls would renew a rate limit."""


class Refusal(NamedTuple):
    served_ns: int  # the member's last success
    failed_ns: int  # its first failure after that
    missed: int  # the updates that its peers have acknowledged since


def is_error_reply(failure: Value) -> bool:
    """Return whether an unsuccessful call was refused."""
    return not (failure.get("timed_out") or "is_beyond_limit" in failure or NO_REFUSAL.search(str(failure["detail"])))


def refusing_members(history: Path, reads: Collection[str]) -> dict[int, Refusal]:
    """``reads`` are the operations that change nothing. A system in which only the leader serves has none."""
    has_fault = False
    updates = 0
    served_before: set[int] = set()
    served: dict[int, tuple[int, int]] = {}  # the time of each member's last success, and the updates until then
    failed_ns: dict[int, int] = {}
    is_refusing: dict[int, bool] = {}
    with history.open("rb") as lines:
        for record in map(msgspec.json.decode, lines):
            if record["process"] == NEMESIS:
                has_fault |= "phase" in record["value"]
            elif record["process"] == CLUSTER:  # an observation of the leader names a node too
                continue
            elif record["type"] == "ok":
                node = record["value"]["node"]
                updates += record["f"] not in reads
                served[node] = (record["time"], updates)
                failed_ns.pop(node, None)
                if not has_fault:
                    served_before.add(node)
            elif record["type"] != "invoke" and (node := record["value"].get("node")):
                failed_ns.setdefault(node, record["time"])
                is_refusing[node] = is_error_reply(record["value"])

    if not has_fault or len(served_before) < 2:
        return {}
    refusing = (node for node in sorted(served_before) if node in failed_ns and is_refusing[node])
    return {node: Refusal(served[node][0], failed_ns[node], updates - served[node][1]) for node in refusing}
