"""Renders a trace as an HTML page. The state browser reuses its fragments for steps, states and properties.

The page is complete without JavaScript; the script only adds stepping by keys and buttons.
"""

import json
import shlex
from collections.abc import Iterable, Sequence
from typing import Any

from linearizability.shared_output.html_document import asset, document, filled, sentence, stylesheet
from linearizability.shared_output.markup import EMPTY, Html, Markup, block, html, prose
from linearizability.verdict import Verdict
from telegraft.model_checks.counterexamples import sequence_diagram
from telegraft.model_checks.counterexamples.annotated_trace import Arrow, Step, Trace
from telegraft.model_checks.counterexamples.path_file import MODEL_FILE
from telegraft.model_checks.counterexamples.property_results import Outcome, Status
from telegraft.model_checks.counterexamples.spec_introspection import Narration
from telegraft.model_checks.counterexamples.state_diff import Change, ChangeKind
from telegraft.model_checks.counterexamples.text import as_text, ending, opening, status_when
from telegraft.model_checks.counterexamples.trace_diagram import draw
from telegraft.model_checks.explorer.notation import brief_text, fields_of, non_default_fields, text_of
from telegraft.spec.language import Eventually

ABOUT_ROWS = "How to read the diagram: each step has a row, and time runs downward."
ABOUT_LANES = "Each server has a lane. A dot marks the server that acts."
ABOUT_MESSAGES = (
    "A dashed arrow is a message that was read and stays in flight, a cross is a lost message, and a dotted stub is "
    "a message still in flight at the end."
)
ABOUT_LOGS = (
    "The boxes on a lane show the server’s log where it changes and at the end: the term of each entry, filled if the "
    "server considers it committed."
)

_BANNER_CLASSES = {Verdict.VALID: "holds", Verdict.INVALID: "violated", Verdict.UNKNOWN: "undecided"}


def style() -> str:
    """Return the stylesheet, which the state browser also uses."""
    return stylesheet("trace.css", __package__) + sequence_diagram.style()


def script() -> str:
    return asset("trace.js", __package__) + asset("copy.js")


def render(trace: Trace, path_file: str) -> str:
    """Return the HTML page of a trace, with its ``path_file`` and the command that replays it."""
    details = html(t"<details><summary>The path as a file</summary><pre>{block(path_file)}</pre></details>")
    return _page(trace, replay_command(path_file), details)


def render_without_path(trace: Trace, arguments: Sequence[str]) -> str:
    """Return the page of a trace that no path file can replay. ``telegraft model`` finds it with these arguments."""
    return _page(trace, shlex.join(["telegraft", "model", *arguments]), EMPTY)


def _page(trace: Trace, command: str, file: Html) -> str:
    main = filled(
        "trace.html",
        __package__,
        banner=banner(trace),
        constants=constants(trace),
        diagram=draw(trace),
        steps=steps(trace),
        count=len(trace.steps),
        opens_at=opening_step(trace),
        statuses=status_table(trace.statuses),
        text=block(as_text(trace)),
        command=block(command),
        file=file,
    )
    title = f"{opening(trace)[0]} – {trace.name} – Telegraft"
    brand = f"Telegraft, a behavior of {trace.name}"
    return document(title, brand, main, footer=how_to_read(trace), style=style(), script=script())


def how_to_read(trace: Trace) -> str:
    """Explain the symbols that this trace's diagram has."""
    has_logs = any(log.entries for state in trace.path.states for log in trace.narration.logs(state).values())
    is_drawn = {ABOUT_ROWS: True, ABOUT_LANES: trace.lanes, ABOUT_MESSAGES: trace.flights, ABOUT_LOGS: has_logs}
    return " ".join(text for text, is_there in is_drawn.items() if is_there)


def replay_command(path_file: str) -> str:
    """Return a shell command that contains the path, so that it works wherever the page is sent."""
    record = json.loads(path_file)
    option = ["--model", record["profile"]] if record.get("specification") == MODEL_FILE else []
    command = shlex.join(["telegraft", "model", "replay", "/dev/stdin", *option])
    return f"{command} <<'END'\n{json.dumps(record)}\nEND\n"


