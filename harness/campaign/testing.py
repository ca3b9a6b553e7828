"""Runs a system under faults from a test, such as one of pytest."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Mapping, Sequence
from hashlib import blake2b
from pathlib import Path
from typing import Any

from impl.runtime.output import EXIT_USAGE
from impl.runtime.shutdown import parent_death_hook

ADAPTER = """import sys

sys.path += [path for path in {paths!r} if path not in sys.path]
from {module} import {name} as Base


class {name}(Base):
    pass
"""


def _arguments(keyword: str, value: object) -> list[str]:
    """Translate a keyword argument to the command line."""
    flag = f"--{keyword.replace('_', '-')}"
    if value is None or value is False:
        return []
    if value is True:
        return [flag]

    if isinstance(value, Sequence) and not isinstance(value, str):
        separator = ".." if keyword == "fault_duration" else ","
        value = separator.join(map(str, value))
    return [f"{flag}={value}"]


def assert_valid_under_faults(
    system: str | os.PathLike[str] | type,
    *,
    seeds: int | range | None = None,
    options: Mapping[str, object] | None = None,
    out: str | os.PathLike[str] = "runs",
    shrink: bool = False,
    **flags: object,
) -> dict[str, Any]:
    """Run a campaign on a system, given by its name, or its adapter's path or class. Return the campaign's summary.

    Other keywords are flags of ``telegraft harness run``, as in ``duration=10, faults=["kill"], lose_unsynced=True``.
    Without ``seeds`` or ``minutes``, seed 1 runs. Raises ``AssertionError`` with the report's path if the verdict is
    ``invalid`` or ``unknown``, and ``ValueError`` for wrong arguments.
    """
    __tracebackhide__ = True
    if isinstance(seeds, range) and (seeds.step != 1 or not seeds):
        raise ValueError(f"Invalid seeds {seeds!r}; expected one or more consecutive seeds")
    if not isinstance(options or {}, Mapping):
        raise ValueError(f"Invalid options {options!r}; expected a dictionary of names and values")

    folder = Path(out).absolute()
    if seeds is None and flags.get("minutes") is None:
        seeds = 1
    flags |= {
        "system": _write_adapter(system, folder) if isinstance(system, type) else os.fspath(system),
        "seeds": f"{seeds[0]}..{seeds[-1]}" if isinstance(seeds, range) else seeds,
        "out": folder,
        "no_shrink": not shrink,
        "json": True,
    }
    command = [sys.executable, "-P", "-m", "impl", "harness", "run"]
    command += [f"--option={name}={value}" for name, value in (options or {}).items()]
    for name, value in flags.items():
        command += _arguments(name, value)

    done = subprocess.run(command, capture_output=True, text=True, check=False, preexec_fn=parent_death_hook())
    if done.returncode == EXIT_USAGE:
        raise ValueError(done.stderr.split("Error: ", 1)[-1].strip())  # without the command's usage lines
    if done.returncode:
        raise AssertionError(done.stderr.strip())
    summary: dict[str, Any] = json.loads(done.stdout)
    return summary


def _write_adapter(system: type, folder: Path) -> Path:
    """Write a file that imports the class, for other processes and for later replays."""
    if system.__module__ == "__main__" or system.__qualname__ != system.__name__:
        raise ValueError(f"{system.__qualname__} cannot be imported; define it at the top level of a module")
    text = ADAPTER.format(paths=list(map(os.path.abspath, sys.path)), module=system.__module__, name=system.__name__)
    path = folder / "adapters" / blake2b(text.encode(), digest_size=6).hexdigest() / f"{system.__name__}.py"
    path.parent.mkdir(parents=True, exist_ok=True)
    (unfinished := path.with_suffix(f".{os.getpid()}")).write_text(text, encoding="utf-8")
    return unfinished.replace(path)
