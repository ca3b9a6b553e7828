"""The order that explains every reply before the one that no order explains, with the state after each step.

Theory of operation
-------------------
``Result.explained_order`` is replayed with the steps of the model, and the last ones are listed with the state to which
they lead. The last row is the reply that is impossible there. It is a plain table, folded away, and needs no script.
"""

from __future__ import annotations

from collections.abc import Hashable, Sequence
from typing import Any

from linearizability.explanation import described
from linearizability.history import Operation
from linearizability.model import Model
from linearizability.model_wrappers import Copying
from linearizability.report.formatting import count, escaped, plural
from linearizability.report.history_view import shown
from linearizability.verdict import Result

STEPS_LISTED = 200
"""The last steps are listed, and only these: what came long before is seldom of interest."""

STEPS_OPEN = 10
"""The last of them are shown at first, so that the impossible one is in sight."""

STATES_NAMED = 3
"""The most states in one row, if the model is not deterministic."""


def listed(model: Model[Any], result: Result) -> str:
    """The steps as HTML; empty without an order."""
    offending, order = result.offending, result.explained_order
    if offending is None or not order:
        return ""
    rows = [
        _row(model, op, "; ".join(described(copying, state) for state in states[:STATES_NAMED]))
        for copying, op, states in _replayed(model, order)[-STEPS_LISTED:]
    ]
    earlier = ""
    if len(rows) > STEPS_OPEN:
        left_out = len(order) - len(rows)
        note = f'<p class="note">{count(left_out)} more before these are left out.</p>' if left_out else ""
        folded = plural(len(rows) - STEPS_OPEN, "earlier step")
        earlier = f"<details><summary>{folded}</summary>{note}{_table(rows[:-STEPS_OPEN])}</details>"
    last = _table([*rows[-STEPS_OPEN:], _row(model, offending, "impossible here")])
    if offending.index not in {op.index for op in result.core}:
        other = f"#{offending.index} is the first reply that no order explains; the one drawn above is easier to see."
        last += f'<p class="note">{other}</p>'
    return (
        f"<details><summary>Step by step: an order that explains every reply before #{offending.index} "
        f"({plural(len(order), 'operation')})</summary>{earlier}{last}</details>"
    )


def _table(rows: Sequence[str]) -> str:
    return (
        '<div class="scroll"><table class="steps-taken"><thead><tr><th scope="col">operation</th>'
        '<th scope="col">request and reply</th><th scope="col">state afterwards</th></tr></thead>'
        f"<tbody>{''.join(rows)}</tbody></table></div>"
    )


def _row(model: Model[Any], op: Operation, state: str) -> str:
    return (
        f'<tr><th scope="row" class="nowrap">#{op.index} · process {escaped(str(op.process))}</th>'
        f'<td class="words">{escaped(shown(model.describe_operation(op)))}</td>'
        f'<td class="words">{escaped(state)}</td></tr>'
    )


def _replayed(model: Model[Any], order: Sequence[Operation]) -> list[tuple[Model[Any], Operation, Sequence[Hashable]]]:
    """Each operation with the states that are possible after it, and the model that describes them."""
    copying = Copying(model)
    states: list[Hashable] = [copying.init()]
    found: list[tuple[Model[Any], Operation, Sequence[Hashable]]] = []
    for op in order:
        # A read changes nothing, but it may tell which of several states it was.
        if len(states) > 1 or not model.only_reads(op.input, op.output):
            after = [other for state in states for other in copying.step(state, op.input, op.output)]
            states = list(dict.fromkeys(after)) or states
        found.append((copying, op, states))
    return found
