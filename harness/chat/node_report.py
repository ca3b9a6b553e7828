"""Adds to the report of any run on Telegraft's own nodes, which can record traces."""

import shlex
from pathlib import PurePosixPath

from linearizability.report.sections import copyable
from telegraft.harness.report.next_steps import TRACE_PURPOSE
from telegraft.harness.report.recorded_run import RecordedRun
from telegraft.impl.cli.portable_paths import portable

TRACEABLE_COMMANDS = ("telegraft demo ", "telegraft harness run ")
"""The commands that take ``--trace``."""


class NodeRecording(RecordedRun):
    """A recorded run of the chat or of a plug-in."""

    def own_steps(self) -> str:
        """Return the advice to repeat the run with traces, unless it has them."""
        result = self.verdict
        if self.params.get("trace") is True or not result.replay.startswith(TRACEABLE_COMMANDS):
            return ""
        newest = PurePosixPath(portable(result.run_dir)).parent.parent / "latest" if result.run_dir else "runs/latest"
        again = f"{self.relocation.command(result.replay)} --trace"
        return (
            "<li><p>Repeat the run with the same seed and options, and record traces. Timing varies, so it may take "
            f"several runs.</p>{copyable('', 'again', again)}</li>"
            f"<li><p>Validate the traces. {TRACE_PURPOSE}</p>"
            f"{copyable('', 'trace', shlex.join(['telegraft', 'model', 'trace', str(newest)]))}</li>"
        )
