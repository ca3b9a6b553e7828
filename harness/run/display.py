"""Displays the progress of a run on standard error: a live view on a terminal, plain lines elsewhere, or nothing.

The run keeps its state in a ``View`` and calls a ``Display`` for each phase, each event and each periodic refresh.
"""

from collections import deque
from dataclasses import dataclass, field
from typing import Any

import trio
from rich.console import Console, Group
from rich.live import Live
from rich.table import Table
from rich.text import Text

from telegraft.harness.cluster.node import SupervisedCluster
from telegraft.harness.cluster.topology import short_name
from telegraft.harness.faults.nemesis import Nemesis
from telegraft.harness.params.base import Params
from telegraft.harness.run.node_status import StatusObserver
from telegraft.harness.workloads.recorder import Recorder

REFRESH_S = 0.25

EVENTS_SHOWN = 8

RATE_WINDOW_S = 1.0

FAULT_COLOR = "yellow"
HEALED_COLOR = "green"
CRASH_COLOR = "red"
"""Terminal color names, so that the user's theme applies. Only the report has a color per family."""

PLAIN_LINE_EVERY_S = 5.0
"""Interval between progress lines when the output is not a terminal."""


@dataclass
class View:
    """The current state of a fault-injection run, for progress displays. Fields are filled in as the run starts up."""

    params: Params
    recorder: Recorder
    planned_s: float | None = None  # workload duration; None if a scripted day determines it
    phase: str = "starting"
    workload_began: float | None = None  # trio's clock
    cluster: SupervisedCluster[Any] | None = None
    observer: StatusObserver | None = None
    nemesis: Nemesis | None = None
    invitation: str = ""  # instructions for using the system during the run
    status_page: str = ""  # text with the URL of the node status page, once the nodes respond
    events: deque[tuple[float, str, str]] = field(default_factory=lambda: deque(maxlen=EVENTS_SHOWN))
    _counts: deque[tuple[float, int]] = field(default_factory=deque)

    @property
    def now_s(self) -> float:
        """Seconds since the start of the run, by the clock that timestamps the history. All displayed times use it."""
        return self.recorder.now_ns() / 1e9

    @property
    def elapsed_s(self) -> float:
        """Seconds since the workload started, or 0 before it starts."""
        return 0.0 if self.workload_began is None else trio.current_time() - self.workload_began

    @property
    def progress(self) -> str:
        """The elapsed time as text: ``12 of 30 s``, or ``31 s`` if the workload's planned end is unknown or past."""
        now_s = self.now_s
        elapsed_s = self.elapsed_s
        if self.planned_s is None or elapsed_s > self.planned_s:
            return f"{now_s:.0f} s"
        return f"{now_s:.0f} of {now_s - elapsed_s + self.planned_s:.0f} s"

    @property
    def has_leader(self) -> bool:
        return self.params.subject.has_leader

    @property
    def shows_only_phases(self) -> bool:
        """Whether crash images are being checked. The run's own nodes are then down, and its clients have stopped."""
        if not (self.cluster and self.params.crash_states):
            return False
        if self.nemesis and self.nemesis.active:  # a real kill may hit all members of a cluster
            return False
        nodes = self.cluster.nodes.values()
        return all(node.state == "down" for node in nodes) and any(node.starts and not node.crashed for node in nodes)

    def sample(self) -> None:
        """Record the current time and number of completed operations, from which ``rate`` computes the throughput."""
        now = trio.current_time()
        self._counts.append((now, self.recorder.operations_completed))
        while len(self._counts) > 2 and self._counts[1][0] < now - RATE_WINDOW_S:
            self._counts.popleft()

    @property
    def rate(self) -> float:
        """Operations per second, over the last second."""
        if len(self._counts) < 2:
            return 0.0
        t0, n0 = self._counts[0]
        t1, n1 = self._counts[-1]
        return (n1 - n0) / (t1 - t0) if t1 > t0 else 0.0


class Display:
    """Base class of the displays that show a run's progress. It prints nothing itself."""

    _has_printed_addresses = False

    def phase(self, view: View) -> None:
        """Show the start of a phase."""

    def event(self, view: View, text: str, color: str) -> None:
        """Show an event. ``color`` is a terminal color name, or empty."""

    def refresh(self, view: View) -> None:
        """Update the display. Called every ``REFRESH_S``."""

    def expect_delay(self, longest_s: float) -> None:
        """Take note that the workload is over, and that the verdict needs a wait of up to ``longest_s``."""

    def operation_fails(self, f: str, text: str) -> None:
        """Take note that the last event, ``text``, quotes the error of an operation that has never succeeded."""

    def close(self) -> None:
        """Restore the terminal."""

    def _print_addresses(self, console: Console, view: View) -> None:
        """Print how to join the running system and its status page URL: once, and unwrapped so they can be copied."""
        if self._has_printed_addresses or not view.status_page:
            return
        self._has_printed_addresses = True
        lines = [view.invitation] if view.invitation else []
        console.print("\n".join([*lines, view.status_page]), markup=False, highlight=False, soft_wrap=True)


