"""Follows a run's history in a separate process, up to its first violation.

``python -m telegraft.harness.verdict.follower_process HISTORY DEADLINE_S MODEL FIELD OPTIONS`` prints a
``HistoryCheck``. It is invalid if the ordinary check confirms the violation in the history so far. Otherwise it is
unknown, and says why.
"""

import json
import math
import os
import sys
import tempfile
import time
from collections.abc import Mapping
from contextlib import redirect_stdout
from pathlib import Path

import msgspec
import trio

from linearizability.history import CheckError
from telegraft.harness.verdict.checker_process import HistoryCheck, check_history, load_model, run_checker
lazy from linearizability.online.follow import StopReason, can_follow, follow

POLL_S = 0.5
"""Each look at the history costs CPU time that the nodes could use, and a run gains little from a quicker one."""


async def follow_in_subprocess(
    history: Path, deadline_s: float, model: str, partition_by: str, options: Mapping[str, str]
) -> HistoryCheck:
    """Wait for the first violation; never raises. The arguments are those of ``check_in_subprocess``."""
    arguments = [str(history), str(deadline_s), model, partition_by, json.dumps(dict(options))]
    return await run_checker(
        ["telegraft.harness.verdict.follower_process", *arguments], HistoryCheck, math.inf, trio.move_on_after
    )


def follow_history(
    history: Path, deadline_s: float, name: str, partition_by: str, options: Mapping[str, str]
) -> HistoryCheck:
    """Follow the history in the calling process, which ends with its parent."""
    parent = os.getppid()

    def sleep(_: float) -> None:
        if os.getppid() != parent:  # the harness was killed, so its history will never end
            sys.exit()
        time.sleep(POLL_S)

    model, _ = load_model(name, partition_by, options)
    initial = json.loads(options.get("initial", "null"))
    if not can_follow(model, initial):
        return HistoryCheck("unknown", f"{model.guarantee} can be checked only on a whole history")
    try:
        _, _, end = follow(model, history, "jsonl", deadline_s=deadline_s, sleep=sleep, initial=initial)
    except CheckError as error:
        return HistoryCheck("unknown", f"the history cannot be followed: {error}")
    if end is not StopReason.VIOLATION:
        return HistoryCheck("unknown", "the checker was interrupted")

    with tempfile.NamedTemporaryFile(suffix=".jsonl") as prefix:
        recorded = history.read_bytes()
        prefix.write(recorded[: recorded.rfind(b"\n") + 1])  # the last line may be incomplete
        prefix.flush()
        confirmation = check_history(Path(prefix.name), deadline_s, name, partition_by, options)
    if confirmation.verdict != "invalid":
        return HistoryCheck("unknown", f"a violation in the history so far was not confirmed: {confirmation.reason}")
    return confirmation


if __name__ == "__main__":
    path, deadline, model_name, field, options_json = sys.argv[1:]
    with redirect_stdout(sys.stderr):  # an adapter's model may print
        followed = follow_history(Path(path), float(deadline), model_name, field, json.loads(options_json))
    sys.stdout.buffer.write(msgspec.json.encode(followed))
