"""The defaults and limits that both ``params`` and the modules that it refers to need."""

from pathlib import Path

RUNS = Path("runs")  # for ``--out``
DEFAULT_CLIENTS = 8

MAX_CLIENTS = 64
"""Each client keeps a connection per node; more clients would starve the nodes on one machine."""
