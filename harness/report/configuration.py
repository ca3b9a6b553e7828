"""Writes the report section that a maintainer needs to repeat the setup: the nodes' commands, and the adapter."""

import shlex

from linearizability.shared_output.html_document import Column, note, section, table
from linearizability.shared_output.markup import EMPTY, Html, block, html
from telegraft.harness.report.recorded_run import RecordedRun, as_text
from telegraft.harness.saved_runs.run_folder import ADAPTER_COPY

MAX_CHARACTERS = 100_000


def configuration(run: RecordedRun) -> Html:
    """Render the "Configuration" section, or return ``EMPTY`` if the run has recorded none."""
    return section("configuration", "Configuration", _commands(run), _adapter(run))


def _commands(run: RecordedRun) -> Html:
    names = {str(number): name for number, name in run.verdict.node_names.items()}
    rows = [
        [names.get(node, f"node {node}"), shlex.join(line)]
        for node, lines in run.verdict.command_lines.items()
        for line in lines
    ]
    columns = [Column("", "nowrap"), Column("command line at its first start", "words mono")]
    return table(columns, rows) if rows else EMPTY


def _adapter(run: RecordedRun) -> Html:
    if "adapter" not in run.params:
        return EMPTY
    name = as_text(run.params["adapter"])
    try:
        with (run.folder / ADAPTER_COPY).open(encoding="utf-8", errors="replace") as file:
            text = file.read(MAX_CHARACTERS)
            rest = note(f"The rest is in {ADAPTER_COPY} in the run folder.") if file.read(1) else EMPTY
    except OSError:  # the folder has no copy, as with an installed adapter
        return html(t'<p class="reason">The run used the adapter <code>{name}</code>.</p>')
    return html(
        t'<p class="reason">The run used <code>{name}</code>.</p>'
        t"<details><summary>The file when the run began</summary><pre>{block(text)}</pre>{rest}</details>"
    )