class PlainLines(Display):
    """Prints one line per phase and event, and a progress line every few seconds."""

    def __init__(self, console: Console) -> None:
        self._console = console
        self._next_line_s = 0.0

    def phase(self, view: View) -> None:
        self._print_line(view, view.phase)
        self._print_addresses(self._console, view)

    def event(self, view: View, text: str, color: str) -> None:
        self._print_line(view, text)

    def refresh(self, view: View) -> None:
        if view.workload_began is None or view.elapsed_s < self._next_line_s:
            return
        if view.shows_only_phases:
            return
        self._next_line_s = view.elapsed_s + PLAIN_LINE_EVERY_S
        done = view.recorder.operations_completed
        leader = view.observer.leader() if view.observer is not None else None
        leading = ", no leader known" if view.has_leader else ""
        if leader and leading:
            state = view.cluster.nodes[leader].state if view.cluster is not None else "up"
            leading = f", leader: node {leader}" if state == "up" else f", last leader: node {leader} ({state})"
        self._print_line(view, f"{done} operations, {view.rate:.0f}/s{leading}")

    def _print_line(self, view: View, text: str) -> None:
        self._console.print(f"{view.now_s:6.1f} s  {text}", markup=False, highlight=False, soft_wrap=True)


class LiveDisplay(Display):
    """A live terminal view of the nodes, the operation counts and the latest faults."""

    def __init__(self, console: Console) -> None:
        self._live = Live(console=console, auto_refresh=False, transient=True)
        self._live.start()

    def phase(self, view: View) -> None:
        self._print_addresses(self._live.console, view)  # stays above the live view
        self.refresh(view)

    def event(self, view: View, text: str, color: str) -> None:
        if view.shows_only_phases:  # the view then has no events, and a finding must stay on the screen
            self._live.console.print(Text.assemble((f"{view.now_s:6.1f} s  ", "dim"), (text, color)), soft_wrap=True)
        self.refresh(view)

    def refresh(self, view: View) -> None:
        self._live.update(self.render(view), refresh=True)

    def close(self) -> None:
        self._live.stop()

    def render(self, view: View) -> Group:
        params = view.params
        bug = f", injected bug: {params.subject.bug}" if params.subject.bug else ""
        head = Text.assemble(
            ("telegraft ", "bold"), (params.name, "bold"), f"  seed {params.seed}{bug}\n", (view.phase, "cyan")
        )
        if view.workload_began is not None:
            head.append(f"  {view.progress}")
        if view.shows_only_phases:
            return Group(head)
        done = view.recorder.operations_completed
        ok = view.recorder.operations_succeeded
        fail = sum(tally.fail for tally in view.recorder.tallies.values())
        counts = Text.assemble((f"{done}", "bold"), " operations  ", (f"{view.rate:.0f}", "bold"), "/s")
        counts.append(f"   ok {ok}  fail {fail}  unknown {done - ok - fail}")
        if view.observer is not None and view.has_leader:
            counts.append(f"   leader changes {view.observer.leader_changes}")
        events = Text()
        for at_s, text, color in view.events:
            events.append(f"{at_s:6.1f} s  ", "dim")
            events.append(f"{text}\n", color)
        return Group(head, self._nodes(view), counts, events)

    def _nodes(self, view: View) -> Table:
        table = Table(box=None, pad_edge=False)
        counters = ("term", "applied") if view.observer is None or view.observer.has_terms else ()
        for column in ("node", "state", "role", *counters, ""):
            table.add_column(column, justify="right" if column in counters else "left")
        faults = () if view.nemesis is None else view.nemesis.active.values()
        for number, node in sorted(view.cluster.nodes.items()) if view.cluster is not None else ():
            name = short_name(number, view.params.topology.names)
            hit = Text(", ".join(fault.description for fault in faults if number in fault.nodes), FAULT_COLOR)
            seen = view.observer and view.observer.views[number]
            if node.state == "up" and seen and seen.responsive:
                style = "bold green" if seen.role == "leader" else ""
                values = (str(seen.term), str(seen.applied_index)) if counters else ()
                table.add_row(name, "up", seen.role, *values, hit, style=style)
            else:
                state = "no response" if node.state == "up" else node.state
                table.add_row(name, state, "", *[""] * len(counters), hit, style="red")
        return table
