"""``telegraft bench client``: measures the CPU time of the Python clients."""

import tempfile
from pathlib import Path

from telegraft.harness.bench.cli.options import Quick
from telegraft.harness.bench.cli.output import exit_on_error, show_figures
from telegraft.impl.cli.options import JsonOption
lazy from telegraft.harness.bench import python_client
lazy from telegraft.harness.cluster.fault_interface import NodeFailed


def client_command(json: JsonOption = False, quick: Quick = False) -> None:
    """Compare the CPU time of the Python clients with that of bare HTTP requests.

    Each client sends messages to one node, one at a time.

    Examples:
        telegraft bench client --quick
    """
    with exit_on_error(NodeFailed), tempfile.TemporaryDirectory(prefix="telegraft-bench-") as folder:
        figures = python_client.figures(Path(folder), quick=quick)
    show_figures(figures, json, quick=quick)