def banner(trace: Trace) -> Html:
    """Return the HTML banner at the top of a trace page, which says which properties, if any, the trace violates."""
    first, *others = opening(trace)
    more = html(t"<p>{prose(sentence(line))}</p>" for line in others)
    verdict = Verdict.INVALID if trace.violated else Verdict.VALID
    if trace.conclusion is not None:
        verdict = trace.conclusion.verdict
    return html(t'<div class="banner {_BANNER_CLASSES[verdict]}"><h1>{prose(first)}</h1>{more}</div>')


def opening_step(trace: Trace) -> int:
    """Return the step to show first: the violating step, the last one for ``Eventually``, or else step 1."""
    if trace.conclusion is not None:
        return len(trace.steps)
    if not trace.violated:
        return min(1, len(trace.steps))
    first = trace.violated[0]
    return len(trace.steps) if isinstance(first.checked, Eventually) or first.since is None else first.since


def constants(trace: Trace) -> Html:
    fields = non_default_fields(trace.constants)
    if fields is None:
        return EMPTY
    pairs = html(t"<div><dt>{name}</dt><dd>{brief_text(value)}</dd></div>" for name, value in fields.items())
    return html(t'<dl class="constants">{pairs}</dl>')


def steps(trace: Trace) -> Html:
    """Return the initial state and every step as HTML articles."""
    first = state_tables(trace.narration, trace.path.states[0])
    return html(
        t'<article class="step" id="step-0"><h3><span class="number">0</span> {trace.origin}</h3>'
        t'<details class="state" open><summary>full state</summary>{first}</details></article>',
        (article(trace, step) for step in trace.steps),
    )


def article(trace: Trace, step: Step) -> Html:
    last = step.number == len(trace.steps)
    after = t'<p class="ending">{ending(trace)}</p>' if last and ending(trace) else EMPTY
    tables = state_tables(trace.narration, trace.path.states[step.number], step.changes)
    return html(
        t'<article class="step{" broken" if step.violated else ""}" id="step-{step.number}">'
        t'<h3><span class="number">{step.number}</span> {headline(step)}</h3>{step_body(step)}{after}'
        t'<details class="state"><summary>full state</summary>{tables}</details></article>'
    )


def headline(step: Step) -> Html:
    actor = t'<span class="actor">{step.actor}</span> ' if step.actor else EMPTY
    return html(t"{actor}<code>{step.words}</code>")


def _arrow(label: str) -> Html:
    return html(t'<span class="to" aria-label="{label}">→</span>')


def step_body(step: Step) -> Html:
    """Return the HTML for one step: its messages, state changes, violated properties and reached goals."""
    nothing = EMPTY if step.arrows or step.changes else t'<p class="nothing">nothing changes</p>'
    badges = property_badges(step.violated, step.reached)
    return html(arrow_list(step.arrows), change_list(step.changes), nothing, badges)


def arrow_list(arrows: Iterable[Arrow]) -> Html:
    items = html(
        t'<li class="{arrow.what}"><span class="what">{arrow.what}</span> '
        t'<span class="ends">{arrow.source} {_arrow("to")} {arrow.dest}</span> '
        t"<code>{arrow.content}</code></li>"
        for arrow in arrows
    )
    return html(t'<ul class="arrows">{items}</ul>') if items else EMPTY


def change_list(changes: Iterable[Change]) -> Html:
    rows = html(_row(change.location(), _cell(_change(change), False)) for change in changes)
    return html(t'<table class="changes"><tbody>{rows}</tbody></table>') if rows else EMPTY


def _change(change: Change) -> Html:
    match change.kind:
        case ChangeKind.BECOMES:
            before = _code(change.before)
            after = _code(change.after)
            return html(t'<span class="before">{before}</span> {_arrow("becomes")} <span class="after">{after}</span>')
        case ChangeKind.JOINS | ChangeKind.INSERTED:
            return html(t'<span class="after">+ {_code(change.after)}</span>')
        case _:
            return html(t'<span class="before">− {_code(change.before)}</span>')


def property_badges(violated: Iterable[str], reached: Iterable[str]) -> Html:
    items = [t'<li class="violated">violates {name}</li>' for name in violated]
    items += [t'<li class="reached">reaches {name}</li>' for name in reached]
    return html(t'<ul class="marks">{items}</ul>') if items else EMPTY


