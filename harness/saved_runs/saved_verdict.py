"""Reads the verdict of a saved run, whichever release has written it."""

import shlex
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import msgspec
from pydantic import ValidationError

from linearizability.saved_runs.run_format import format_of
from telegraft.harness.saved_runs import upgrade
from telegraft.harness.verdict.result import Result


class ReportError(Exception):
    """The outcome of a saved run cannot be reported. The message names the file and a remedy."""


def read_verdict(run_dir: Path) -> Result:
    """Read a run's verdict.json. Raises ``ReportError``."""
    path = run_dir / "verdict.json"
    params = read_stored_params(run_dir)
    command = shlex.join(["telegraft", "check", str(run_dir)])
    advice = f"It is written at the end of a run; to check the history, run `{command}`."
    try:
        return upgrade.result(path.read_bytes(), params)
    except FileNotFoundError:
        raise ReportError(f"{path} does not exist: a report needs a verdict. {advice}") from None
    except OSError as error:
        raise ReportError(f"{path} cannot be read: {error.strerror}.") from error
    except ValidationError as error:
        first = error.errors(include_url=False)[0]
        where = ".".join(str(part) for part in first["loc"])
        place = f"{path}, key {where}" if where else f"{path}"
        raise ReportError(f"{place}: {first['msg']}. {advice}") from error


def read_stored_params(run_dir: Path) -> Mapping[str, Any]:
    """Return params.json as it was written, or nothing if it is absent. Raises ``ReportError``."""
    path = run_dir / "params.json"
    try:
        params = msgspec.json.decode(path.read_bytes(), type=dict[str, Any])
        format_of(params)
    except FileNotFoundError:
        return {}
    except OSError as error:
        raise ReportError(f"{path} cannot be read: {error.strerror}.") from error
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        raise ReportError(f"{path}: {error}. Fix or remove the file; it is optional.") from error
    except ValueError as error:
        raise ReportError(f"{path} cannot be read: {error}.") from error
    return params
