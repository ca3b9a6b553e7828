"""Checks an adapter rather than its system: whether it works at all, and whether one of its methods deletes data.

A run without faults only asks whether the harness can start the nodes and whether each node serves clients. One
successful operation of each kind is then enough for ``valid``, and the verdict tells the author what to do next.
"""

from __future__ import annotations

import itertools
import os
import re
import secrets
import shlex
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Mapping
from contextlib import aclosing, suppress
from pathlib import Path
from typing import Any, Literal

import msgspec
import trio

from harness.randomness import substream
from harness.report.doubts import NeverSucceeded
from harness.report.hints import AdapterSuspected, AdapterWorks, NoLeaderFound
from harness.report.remarks import NO_COMMAND, Hint
from harness.report.result_keys import SmokeTest
from harness.run.checked_workload import CheckedWorkload
from harness.run.params import DEFAULT_NODES, RUNS, SYSTEM_FILES
from harness.run.recorded_calls import PROGRESS_TIMEOUT_S, RETRY_PAUSE_S, Completion
from harness.run.recorder import Tally
from harness.run.verdict import Findings
from harness.run.workload import Client, Request
from harness.systems.adapter_calls import TIMEOUT_ADVICE, SystemCaller, call_adapter
from harness.systems.params import SystemParams
from harness.systems.service.adapter import DescribedService
from harness.systems.system import Site, System
from impl.cli.portable_paths import portable
from impl.runtime.supervisor import TimeLimit

NUMBER = re.compile(r"\d+")

CANARY_KEYS = 2**31

CANARY_READS = 2
"""A single read that misses the test value may only be stale."""


def evaluate_smoke_test(params: SystemParams, system: System, findings: Findings, root: Path) -> SmokeTest:
    """Return whether the adapter worked in a run without faults, and add hints for its author to ``findings``.

    ``root`` is the ``--out`` folder.
    """
    tallies = findings.operations
    works = not (findings.crashes or findings.problems or findings.liveness)
    works &= all(kind in tallies and tallies[kind].ok for kind in params.kinds)
    hints: list[Hint] = [AdapterWorks(detail=format_successes(tallies))] if works else []
    if findings.leader_problem:
        hints.append(NoLeaderFound(detail=findings.leader_problem))

    headline = "the adapter works and every reply was correct. No faults were injected"
    go_on = next_command(params, system, root)
    if findings.history_check.verdict == "invalid":
        hints.append(AdapterSuspected(is_toml_file=isinstance(system, DescribedService)))
        headline = go_on = ""
    elif any(findings.workload_violations.values()):
        headline = go_on = ""
    elif not works:
        headline = "the adapter does not work yet"
        go_on = ""
    elif findings.history_check.verdict == "unknown":
        headline = "the adapter works, but its replies could not be checked"
    findings.hints += hints
    return SmokeTest(works=works, headline=headline, hints=[hint.sentence(NO_COMMAND) for hint in hints], go_on=go_on)


def format_successes(tallies: Mapping[str, Tally]) -> str:
    """Format the success counts as ``read 120, write 80 of 82``."""
    return ", ".join(
        f"{kind} {tally.ok:,}" + (f" of {tally.completed + tally.pending:,}" if tally.ok < tally.completed else "")
        for kind, tally in sorted(tallies.items())
    )


def next_command(params: SystemParams, system: System, root: Path) -> str:
    """Return the shortest command that tests the same system with the default faults."""
    adapter = portable(params.adapter, params.workdir)
    if adapter.endswith(SYSTEM_FILES):
        adapter = os.path.join(os.curdir, adapter)
    parts = ["telegraft", "harness", "run", "--system", adapter]
    if params.model != system.models[0]:
        parts += ["--model", params.model]
    for name, value in params.options.items():
        parts += ["--option", f"{name}={value}"]
    if params.nodes != DEFAULT_NODES:
        parts += ["--nodes", str(params.nodes)]
    if params.lose_unsynced:
        parts += ["--lose-unsynced"]
    if root != RUNS:
        parts += ["--out", portable(root, params.workdir)]
    return shlex.join(parts)


def never_succeeded(tallies: Mapping[str, Tally]) -> list[str]:
    """Return the operation types that were attempted but never succeeded."""
    return [kind for kind, tally in tallies.items() if tally.completed and not tally.ok]


def describe_failures(history: Path, kinds: list[str], *, is_described: bool = False) -> Iterator[NeverSucceeded]:
    """Describe the most common error of each of these operation types. A described service has no methods to name."""
    errors: dict[str, Counter[str]] = defaultdict(Counter)
    examples: dict[str, dict[str, Any]] = {}
    with history.open("rb") as lines:
        for line in lines:
            record: dict[str, Any] = msgspec.json.decode(line)
            if record["f"] in kinds and record["type"] in ("fail", "info"):
                failure = {"detail": "no answer", "method": "ask", "timed_out": False} | record["value"]
                alike = NUMBER.sub("0", str(failure["detail"]))
                examples.setdefault(alike, failure)
                errors[record["f"]][alike] += 1
    for kind in kinds:
        alike, times = errors[kind].most_common(1)[0]
        failure = examples[alike]
        source = "check the request and the nodes' logs"
        if not is_described:
            source = f"it came from `{failure['method']}` of the adapter"
        advice = TIMEOUT_ADVICE if failure["timed_out"] else source
        calls = errors[kind].total()
        yield NeverSucceeded(operation=kind, calls=calls, times=times, error=str(failure["detail"]), detail=advice)


async def data_survives(
    system: System, method: Callable[..., Any], sites: Mapping[int, Site], move_on_after: TimeLimit
) -> Literal["yes", "no", "unknown"]:
    """Write a test value, call a method of the adapter for all nodes, and return whether the value has survived.

    These operations use their own keys and stay out of the history, so a deleted test value is not a violation.
    """
    workload = CheckedWorkload(system.workload())
    timeout_s = 2 * system.operation_timeout_s  # each operation has to connect
    patience_s = max(PROGRESS_TIMEOUT_S, 3 * timeout_s)
    client = Client(substream(0, "canary"), 0)

    async def attempt(request: Request, node: int) -> Completion:
        # On a new connection: an old one may have a cache, or refer to a table that was replaced.
        async with aclosing(SystemCaller(system, sites, lane=0)) as caller:
            done = await caller.call(request.f, request.recorded, node=node, timeout_s=timeout_s)
        await trio.sleep(RETRY_PAUSE_S)
        return done

    async def reply_to(read: Request, node: int) -> Any:
        while (done := await attempt(read, node)).outcome != "ok":
            pass
        return done.reply

    with move_on_after(patience_s) as writing:
        for node in itertools.cycle(sites):
            key = f"canary-{secrets.randbelow(CANARY_KEYS)}"  # an earlier write may still take effect, or have done so
            if (read := workload.read_request(key)) is None:
                return "unknown"
            empty = await attempt(read, node)
            if empty.outcome == "ok" and (await attempt(workload.update_request(client, key), node)).outcome == "ok":
                break
        assert read is not None
        is_stored = workload.read_removes or await reply_to(read, node) != empty.reply
    if writing.cancelled_caught:
        return "unknown"

    with move_on_after(system.patience_s) as calling, suppress(Exception):  # it may refuse to replace the table
        await call_adapter(method, sites)
    if calling.cancelled_caught:
        return "unknown"

    assert read is not None
    with move_on_after(patience_s):
        for _ in range(CANARY_READS):
            if await reply_to(read, node) != empty.reply:
                return "yes"
        return "no" if is_stored else "unknown"
    return "unknown"