# --- full states ---


def state_tables(narration: Narration, state: Any, changes: Sequence[Change] = ()) -> Html:
    """Return a state as HTML tables, highlighting the changed values.

    A tuple of records, such as the servers, gets one column per record. Rows that hold only defaults are dimmed.
    """
    touched = {change.where[:depth] for change in changes for depth in range(1, len(change.where) + 1)}
    fields = fields_of(state)
    if fields is None:
        return html(t'<p class="whole">{_code(state)}</p>')
    tables = rest = EMPTY
    for field, value in fields.items():
        if field in narration.message_fields() and narration.in_flight(state):
            rest += _row(field, _cell(_messages(narration, state), False))
        elif _is_table(value):
            tables += _table(narration, field, value, touched)
        else:
            rest += _row(field, _cell(_code(value), (field,) in touched))
    return tables + (html(t'<table class="fields"><tbody>{rest}</tbody></table>') if rest else EMPTY)


def _is_table(value: Any) -> bool:
    """Return whether the value is a tuple of records of one class."""
    is_plain_tuple = isinstance(value, tuple) and fields_of(value) is None
    if not is_plain_tuple or len({type(record) for record in value}) != 1:
        return False
    return fields_of(value[0]) is not None


def _table(narration: Narration, field: str, records: tuple[Any, ...], touched: set[tuple[str | int, ...]]) -> Html:
    names = (narration.server_name(n) if field == "servers" else f"{field}[{n}]" for n in range(1, len(records) + 1))
    heads = html(t'<th scope="col">{name}</th>' for name in names)
    rows = EMPTY
    for name in fields_of(records[0]) or {}:
        values = enumerate((getattr(record, name) for record in records), 1)
        cells = html(_cell(_code(value), (field, number, name) in touched) for number, value in values)
        is_quiet = not any(name in (non_default_fields(record) or {}) for record in records)
        rows += _row(name, cells, t' class="quiet"' if is_quiet else EMPTY)
    head = t"<thead><tr><th><code>{field}</code></th>{heads}</tr></thead>"
    return html(t'<div class="scroll"><table class="records">{head}<tbody>{rows}</tbody></table></div>')


def _cell(shown: Html, touched: bool) -> Html:
    return html(t'<td class="touched">{shown}</td>' if touched else t"<td>{shown}</td>")


def _row(name: str, cells: Html, attributes: Markup = EMPTY) -> Html:
    return html(t'<tr{attributes}><th scope="row"><code>{name}</code></th>{cells}</tr>')


def _code(value: Any) -> Html:
    return html(t"<code>{brief_text(value)}</code>")


def _messages(narration: Narration, state: Any) -> Html:
    lines = []
    for message, count in sorted(narration.in_flight(state).items(), key=lambda item: text_of(item[0])):
        source, dest = map(narration.server_name, narration.ends(message) or ("", ""))
        times = f" × {count}" if count > 1 else ""
        lines.append(t"<li>{source} → {dest} <code>{narration.content(message)}</code>{times}</li>")
    return html(t'<ul class="in-flight">{lines}</ul>')


# --- properties ------------------------------------------------------------------------------------------------------

_CSS_CLASSES = {
    Outcome.HOLDS: "holds",
    Outcome.VIOLATED: "violated",
    Outcome.REACHED: "reached",
    Outcome.NOT_REACHED: "waiting",
    Outcome.NOT_EVALUATED: "waiting",
    Outcome.OPEN: "waiting",
}


def status_table(statuses: Iterable[Status]) -> Html:
    """Return an HTML table of all properties with their kind, status and source."""
    rows = html(
        t'<tr class="{_CSS_CLASSES[status.outcome]}"><th scope="row">{status.checked.name}</th>'
        t"<td>{status.kind}</td>"
        t'<td class="standing">{status.outcome}{status_when(status)}</td>'
        t'<td class="source">{status.checked.source}</td></tr>'
        for status in statuses
    )
    if not rows:
        return html(t"<p>The specification states no property.</p>")
    head = t"<thead><tr><th>property</th><th>kind</th><th>on this path</th><th>from</th></tr></thead>"
    return html(t'<div class="scroll"><table class="statuses">{head}<tbody>{rows}</tbody></table></div>')
