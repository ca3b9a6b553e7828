"""Adds to the report of any run on Telegraft's own nodes, which can record traces."""

import shlex
from pathlib import PurePosixPath

from linearizability.report.sections import copyable
from linearizability.shared_output.markup import EMPTY, Html, html
from telegraft.harness.report.next_steps import TRACE_PURPOSE
from telegraft.harness.report.recorded_run import RecordedRun
from telegraft.impl.cli.portable_paths import portable

TRACEABLE_COMMANDS = ("telegraft demo ", "telegraft harness run ")
"""The commands that take ``--trace``."""


class NodeRecording(RecordedRun):
    """A recorded run of the chat or of a plug-in."""

    def own_steps(self) -> Html:
        """Return the advice to repeat the run with traces, unless it has them."""
        result = self.verdict
        if self.params.get("trace") is True or not result.replay.startswith(TRACEABLE_COMMANDS):
            return EMPTY
        newest = PurePosixPath(portable(result.run_dir)).parent.parent / "latest" if result.run_dir else "runs/latest"
        again = f"{self.relocation.command(result.replay)} --trace"
        return html(
            t"<li><p>Repeat the run with the same seed and options, and record traces. Timing varies, so it may take "
            t"several runs.</p>{copyable('', 'again', again)}</li>"
            t"<li><p>Validate the traces. {TRACE_PURPOSE}</p>"
            t"{copyable('', 'trace', shlex.join(['telegraft', 'model', 'trace', str(newest)]))}</li>"
        )
