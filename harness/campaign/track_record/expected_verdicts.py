"""Test each installed system repeatedly, with and without each option, and print a table of the verdicts.

    python -m telegraft.harness.systems.expected_verdicts --rounds 5 --duration 30 etcd zookeeper

Rounds use consecutive seeds from ``--seed``, and runs are kept in ``--out``. Verdicts are compared with
``System.expected``. Exit codes: 0 all as expected; 1 an unexpected violation, or one without a short explanation; 3
inconclusive (an *unknown* run, an undetected weak setting, or a named system that is not installed).

A key of ``System.expected`` lists options, separated by spaces; ``model=NAME`` selects the model. A value is ``valid``,
``invalid``, ``invalid: ANOMALY`` or ``invalid: only ANOMALY``, or empty for either verdict. Options without a key run
too, unless they need a value, which a description that starts with "=" indicates.

With ``--bugs FILE``, the rows are the known bugs in that file, and each round is a campaign with fresh seeds.
The first word of a name, such as etcd, selects all bugs that have it.
Exit codes: 0 most campaigns found each bug, and every control is valid; 1 a control is invalid; 3 otherwise.
"""

import argparse
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from linearizability.explanation.explanation import MAX_CORE_SIZE
from linearizability.verdict import ExitCode
from telegraft.harness.campaign.track_record.bug_catalog import load_catalog
from telegraft.harness.campaign.track_record.harness_process import NO_VERDICT, run_harness
from telegraft.harness.campaign.track_record.measure import SEQUENTIAL, TrackRecord
from telegraft.harness.faults.cluster_schedule import GAP_S
from telegraft.harness.faults.schedule_slots import LEAD_IN_S, LEAD_OUT_S
from telegraft.harness.params.defaults import RUNS
from telegraft.harness.systems import registry
from telegraft.harness.verdict.result import Result
from telegraft.impl.runtime.config import ConfigError
from telegraft.impl.runtime.output import crash_guard

ROUNDS = 5
DURATION_S = 30.0
CAMPAIGN_MINUTES = 5.0

FAULT_FREE_S = LEAD_IN_S + GAP_S[1] + LEAD_OUT_S
"""Fault-free time in a run with two faults: an isolated follower (for stale reads) and a killed leader."""


