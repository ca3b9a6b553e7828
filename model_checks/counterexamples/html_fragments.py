"""Pieces of markup that the page of a story and the explorer's page share: steps, whole states, properties.

Theory of operation
-------------------
Each function makes one piece from what ``telling`` says, as HTML that needs neither a script nor a style to be read.
Everything that comes from a specification goes through ``escaped``.

A whole state is shown as tables: a field that holds records, such as the servers, gets a column for each record and a
row for each of their fields, so that servers are compared by looking along a row. Values that the last step changed are
marked. Rows in which all records have the default, as for features that the model does not have, are faint.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any

from linearizability.report.formatting import escaped
from model_checks.counterexamples.narrative import Arrow, Step
from model_checks.counterexamples.notation import brief_of, fields_of, text_of, told_fields_of
from model_checks.counterexamples.property_results import Standing, Status
from model_checks.counterexamples.spec_introspection import Narration
from model_checks.counterexamples.state_diff import Change
from model_checks.counterexamples.text import status_when

ARROW = '<span class="to" aria-label="becomes">→</span>'


def step_body(step: Step) -> str:
    """What one step did: its messages, its changes, and what it violates and reaches."""
    return (
        arrow_list(step.arrows)
        + change_list(step.changes)
        + ("" if step.arrows or step.changes else '<p class="nothing">nothing changes</p>')
        + marks(step.violated, step.reached)
    )


def arrow_list(arrows: Iterable[Arrow]) -> str:
    items = "".join(
        f'<li class="{escaped(arrow.what)}"><span class="what">{escaped(arrow.what)}</span> '
        f'<span class="ends">{escaped(arrow.source)} {ARROW.replace("becomes", "to")} {escaped(arrow.dest)}</span> '
        f"<code>{escaped(arrow.content)}</code></li>"
        for arrow in arrows
    )
    return f'<ul class="arrows">{items}</ul>' if items else ""


def change_list(changes: Iterable[Change]) -> str:
    rows = "".join(
        f'<tr><th scope="row"><code>{escaped(change.place())}</code></th><td>{_change(change)}</td></tr>'
        for change in changes
    )
    return f'<table class="changes"><tbody>{rows}</tbody></table>' if rows else ""


def _change(change: Change) -> str:
    match change.kind.value:
        case "becomes":
            before, after = (f"<code>{escaped(brief_of(value))}</code>" for value in (change.before, change.after))
            return f'<span class="before">{before}</span> {ARROW} <span class="after">{after}</span>'
        case "joins" | "inserted":
            return f'<span class="after">+ <code>{escaped(brief_of(change.after))}</code></span>'
        case _:
            return f'<span class="before">− <code>{escaped(brief_of(change.before))}</code></span>'


def marks(violated: Iterable[str], reached: Iterable[str]) -> str:
    said = [f'<li class="violated">violates {escaped(name)}</li>' for name in violated]
    said += [f'<li class="reached">reaches {escaped(name)}</li>' for name in reached]
    return f'<ul class="marks">{"".join(said)}</ul>' if said else ""


# --- whole states ----------------------------------------------------------------------------------------------------


def state_tables(narration: Narration, state: Any, changes: Sequence[Change] = ()) -> str:
    """A whole state as tables, in which the values that these changes touched are marked."""
    touched = {change.where[:depth] for change in changes for depth in range(1, len(change.where) + 1)}
    fields = fields_of(state)
    if fields is None:
        return f'<p class="whole"><code>{escaped(brief_of(state))}</code></p>'
    tables, rest = "", ""
    for field, value in fields.items():
        if field in narration.message_fields() and narration.in_flight(state):
            rest += _field_row(field, _messages(narration, state), False)
        elif _is_table(value):
            tables += _table(narration, field, value, touched)
        else:
            rest += _field_row(field, f"<code>{escaped(brief_of(value))}</code>", (field,) in touched)
    return tables + (f'<table class="fields"><tbody>{rest}</tbody></table>' if rest else "")


def _is_table(value: Any) -> bool:
    """Whether the value is a tuple of records of one class."""
    return (
        isinstance(value, tuple)
        and fields_of(value) is None
        and bool(value)
        and fields_of(value[0]) is not None
        and len({type(record) for record in value}) == 1
    )


def _table(narration: Narration, field: str, records: tuple[Any, ...], touched: set[tuple[str | int, ...]]) -> str:
    names = (_column_name(narration, field, number) for number in range(1, len(records) + 1))
    heads = "".join(f'<th scope="col">{escaped(name)}</th>' for name in names)
    rows = ""
    for name in fields_of(records[0]) or {}:
        cells = "".join(
            _cell(getattr(record, name), (field, number, name) in touched) for number, record in enumerate(records, 1)
        )
        quiet = "" if any(name in (told_fields_of(record) or {}) for record in records) else ' class="quiet"'
        rows += f'<tr{quiet}><th scope="row"><code>{escaped(name)}</code></th>{cells}</tr>'
    head = f"<thead><tr><th><code>{escaped(field)}</code></th>{heads}</tr></thead>"
    return f'<div class="scroll"><table class="records">{head}<tbody>{rows}</tbody></table></div>'


def _column_name(narration: Narration, field: str, number: int) -> str:
    return narration.server_name(number) if field == "servers" else f"{field}[{number}]"


def _cell(value: Any, touched: bool) -> str:
    kind = ' class="touched"' if touched else ""
    return f"<td{kind}><code>{escaped(brief_of(value))}</code></td>"


def _field_row(field: str, shown: str, touched: bool) -> str:
    kind = ' class="touched"' if touched else ""
    return f'<tr><th scope="row"><code>{escaped(field)}</code></th><td{kind}>{shown}</td></tr>'


def _messages(narration: Narration, state: Any) -> str:
    lines = []
    for message, count in sorted(narration.in_flight(state).items(), key=lambda item: text_of(item[0])):
        source, dest = narration.ends(message) or ("", "")
        times = f" × {count}" if count > 1 else ""
        lines.append(
            f"<li>{escaped(narration.server_name(source))} → {escaped(narration.server_name(dest))} "
            f"<code>{escaped(narration.content(message))}</code>{times}</li>"
        )
    return f'<ul class="under-way">{"".join(lines)}</ul>'


# --- properties ------------------------------------------------------------------------------------------------------

_WORDS = {
    Standing.HOLDS: "holds",
    Standing.VIOLATED: "violated",
    Standing.REACHED: "reached",
    Standing.NOT_REACHED: "waiting",
    Standing.OPEN: "waiting",
}


def status_table(statuses: Iterable[Status]) -> str:
    """Every property, its kind and source, and how it stands."""
    rows = "".join(
        f'<tr class="{_WORDS[status.standing]}"><th scope="row">{escaped(status.checked.name)}</th>'
        f"<td>{status.kind}</td>"
        f'<td class="standing">{status.standing}{escaped(status_when(status))}</td>'
        f'<td class="source">{escaped(status.checked.source)}</td></tr>'
        for status in statuses
    )
    if not rows:
        return "<p>The specification states no property.</p>"
    head = "<thead><tr><th>property</th><th>kind</th><th>on this path</th><th>from</th></tr></thead>"
    return f'<div class="scroll"><table class="statuses">{head}<tbody>{rows}</tbody></table></div>'
