"""Tells a run's display what happens."""

import trio

from linearizability.shared_output.formatting import visible
from telegraft.harness.cluster.log_errors import LINES_READ, LINES_SEARCHED, error_line
from telegraft.harness.cluster.node import SupervisedNode
from telegraft.harness.run.display import CRASH_COLOR, REFRESH_S, Display, View

FAILURES_SHOWN_AFTER = 10
"""The error of an operation type is shown once this many of its calls have ended, if none has succeeded."""


class RunProgress:
    def __init__(self, display: Display, view: View) -> None:
        self.view = view
        self.obstacle = ""
        """Why the run is waiting, if it is. The verdict of an interrupted run names it."""
        self._display = display

    def enter(self, phase: str) -> None:
        self.view.phase = phase
        self._display.phase(self.view)

    def note(self, text: str, color: str = "") -> None:
        self.view.events.append((self.view.now_s, text, color))
        self._display.event(self.view, text, color)

    def alert(self, text: str) -> None:
        self.note(text, CRASH_COLOR)

    def expect_delay(self, longest_s: float) -> None:
        self._display.expect_delay(longest_s)

    def mute(self) -> None:
        self._display = Display()

    def note_restart(self, node: SupervisedNode, exit_summary: str) -> None:
        """Show the first, second, fourth restart and so on, so that a crash loop hides no other message."""
        assert node.restart_policy is not None
        exits = node.restart_policy.exits
        if exits.bit_count() == 1:
            log = node.log_tail(LINES_SEARCHED)
            advice = node.machine.advice(log) if node.machine else ""
            cause = ". ".join(filter(None, [error_line(node.log_tail(LINES_READ)), advice]))
            self.note(f"{exit_summary}; restart {exits}. Its log: {cause}")

    async def refresh(self) -> None:
        """Update the display until canceled."""
        while True:
            self.view.sample()
            self._display.refresh(self.view)
            await trio.sleep(REFRESH_S)

    async def show_failures(self) -> None:
        """Until canceled, show why operations never succeed, which the verdict may say only minutes later."""
        recorder = self.view.recorder
        shown: set[str] = set()
        while True:
            await trio.sleep(REFRESH_S)
            for f, tally in recorder.tallies.items():
                if not tally.ok and tally.completed >= FAILURES_SHOWN_AFTER and f not in shown:
                    shown.add(f)
                    error = " ".join(recorder.last_errors[f].split())  # it may quote a page of HTML
                    text = f"no {f} has succeeded yet: {visible(error)}"
                    self.note(text)
                    self._display.operation_fails(f, text)
