"""Collects the warnings of a campaign's runs, each kind once.

A kind is a code. The catch-all codes hold several kinds. Such warnings are of one kind if they come from different
runs, and differ only in numbers and in parentheses, which list examples.
"""

import re

import msgspec

from linearizability.shared_output.formatting import plural
from linearizability.shared_output.html_document import sentence
from telegraft.harness.verdict.remarks import Command
from telegraft.harness.verdict.result import Result
from telegraft.harness.verdict.warnings import AboutFile, AboutHistory, AboutSteps, OtherWarning

CATCH_ALL_CODES = {kind.code for kind in (AboutFile, AboutHistory, AboutSteps, OtherWarning)}

_PARTICULARS = re.compile(r"\([^()]*\)|#?\d+(?:(?:[.,] ?| and | or )#?\d+)*")


class RunWarning(msgspec.Struct):
    """A kind of warning that the runs of ``seeds`` had, with the ``text`` of the first."""

    code: str
    text: str
    seeds: list[int]

    def describe(self) -> str:
        first, *others = self.seeds
        more = f" and {plural(len(others), 'other')}" if others else ""
        return sentence(f"{self.text.removesuffix('.')} (seed {first}{more})")

    def is_like(self, other: RunWarning) -> bool:
        if self.code in CATCH_ALL_CODES or other.code in CATCH_ALL_CODES:
            return _PARTICULARS.sub("", self.text) == _PARTICULARS.sub("", other.text)
        return self.code == other.code


def add_warnings(known: list[RunWarning], result: Result, seed: int, command: Command) -> None:
    """Add the warnings of a seed's run to ``known``, with advice for ``command``."""
    taken: list[RunWarning] = []  # the catch-all kinds that this run has matched
    for remark in dict(zip(result.warnings, result.coded_warnings, strict=True)).values():
        new = RunWarning(remark.code, remark.sentence(command), [seed])

        kind = next((old for old in known if old.is_like(new) and old not in taken), new)
        if kind is new:
            known.append(new)
        if seed not in kind.seeds:
            kind.seeds.append(seed)
        if kind.code in CATCH_ALL_CODES:
            taken.append(kind)
