"""Finds the model that ``protocol`` names, and tries it before any node starts."""

import os
import sys
from contextlib import redirect_stdout
from functools import lru_cache
from pathlib import Path

from telegraft.harness.systems.service.variables import substitute
lazy from telegraft.model_checks.conformance.program_logs.model import LogModel
lazy from telegraft.model_checks.explorer.transitions.transition_system import ExplorerError
lazy from telegraft.model_checks.model_source import load_model


def protocol_path(written: str, folder: Path) -> Path:
    """``folder`` is that of the TOML file."""
    return Path(os.path.realpath(folder / substitute(written, {"here": str(folder)})))


def load_protocol(path: Path) -> LogModel:
    """Raises ``ExplorerError``, and whatever the model's functions raise."""
    return LogModel(load_model(path))


def why_unusable(path: Path) -> str:
    """Return why no log can be checked against the model in this file, or ""."""
    if not os.path.isfile(path):
        return f"{path} is not a file. Name a Python file with a model, relative to the TOML file"
    return _try_model(path, path.stat().st_mtime_ns)


@lru_cache(maxsize=1)  # a run reads its TOML file many times
def _try_model(path: Path, modified_ns: int) -> str:
    try:
        with redirect_stdout(sys.stderr):  # the model may print
            load_protocol(path)
    except ExplorerError as error:
        return str(error)
    except Exception, SystemExit:  # the check reports an error in the model's functions, in whichever state
        return ""
    return ""
