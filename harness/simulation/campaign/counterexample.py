"""Presents a failed run as a numbered list of events beside a sequence diagram, as text and as HTML.

The diagram has a lane for each client and node that takes part. A mark shows where an event happens, and an arrow
shows a client's request.
"""

from __future__ import annotations

from textwrap import fill

import msgspec

from linearizability.shared_output.formatting import escaped, plural, visible
from telegraft.harness.simulation.campaign.relevant_events import relevant_events
from telegraft.harness.simulation.cluster.outcome import Event, Failure, Outcome

MARKS = {"fault": "✕", "heal": "○", "node": "●", "leader": "★", "operator": "◆", "internal": "▫", "client": "●"}
LEGEND = "✕ fault, ○ recovery, ★ new leader, ◆ operator, ▫ inside a node, ● node or client, → request"

LANE_COLUMNS = 4
LANE_PX = 30
TEXT_COLUMNS = 110


class Counterexample(msgspec.Struct, frozen=True):
    """A failure, the events that lead to it, and the command that replays it."""

    seed: int
    failure: Failure
    events: tuple[Event, ...]
    faults: int
    """How many faults took effect."""
    replay: str
    shrinking: str = ""
    """What the shrinker achieved, or "" if it did not run."""
    omitted: int = 0
    """How many events before the failure are not in ``events``."""

    def omission(self) -> str:
        return f"events.txt in the run folder has {plural(self.omitted, 'more event')}." if self.omitted else ""


def counterexample_of(outcome: Outcome, replay: str, shrinking: str = "") -> Counterexample:
    """Merge the failure's evidence with the events of the run that may explain it."""
    failure = outcome.failure
    assert failure is not None
    events, omitted = relevant_events(outcome.events, failure)
    faults = sum(outcome.faults.values())
    return Counterexample(
        outcome.seed, failure, tuple(events), faults=faults, replay=replay, shrinking=shrinking, omitted=omitted
    )


def _abbreviated(client: str) -> str:
    """Return a name's first letter and last two digits, which fit above a lane."""
    digits = "".join(filter(str.isdigit, client))
    return client[0] + digits[-2:]


class _Diagram:
    """Assigns the lanes: clients on the left, then nodes."""

    def __init__(self, events: tuple[Event, ...]) -> None:
        self._clients = sorted({event.client for event in events if event.client})
        self._nodes = sorted({node for event in events for node in event.nodes})
        self.names = [_abbreviated(client) for client in self._clients]
        self.names += [f"n{node}" for node in self._nodes]

    def marks(self, event: Event) -> list[int]:
        """Return the lanes that get the event's mark."""
        if event.client:
            return [self._clients.index(event.client)]
        return [len(self._clients) + self._nodes.index(node) for node in event.nodes]

    def arrow(self, event: Event) -> tuple[int, int] | None:
        """Return the lanes of the client and the node if the event is a request."""
        if event.client and event.nodes:
            return self._clients.index(event.client), len(self._clients) + self._nodes.index(event.nodes[0])
        return None

    def text_row(self, event: Event) -> str:
        cells = list("│".ljust(LANE_COLUMNS) * len(self.names))
        if arrow := self.arrow(event):
            start, end = (lane * LANE_COLUMNS for lane in arrow)
            cells[start:end] = "─" * (end - start - 1) + "▶"
        for lane in self.marks(event):
            cells[lane * LANE_COLUMNS] = MARKS[event.kind]
        return "".join(cells)

    def svg_heading(self) -> str:
        """Draw the names of the lanes."""
        labels = [f'<text x="{_center_px(lane)}" y="19">{escaped(name)}</text>' for lane, name in enumerate(self.names)]
        return self._svg(labels)

    def svg_row(self, event: Event) -> str:
        """Return one row of the sequence diagram as SVG: a vertical line per lane, and the event's arrow and marks."""
        parts = []
        for lane in range(len(self.names)):
            x = _center_px(lane)
            parts.append(f'<line x1="{x}" x2="{x}" y2="100%"/>')

        if arrow := self.arrow(event):
            client, node = arrow
            arrowhead = "m-7 -4l7 4l-7 4"
            parts.append(f'<path d="M{_center_px(client)} 15H{_center_px(node)}{arrowhead}"/>')
        for lane in self.marks(event):
            parts.append(f'<text x="{_center_px(lane)}" y="20">{MARKS[event.kind]}</text>')
        return self._svg(parts)

    def _svg(self, parts: list[str]) -> str:
        return f'<svg width="{len(self.names) * LANE_PX}" height="30" aria-hidden="true">{"".join(parts)}</svg>'


def _center_px(lane: int) -> int:
    return lane * LANE_PX + LANE_PX // 2


def _time(event: Event) -> str:
    if event.end_s > event.time_s:
        return f"{event.time_s:.3f}–{event.end_s:.3f}"
    return f"{event.time_s:.3f}"


def events_as_text(events: tuple[Event, ...]) -> str:
    """Format events as a numbered table, in which each line has a time, a sequence diagram row and a description."""
    if not events:
        return ""

    diagram = _Diagram(events)
    heading = "time (s)"
    width = max(len(heading), *(len(_time(event)) for event in events))
    lanes = "".join(name.ljust(LANE_COLUMNS) for name in diagram.names)

    lines = [f"     {heading:{width}}  {lanes}".rstrip()]
    for number, event in enumerate(events, 1):
        lines.append(f"{number:3}. {_time(event):{width}}  {diagram.text_row(event)}{visible(event.text)}")
    return "\n".join(lines)


def as_text(example: Counterexample) -> str:
    """Format a counterexample as plain text: its events, the violated property and the replay command."""
    failure = example.failure
    paragraphs = (
        example.shrinking,
        events_as_text(example.events),
        example.omission(),
        fill(f"{failure.property}: {visible(failure.detail)}", TEXT_COLUMNS, break_on_hyphens=False),
        failure.traceback,
        f"replay: {example.replay}",
    )
    return "\n\n".join(paragraph.rstrip() for paragraph in paragraphs if paragraph)


def as_html(example: Counterexample) -> str:
    """Format a counterexample as HTML: a sequence diagram of its events, followed by the violated property."""
    diagram = _Diagram(example.events)
    failure = example.failure
    rows = []
    legend = ""
    if example.events:
        rows.append(f'<li class="lanes"><b></b>{diagram.svg_heading()}</li>')
        legend = f'<p class="note">{escaped(LEGEND)}. {example.omission()}</p>'

    for number, event in enumerate(example.events, 1):
        text = f"<p><time>{_time(event)} s</time> {escaped(event.text)}</p>"
        rows.append(f'<li class="{event.kind}"><b>{number}</b>{diagram.svg_row(event)}{text}</li>')

    contradiction = f'<p class="reason"><b>{escaped(failure.property)}:</b> {escaped(failure.detail)}</p>'
    return f'<div class="core-scroll"><ol class="sequence">{"".join(rows)}</ol>{contradiction}</div>{legend}'
