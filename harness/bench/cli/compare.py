"""``telegraft bench compare``: compares two saved results of ``bench load``."""

from pathlib import Path
from typing import Annotated

import typer

from telegraft.harness.bench.cli.output import exit_on_error
lazy from telegraft.harness.bench.load.report import comparison_table
lazy from telegraft.harness.bench.load.results import read_report


def compare_command(
    before: Annotated[Path, typer.Argument(metavar="A.json", help="Output of `bench load --json`.")],
    after: Annotated[Path, typer.Argument(metavar="B.json", help="Output of another run.")],
) -> None:
    """Compare two saved results of `bench load`.

    Examples:
        telegraft bench compare a.json b.json
    """
    with exit_on_error():
        reports = read_report(before), read_report(after)
    comparison_table(*reports).print()
