"""Options that several sub-commands of ``telegraft model`` share.

Theory of operation
-------------------
``telegraft`` imports the modules of all sub-commands before it knows which one is called. So these modules import
little at the top, and the rest only when the command runs.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from pathlib import Path as File
from typing import Annotated

import typer

PathArgument = Annotated[
    File, typer.Argument(metavar="FILE", help="A path: a counterexample, or one saved by `telegraft model explore`.")
]


def print_list(about: Mapping[str, str], *, as_json: bool) -> None:
    """Print the available choices: the name of each, and what it is about."""
    if as_json:
        print(json.dumps(about))
        return
    width = max(map(len, about))
    for name, words in about.items():
        print(f"{name:{width}}  {words}")
