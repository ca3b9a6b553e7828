"""Runs a system under faults, or simulates a service, from a test, such as one of pytest."""

import inspect
import json
import os
import pickle
import subprocess
import sys
import warnings
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Unpack

from telegraft.harness.pytest_helpers.flags import RunFlags, SimulationFlags
from telegraft.harness.saved_runs.wrappers import Wrapper, import_file, import_path, is_installed, write_wrapper
from telegraft.harness.simulation.service.definition import Service
from telegraft.harness.verdict.counts import restart_counts
from telegraft.impl.runtime.output import ERROR_PREFIX, EXIT_USAGE
from telegraft.impl.runtime.processes.shutdown import parent_death_hook


def _arguments(keyword: str, value: object) -> list[str]:
    """Translate a keyword argument to the command line."""
    flag = f"--{keyword.replace('_', '-')}"
    if value is None or value is False:
        return []
    if value is True:
        return [flag]

    if isinstance(value, Mapping):
        value = [f"{name}={part}" for name, part in value.items()]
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
    **flags: Unpack[RunFlags],
) -> dict[str, Any]:
    """Run a campaign on a system, given by its name, or its adapter's path or class. Return the campaign's summary.

    Other keywords are flags of ``telegraft harness run``, as in ``duration=10, faults=["kill"], lose_unsynced=True``.
    Without ``seeds`` or ``minutes``, seed 1 runs. Raises ``AssertionError`` with the report's path if the verdict is
    ``invalid`` or ``unknown``, and ``ValueError`` for wrong arguments. A valid campaign issues its runs' warnings and
    restarts as ``UserWarning``, which never fails the test.
    """
    __tracebackhide__ = True
    if not isinstance(options or {}, Mapping):
        raise ValueError(f"Invalid options {options!r}; expected a dictionary of names and values")

    folder = Path(out).absolute()
    if seeds is None and flags.get("minutes") is None:
        seeds = 1
    all_flags = {
        **flags,
        "system": _write_adapter(system, folder) if isinstance(system, type) else os.fspath(system),
        "seeds": _seeds_flag(seeds),
        "out": folder,
        "no_shrink": not shrink,
    }
    summary = _run_campaign(
        ["run", *(f"--option={name}={value}" for name, value in (options or {}).items())], all_flags
    )
    _issue_warnings(summary)
    return summary


def _issue_warnings(summary: Mapping[str, Any]) -> None:
    """Use Python's warnings, because pytest hides the output of a test that passes."""
    texts = list(summary.get("warnings", ()))
    if any(summary.get("restarts", {}).values()):
        texts.append(f"Restarts of nodes that exited by themselves: {restart_counts(summary['restarts'])}.")

    with warnings.catch_warnings(action="always"):  # with -W error too, only the verdict decides
        for text in texts:
            warnings.warn(text, stacklevel=3)


def assert_valid_in_simulation(
    service: Service | str | os.PathLike[str],
    *,
    seeds: int | range | None = None,
    out: str | os.PathLike[str] = "runs",
    shrink: bool = True,
    **flags: Unpack[SimulationFlags],
) -> dict[str, Any]:
    """Simulate a service, given as an object or as for ``--service``. Return the campaign's summary.

    Other keywords are flags of ``telegraft harness simulate``, as in ``minutes=2, jobs=4``. Without ``seeds`` or
    ``minutes``, seeds 1 to 12 run. Raises ``AssertionError`` with the counterexample if the verdict is ``invalid`` or
    ``unknown``, and ``ValueError`` for wrong arguments or a mistake in the description of the service.
    """
    __tracebackhide__ = True
    folder = Path(out).absolute()
    if any(frame.function == import_file.__name__ for frame in inspect.stack(0)):
        raise ValueError("the simulator imports this file, so call assert_valid_in_simulation only inside a function")
    if isinstance(service, Service):
        service = _write_service_adapter(service, sys._getframe(1).f_globals, folder)
    elif not isinstance(service, str | os.PathLike):
        raise ValueError(f"Invalid service {service!r}; expected Service(machine, operations) or the path of a file")

    all_flags = {
        **flags,
        "service": os.fspath(service),
        "seeds": _seeds_flag(seeds),
        "out": folder,
        "no_shrink": not shrink,
    }
    return _run_campaign(["simulate"], all_flags)


def _seeds_flag(seeds: int | range | None) -> int | str | None:
    if not isinstance(seeds, range):
        return seeds
    if seeds.step != 1 or not seeds:
        raise ValueError(f"Invalid seeds {seeds!r}; expected one or more consecutive seeds")
    return f"{seeds[0]}..{seeds[-1]}"


def _run_campaign(arguments: list[str], flags: Mapping[str, object]) -> dict[str, Any]:
    __tracebackhide__ = True
    command = [sys.executable, "-P", "-m", "telegraft.impl", "harness", *arguments, "--json"]
    for name, value in flags.items():
        command += _arguments(name, value)

    done = subprocess.run(command, capture_output=True, text=True, check=False, preexec_fn=parent_death_hook())
    if done.returncode == EXIT_USAGE:
        message = f"\n{done.stderr}".split(f"\n{ERROR_PREFIX}", 1)[-1]  # without the command's usage lines
        raise ValueError(message.strip())
    if done.returncode:
        raise AssertionError(done.stderr.strip())
    summary: dict[str, Any] = json.loads(done.stdout)
    return summary


def _write_adapter(system: type, folder: Path) -> Path:
    """Write a file that names the class, for other processes and for later replays."""
    if system.__module__ == "__main__" or system.__qualname__ != system.__name__:
        raise ValueError(f"{system.__qualname__} cannot be imported; define it at the top level of a module")

    file = getattr(sys.modules.get(system.__module__), "__file__", None)
    own_file = os.path.realpath(file) if file and not is_installed(file) else ""
    return write_wrapper(Wrapper(system.__name__, system.__module__, own_file, import_path()), folder)


def _write_service_adapter(service: Service, caller: Mapping[str, Any], folder: Path) -> Path:
    """Write a file that names the calling module, given by its globals, and names or holds the service."""
    if caller["__name__"] == "__main__" or "__file__" not in caller:
        raise ValueError("a service in the main program cannot be imported; pass the path of its file instead")

    variable = next((name for name, value in caller.items() if value is service), "")
    try:
        pickled = b"" if variable else pickle.dumps(service)
    except (pickle.PicklingError, AttributeError, TypeError) as error:
        advice = "Define the Service, or else each of its classes and functions, at the top level of a module"
        raise ValueError(f"the service cannot be passed to another process: {error}. {advice}") from None

    file = os.path.realpath(caller["__file__"])
    wrapper = Wrapper("simulated_service", caller["__name__"], file, import_path(), variable, pickled)
    return write_wrapper(wrapper, folder)
