"""Describes a trace as a sequence diagram, with a lane for each server. ``page.how_to_read`` explains the symbols."""

from collections.abc import Callable, Iterator, Mapping
from typing import Any

from linearizability.shared_output.markup import Html
from telegraft.model_checks.counterexamples.annotated_trace import Trace
from telegraft.model_checks.counterexamples.sequence_diagram import (
    CAPTION_COLUMNS,
    MAX_ENTRIES,
    WIDE,
    Diagram,
    Entry,
    LaneLog,
    Message,
    Row,
)
from telegraft.model_checks.counterexamples.spec_introspection import Log
from telegraft.model_checks.explorer.notation import action_name, brief_text, fields_of

NO_LOG = Log((), 0)
"""The assumed log before the first state, so that empty logs are not drawn there."""


def draw(trace: Trace, link: Callable[[int], str] = "#step-{}".format) -> Html:
    """Return the diagram of a trace as HTML. ``link`` returns the URL of a step."""
    lanes = {server: lane for lane, (server, _) in enumerate(trace.lanes)}
    names = [name for _, name in trace.lanes]
    rows = [
        _row(trace, number, lanes)._replace(url=link(number), logs=logs)
        for number, logs in enumerate(_changed_logs(trace, lanes))
    ]
    loops_to = len(trace.steps) if trace.path.stutters else trace.path.loop
    return Diagram(WIDE, names, rows, list(_messages(trace, lanes)), loops_to=loops_to).html()


def _row(trace: Trace, number: int, lanes: Mapping[Any, int]) -> Row:
    if number == 0:
        return Row(trace.origin)

    step = trace.steps[number - 1]
    return Row(
        caption=step.words if len(step.words) <= CAPTION_COLUMNS else action_name(step.action),
        marked_lanes=[lanes[step.actor_id]] if step.actor_id in lanes else [],
        css_class="broken" if step.violated else "",
        tooltip=f"{number}  {step.headline()}",
    )


def _changed_logs(trace: Trace, lanes: Mapping[Any, int]) -> Iterator[list[LaneLog]]:
    """Yield the logs that change in each row, and all logs for the last row."""
    shown: dict[int, Log] = {}
    last = len(trace.steps)
    for number in range(last + 1):
        logs = trace.narration.logs(trace.path.states[number])
        changed = [server for server, log in logs.items() if shown.get(server, NO_LOG) != log or number == last]
        yield [_lane_log(lanes[server], logs[server]) for server in changed if server in lanes]
        shown = logs


def _lane_log(lane: int, log: Log) -> LaneLog:
    shown = list(enumerate(log.entries, 1))[-MAX_ENTRIES:]
    entries = [Entry(_entry_label(entry), is_committed=index <= log.committed) for index, entry in shown]
    listing = ", ".join(f"{index}: {brief_text(entry)}" for index, entry in shown)
    return LaneLog(lane, entries, f"log, {listing}")


def _entry_label(entry: Any) -> str:
    """Return the label of a log entry in the diagram: its term, or its first field if it has no term."""
    fields = fields_of(entry) or {"": entry}
    return brief_text(fields.get("term", next(iter(fields.values()), "")))


def _messages(trace: Trace, lanes: Mapping[Any, int]) -> Iterator[Message]:
    for flight in trace.flights:
        ends = trace.narration.ends(flight.message)
        if ends is None:
            continue

        label = trace.narration.label(flight.message)
        content = trace.narration.content(flight.message)
        yield Message(
            source=lanes[ends[0]],
            dest=lanes[ends[1]],
            sent_at=flight.sent_at,
            arrived_at=flight.arrived_at,
            lost_at=flight.lost_at,
            readings=flight.readings,
            is_copy=flight.copy_of is not None,
            label=label,
            tooltip=content if content.startswith(label) else f"{label}: {content}",
        )
