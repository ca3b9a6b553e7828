"""Defines the table that says how much of each family a campaign has tried, and with which result."""

from collections.abc import Iterator, Sequence
from typing import Literal

import msgspec

from linearizability.shared_output.formatting import plural
from linearizability.shared_output.html_document import Column, table
from linearizability.shared_output.markup import Html

HEADINGS = ("family", "tried", "result")

Outcome = Literal["not-tried", "valid", "unknown", "invalid"]
"""A later one replaces an earlier one."""


class FamilyResult(msgspec.Struct):
    """A row of the table. ``tried`` counts what ``unit`` names, and ``left`` what a search has not reached."""

    family: str
    unit: Literal["fault", "place", "call"] = "fault"
    tried: int = 0
    left: int = 0
    result: Outcome = "not-tried"
    reason: str = ""  # why it was not tried, or only in part

    def cells(self) -> tuple[str, str, str]:
        amount = plural(self.tried + self.left, self.unit)
        if self.left:
            amount = f"{self.tried:,} of {amount}"
        result = self.result.replace("-", " ")
        if self.reason:
            result += f"{' so far' if self.result == 'valid' else ''}: {self.reason}"
        return self.family, amount if self.tried else "", result


def table_lines(families: Sequence[FamilyResult]) -> Iterator[str]:
    rows = [HEADINGS, *(family.cells() for family in families)]
    name_width = max(len(name) for name, _, _ in rows)
    amount_width = max(len(amount) for _, amount, _ in rows)
    for name, amount, result in rows:
        yield f"{name:{name_width}}  {amount:>{amount_width}}  {result}"


def table_html(families: Sequence[FamilyResult]) -> Html:
    columns = list(map(Column, HEADINGS, ("", "n", "")))
    return table(columns, (family.cells() for family in families))
