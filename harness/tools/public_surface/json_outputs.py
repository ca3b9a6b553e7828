"""The public keys of a run's verdict.json and of ``--json``.

Only the former has a type. The other commands run on small fixed inputs. Together, the examples of an output
must show each of its keys with each of its types.
"""

import json
import shlex
import tempfile
from collections.abc import Iterator
from contextlib import chdir
from functools import cache
from pathlib import Path
from typing import Any, NamedTuple
from unittest.mock import patch

import typer.main
from click.testing import CliRunner

from telegraft.harness.report.result import Result
from telegraft.harness.tools.public_surface import example_inputs
from telegraft.harness.tools.public_surface.json_keys import keys_of_examples, keys_of_type
from telegraft.harness.tools.public_surface.record import Item
from telegraft.harness.verify import checks
from telegraft.harness.verify.runner import Check
from telegraft.impl.cli.app import build
from telegraft.model_checks.explorer import explore


class Output(NamedTuple):
    """One kind of object that a command prints. ``examples`` has the arguments of each run, with its exit code.

    ``data`` has the paths whose keys or values depend on the input; see ``keys_of_examples``.
    """

    command: str
    kind: str
    examples: dict[str, int]
    data: tuple[str, ...] = ()
    only: str = ""  # the one key to list, if another output has the rest


def _constants_of(kind: str, *profiles: str) -> Output:
    """Return the part of a result that differs between the built-in specifications."""
    examples = {f"--profile {name} --jobs 1 --max-states 1": 3 for name in profiles}
    return Output("model check", kind, examples, only="constants")


OUTPUTS = (
    Output(
        "check",
        "result",
        {
            "ended.jsonl --model register --follow": 0,
            "stale.jsonl --explain": 1,
            "failed.jsonl --model register": 1,
            "unwritten.jsonl --model register": 1,
            "keyed.jsonl --model register --partition key": 1,
            "run": 0,
            "serial.jsonl": 0,
            "skew.jsonl --model list-append --explain": 1,
            "skew.jsonl --model list-append --level snapshot-isolation": 0,
            "cases.jsonl --model multi-register --level snapshot-isolation": 1,
            "ended.jsonl --model details.py:Detailed": 3,
        },
        (".anomalies.*", ".coverage.*", ".suggested_initial"),
    ),
    Output("check", "no verdict", {"empty-run": 3}),
    Output("check", "error", {"missing.jsonl": 2, "damaged.jsonl --model register": 2}),
    Output(
        "model check",
        "result",
        {
            "dial.py --jobs 1": 0,
            "dial.py --jobs 1 --constants 5": 1,
            "dial.py --jobs 1 --constants -1": 1,
            "dial.py --jobs 1 --simulate 1": 3,
            "dial.py --jobs 1 --constants -2": 3,
            "--profile two-phase-1 --jobs 1": 0,
            "--profile election --jobs 1 --max-states 20": 3,
        },
        (".cut.*", ".actions.*", ".new.*", ".sometimes.*", ".constants"),
    ),
    _constants_of("Raft", "election", "membership"),
    _constants_of("raft-tla", "raft-tla"),
    _constants_of("chat-permissions", "chat-permissions"),
    _constants_of("two-phase", "two-phase-2"),
    Output("model check", "list", {"--profile list": 0}, (".*",)),
    Output("model check", "error", {"missing.py": 2}),
    Output("model trace", "nodes", {"traces": 0, "wrong-step": 1, "cut-off": 3}, (".actions.*", ".ended.*")),
    Output(
        "model trace",
        "logs",
        {
            "good.jsonl --model dial.py": 0,
            "refused.jsonl --model dial.py": 1,
            "pressed.jsonl --model dial.py": 1,
            "too-far.jsonl --model dial.py --constants 5": 1,
            "empty.jsonl --model dial.py": 3,
            "damaged.jsonl --model dial.py": 2,
        },
        (".actions.*",),
    ),
    Output("model trace", "error", {"missing.jsonl": 2}),
    Output("verify", "result", {"--only 0": 0, "--only 1": 1, "--only 3": 3}),
)

QUICK_CHECKS = [[Check(str(code), f"python -S -c 'raise SystemExit({code})'") for code in (0, 1, 3)]]
"""Stands in for the checks of ``verify``, which take minutes. Each is named for its exit code."""


def items() -> Iterator[Item]:
    yield from keys_of_type("verdict.json", Result)
    for output, printed in zip(OUTPUTS, _print_all(), strict=True):
        yield from keys_of_examples(f"{output.command} ({output.kind})", printed, output.data)


def _print_all() -> list[list[Any]]:
    """Return the objects that the examples of each output print."""
    with (
        tempfile.TemporaryDirectory() as folder,
        chdir(folder),
        patch.object(checks, "stages", lambda **_: QUICK_CHECKS),
    ):
        example_inputs.write(Path(folder))
        return [[_print(output, arguments) for arguments in output.examples] for output in OUTPUTS]


def _print(output: Output, arguments: str) -> Any:
    line = f"{output.command} {arguments} --json"

    # Only a large search reports its memory, so one small search passes for large.
    min_states = 0 if "--simulate" in arguments else explore.MIN_STATES_FOR_MEMORY
    with patch.object(explore, "MIN_STATES_FOR_MEMORY", min_states):
        done = CliRunner().invoke(_telegraft(), shlex.split(line))

    if done.exit_code != output.examples[arguments]:
        raise SystemExit(
            f"telegraft {line} exited with {done.exit_code}, not {output.examples[arguments]}:\n{done.output}"
        )
    printed = json.loads(done.stdout)
    return {output.only: printed[output.only]} if output.only else printed


@cache
def _telegraft() -> Any:
    return typer.main.get_command(build())
