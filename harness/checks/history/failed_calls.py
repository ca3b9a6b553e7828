"""Names refused or unreadable replies, and the most common error of each operation that never succeeded."""

import re
from collections import Counter, defaultdict
from pathlib import Path
from typing import Any

import msgspec

from telegraft.harness.checks.check import Found
from telegraft.harness.checks.system_check import SystemCheck
from telegraft.harness.message import Text, joined, prefixed
from telegraft.harness.verdict import doubts
from telegraft.harness.verdict.checker_process import HistoryCheck
from telegraft.harness.verdict.findings import Comment
from telegraft.harness.workloads.adapter_error import describe_method
from telegraft.harness.workloads.recorder import Value
from telegraft.harness.workloads.words import Words

NODE_LOGS = "the nodes' logs"


class FailedCalls(SystemCheck):
    def judge(self, history: HistoryCheck) -> Found:
        if refusal := self.system._reply_refusal:
            yield doubts.ReplyBeyondLimit(detail=refusal)
        if history.is_unreadable:
            advice = f"Check that {self.words.of('models')} suits the service"
            yield Comment(remark=f"{advice}. The replies come from {describe_method(self.system.ask)}")
        recorder = self.run.recorder
        if kinds := recorder.never_succeeded:
            logs: Text = f"its output in {self.run.folder.client_log}" if self.params.has_load else NODE_LOGS
            if self.params.has_load and recorder.counted_successes < recorder.operations_succeeded:
                first = "Its first call, which ran alone, did succeed; let each call use $UNIQUE for what it creates"
                logs = joined(logs, first)
            yield from describe_failures(self.run.folder.history, kinds, self.words, logs)


class Errors:
    """Counts the failures of calls. Errors that differ only in numbers other than a status count as one."""

    def __init__(self) -> None:
        self._times: Counter[str] = Counter()
        self._examples: dict[str, Value] = {}

    def add(self, value: Value) -> None:
        failure = {"detail": "no answer", "method": "ask", "timed_out": False} | value
        alike = re.sub(r"(?<!status )\b\d+|(?<=[^\W\d])\d+", "0", str(failure["detail"]))
        self._examples.setdefault(alike, failure)
        self._times[alike] += 1

    @property
    def total(self) -> int:
        return self._times.total()

    def most_common(self) -> tuple[Value, int]:
        """Return the first failure with the most common error, and how many had it."""
        [(alike, times)] = self._times.most_common(1)
        return self._examples[alike], times


def describe_failures(history: Path, kinds: list[str], words: Words, logs: Text = NODE_LOGS) -> Found:
    errors: dict[str, Errors] = defaultdict(Errors)
    with history.open("rb") as lines:
        for line in lines:
            record: dict[str, Any] = msgspec.json.decode(line)
            if record["f"] in kinds and record["type"] in ("fail", "info"):
                errors[record["f"]].add(record["value"])
    for kind in kinds:
        failure, times = errors[kind].most_common()
        source = prefixed(f"it came from {words.of(failure['method'])}, so check that and ", logs)
        advice = words.longer("operation_timeout_s") if failure["timed_out"] else source
        calls = errors[kind].total
        yield doubts.NeverSucceeded(
            operation=kind, calls=calls, times=times, error=str(failure["detail"]), detail=advice
        )
