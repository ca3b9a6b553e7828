"""Writes the report section that a maintainer needs to repeat the setup: the nodes' commands, and the adapter."""

import shlex

from linearizability.shared_output.formatting import escaped
from linearizability.shared_output.html_document import Column, block, note, section, table
from telegraft.harness.report.recorded_run import RecordedRun, as_text
from telegraft.harness.saved_runs.run_folder import ADAPTER_COPY

MAX_CHARACTERS = 100_000


def configuration(run: RecordedRun) -> str:
    """Render the "Configuration" section, or return "" if the run has recorded none."""
    html = _commands(run) + _adapter(run)
    return html and section("configuration", "Configuration", html)


def _commands(run: RecordedRun) -> str:
    names = {str(number): name for number, name in run.verdict.node_names.items()}
    rows = [
        [names.get(node, f"node {node}"), shlex.join(line)]
        for node, lines in run.verdict.command_lines.items()
        for line in lines
    ]
    return table([Column("", "nowrap"), Column("command line at its first start", "words mono")], rows) if rows else ""


def _adapter(run: RecordedRun) -> str:
    if "adapter" not in run.params:
        return ""
    name = as_text(run.params["adapter"])
    try:
        with (run.folder / ADAPTER_COPY).open(encoding="utf-8", errors="replace") as file:
            text = file.read(MAX_CHARACTERS)
            rest = note(f"The rest is in {ADAPTER_COPY} in the run folder.") if file.read(1) else ""
    except OSError:  # the folder has no copy, as with an installed adapter
        return f'<p class="reason">The run used the adapter <code>{escaped(name)}</code>.</p>'
    return (
        f'<p class="reason">The run used <code>{escaped(name)}</code>.</p>'
        f"<details><summary>The file when the run began</summary><pre>{block(text)}</pre>{rest}</details>"
    )
