"""Names the add that a wrong read of the workload ``counter`` has missed or repeated, from the digits of its sum.

The checker cannot do that, because it does not know that each add has a digit of its own.
"""

from collections.abc import Collection, Sequence
from pathlib import Path

from linearizability import Operation, Outcome
from linearizability.formats import jsonl
from telegraft.harness.checks.check import Found
from telegraft.harness.checks.system_check import SystemCheck
from telegraft.harness.verdict.checker_process import HistoryCheck
from telegraft.harness.verdict.findings import Comment


def describe_miscount(history: Path, core: Collection[int]) -> str:
    """Return a sentence about a read among the operations ``core``, or "" if no digit is wrong by itself."""
    operations = jsonl.read(history).operations
    for read in operations:
        if read.index in core and read.input[0] == "read" and isinstance(read.output, int | None):
            key = read.input[1]["key"]
            adds = [op for op in operations if op.input[0] == "add" and op.input[1]["key"] == key]
            if sentence := _wrong_digit(read, adds):
                return sentence
    return ""


def _wrong_digit(read: Operation, adds: Sequence[Operation]) -> str:
    by_amount = {add.input[1]["value"]: add for add in adds if not read.precedes(add)}
    total = read.output or 0
    digits = {amount: total // amount % 10 for amount in sorted(by_amount)}
    if sum(amount * times for amount, times in digits.items()) != total:
        return ""  # the sum does not come from these adds alone

    for amount, times in digits.items():
        add = by_amount[amount]
        name = f"add of {amount} (operation {add.index})"
        if times > 1:
            return f"the {name} took effect {'twice' if times == 2 else f'{times} times'}"
        if not times and add.outcome is Outcome.OK and add.precedes(read):
            return f"the acknowledged {name} is missing"
    return ""


class CounterDigits(SystemCheck):
    def judge(self, history: HistoryCheck) -> Found:
        if history.verdict == "invalid" and (miscount := describe_miscount(self.run.folder.history, history.core)):
            yield Comment(before=f"{miscount}, so ")