@crash_guard()
def main(arguments: Sequence[str]) -> int:
    """Run all cases, print a Markdown table, and return the exit code. A usage error raises ``SystemExit(2)``."""
    parser = argparse.ArgumentParser(
        prog="python -m telegraft.harness.systems.expected_verdicts",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("systems", nargs="*", help="names of systems, or with --bugs of bugs (default: all)")
    parser.add_argument("--rounds", type=int, default=ROUNDS, help=f"runs or campaigns per row (default: {ROUNDS})")
    parser.add_argument("--seed", type=int, help="seed of the first round (default: 1)")
    parser.add_argument(
        "--duration", type=float, help=f"seconds per run (default: {DURATION_S:g}, or enough for two faults)"
    )
    parser.add_argument("--out", type=Path, default=RUNS, help=f"folder for the runs (default: {RUNS})")

    bugs = parser.add_argument_group("published bugs")
    bugs.add_argument(
        "--bugs", type=Path, metavar="FILE", help="a TOML file; see `telegraft manual faults/track_record`"
    )
    bugs.add_argument("--minutes", type=float, help=f"limit of each campaign (default: {CAMPAIGN_MINUTES:g})")
    bugs.add_argument("--install", action="store_true", help="install missing versions with pip, npm or conda")
    bugs.add_argument("--prefix", type=Path, metavar="DIR", help="folder of these versions (default: OUT/software)")

    options = parser.parse_args(arguments)
    if options.rounds < 1:
        parser.error("--rounds must be at least 1")
    statuses = _test_bugs(parser, options) if options.bugs else _test_systems(parser, options)
    return min(statuses - {ExitCode.VALID}, default=ExitCode.VALID)


def _test_bugs(parser: argparse.ArgumentParser, options: argparse.Namespace) -> set[ExitCode]:
    if options.seed is not None or options.duration is not None:
        parser.error("--bugs uses fresh seeds and the durations in its file; remove --seed and --duration")
    try:
        catalog = load_catalog(options.bugs)
    except ConfigError as error:
        parser.error(str(error))
    if unknown := [word for word in options.systems if not catalog.select(word)]:
        parser.error(f"unknown bug {min(unknown)}; expected one of {', '.join(catalog.bugs)}")

    minutes = CAMPAIGN_MINUTES if options.minutes is None else options.minutes
    software = options.prefix or options.out / "software"
    track_record = TrackRecord(catalog, options.rounds, minutes, options.out, software, options.install)
    names = [name for word in options.systems for name in catalog.select(word)]
    return track_record.print_table(names or list(catalog.bugs))


def _test_systems(parser: argparse.ArgumentParser, options: argparse.Namespace) -> set[ExitCode]:
    if options.minutes is not None or options.install or options.prefix:
        parser.error("--minutes, --install and --prefix require --bugs")
    if unknown := set(options.systems) - set(registry.names()):
        parser.error(f"unknown system {min(unknown)}; expected one of {', '.join(registry.names())}")

    statuses = set()
    installed = []
    for name in options.systems or registry.names():
        adapter = registry.load(name)
        if not (missing := adapter().missing()):
            installed.append((name, adapter))
        elif options.systems:
            print(f"{name}: {missing}", file=sys.stderr)
            statuses.add(ExitCode.UNKNOWN)

    print("| system | option | expected | verdicts | the last that is not valid |\n|---|---|---|---|---|", flush=True)
    first_seed = 1 if options.seed is None else options.seed
    seeds = range(first_seed, first_seed + options.rounds)
    for name, adapter in installed:
        duration_s = options.duration or max(DURATION_S, 2 * adapter.fault_s[1] + FAULT_FREE_S)
        switches = [option for option, what in adapter.options.items() if not what.startswith("=")]
        for option in dict.fromkeys(["", *switches, *adapter.expected]):
            records = [run_once(name, option, seed, duration_s, options.out) for seed in seeds]
            expected = adapter.expected.get(option, "")
            statuses.update(status_of(record, expected) for record in records)
            print(row(name, option, records, expected), flush=True)
    return statuses


def status_of(record: dict[str, Any], expected: str) -> ExitCode:
    """Return the exit code that says whether a run's verdict is the ``expected`` one; "" expects valid or invalid."""
    if record["verdict"] == NO_VERDICT:
        return ExitCode.INVALID
    result = Result.model_validate(record)
    expected, _, named = expected.partition(": ")
    if result.verdict == "invalid":
        is_brief = result.lost or result.cycle or 0 < len(result.core) <= MAX_CORE_SIZE
        anomaly = named.removeprefix("only ")
        found = result.violations.keys()
        if not is_brief or expected == "valid" or (anomaly != named and found != {anomaly}):
            return ExitCode.INVALID
        return ExitCode.UNKNOWN if anomaly and anomaly not in found else ExitCode.VALID
    if result.verdict == "valid":
        return ExitCode.UNKNOWN if expected == "invalid" else ExitCode.VALID
    return ExitCode.UNKNOWN


def run_once(name: str, option: str, seed: int, duration_s: float, out: Path) -> dict[str, Any]:
    """Run the harness once and return its JSON verdict, or else a "no verdict" record with its last error line."""
    flags = ["--system", name, "--name", name, "--seed", str(seed), "--duration", f"{duration_s:g}", "--out", str(out)]
    for word in option.split():
        flags += [f"--{word}"] if word.startswith("model=") else ["--option", word]
    return run_harness(flags)


def _describe_verdict(record: dict[str, Any]) -> str:
    how = f" ({SEQUENTIAL})" if record.get("failed_control") else ""
    return f"{record['verdict']}{how}"


def row(name: str, option: str, records: Sequence[dict[str, Any]], expected: str = "") -> str:
    """Format a system's Markdown table row: each run's verdict, and the reason for the last verdict not ``valid``."""
    version = next((record["system"]["version"] for record in records if "system" in record), "")
    verdicts = ", ".join(map(_describe_verdict, records))
    reasons = [record["reason"].splitlines()[0] for record in records if record["verdict"] != "valid"]
    details = reasons[-1].replace("|", r"\|") if reasons else ""
    return f"| {f'{name} {version}'.strip()} | {option} | {expected or 'either'} | {verdicts} | {details} |"
