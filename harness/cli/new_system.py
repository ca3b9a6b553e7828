"""``telegraft harness new-system``: writes the template of a system file or of an adapter."""

import shlex
from pathlib import Path
from typing import Annotated
lazy from importlib.resources import files

import typer


def new_system_command(
    path: Annotated[Path, typer.Argument(help="The file to write, such as app.toml or adapter.py.", dir_okay=False)],
) -> None:
    """Create a commented file for testing your own application or service.

    A TOML file describes an application in any language, with its database and workers. Begin with that, and see
    `telegraft manual faults/applications`. A name that ends in .py gives a Python adapter, for faults of your own.

    Examples:
        telegraft harness new-system app.toml
        telegraft harness new-system my_service.py
    """
    if path.suffix == ".toml":
        template = "template.toml"
        task = f"Enter your commands and requests in {path}, then test the file"
    elif path.suffix == ".py":
        template = "template.txt"
        task = f"Implement the five methods in {path}, then test the adapter"
    else:
        raise typer.BadParameter(f"{path} must end in .toml or .py", param_hint="PATH")

    try:
        with path.open("x", encoding="utf-8") as file:
            file.write((files("telegraft.harness.systems") / template).read_text(encoding="utf-8"))
    except FileExistsError:
        raise typer.BadParameter(f"{path} already exists; choose another path", param_hint="PATH") from None
    except OSError as error:
        raise typer.BadParameter(f"{path} cannot be written: {error.strerror}", param_hint="PATH") from None
    run = f"telegraft harness run --system {shlex.quote(str(path))}"
    typer.echo(f"{task}: {run} --duration 5 --faults none\nThen run with the default faults: {run}")
