"""The defaults that both ``params`` and the modules that it refers to need."""

from pathlib import Path

RUNS = Path("runs")  # for ``--out``
DEFAULT_CLIENTS = 8
