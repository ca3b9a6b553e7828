"""Presents a failed run as a numbered list of events beside a sequence diagram, as text and as HTML.

The diagram has a lane for each client and node that takes part. A mark shows where an event happens, and an arrow
shows a client's request.
"""

from textwrap import fill

import msgspec

from linearizability.shared_output.formatting import plural, visible
from linearizability.shared_output.markup import EMPTY, Html, html
from telegraft.harness.simulation.campaign.relevant_events import relevant_events
from telegraft.harness.simulation.cluster.outcome import Event, Failure, Outcome
from telegraft.model_checks.counterexamples.sequence_diagram import COMPACT, Diagram, Message, Row

MARKS = {"fault": "✕", "heal": "○", "node": "●", "leader": "★", "operator": "◆", "internal": "▫", "client": "●"}
LEGEND = "✕ fault, ○ recovery, ★ new leader, ◆ operator, ▫ inside a node, ● node or client, → request"

LANE_COLUMNS = 4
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


class _Lanes:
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


def _time(event: Event) -> str:
    if event.end_s > event.time_s:
        return f"{event.time_s:.3f}–{event.end_s:.3f}"
    return f"{event.time_s:.3f}"


def events_as_text(events: tuple[Event, ...]) -> str:
    """Format events as a numbered table, in which each line has a time, a sequence diagram row and a description."""
    if not events:
        return ""

    lanes = _Lanes(events)
    heading = "time (s)"
    width = max(len(heading), *(len(_time(event)) for event in events))
    names = "".join(name.ljust(LANE_COLUMNS) for name in lanes.names)

    lines = [f"     {heading:{width}}  {names}".rstrip()]
    for number, event in enumerate(events, 1):
        lines.append(f"{number:3}. {_time(event):{width}}  {lanes.text_row(event)}{visible(event.text)}")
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


def _events_as_html(events: tuple[Event, ...]) -> Html:
    lanes = _Lanes(events)
    rows = []
    requests = []
    for at, event in enumerate(events):
        rows.append(Row(event.text, lanes.marks(event), MARKS[event.kind], event.kind, time=f"{_time(event)} s"))
        if arrow := lanes.arrow(event):
            requests.append(Message(*arrow, sent_at=at, arrived_at=at))
    return Diagram(COMPACT, lanes.names, rows, requests, first_number=1).html()


def as_html(example: Counterexample) -> Html:
    """Format a counterexample as HTML: a sequence diagram of its events, followed by the violated property."""
    failure = example.failure
    diagram = legend = EMPTY
    if example.events:
        diagram = _events_as_html(example.events)
        legend = html(t'<p class="note">{LEGEND}. {example.omission()}</p>')

    contradiction = t'<p class="reason"><b>{failure.property}:</b> {failure.detail}</p>'
    return html(t'<div class="core-scroll">{diagram}{contradiction}</div>{legend}')
