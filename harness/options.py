"""Command-line options shared by ``telegraft demo``, ``telegraft harness`` and ``telegraft verify``."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

import typer

from linearizability.ci_report import JUNIT_HELP, MARKDOWN_HELP

RUNS = Path("runs")

Json = Annotated[bool, typer.Option("--json", help="One JSON object on stdout, words on stderr.")]
Junit = Annotated[Path | None, typer.Option("--junit", metavar="FILE", dir_okay=False, help=JUNIT_HELP)]
Markdown = Annotated[Path | None, typer.Option("--markdown", metavar="FILE", dir_okay=False, help=MARKDOWN_HELP)]
Out = Annotated[Path, typer.Option("--out", help="Where run folders are kept.")]
