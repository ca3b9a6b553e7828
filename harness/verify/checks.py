"""The checks of ``telegraft verify``: the command of each, and how to summarize its JSON output."""

import shlex
from collections.abc import Sequence
from pathlib import Path

from telegraft.harness.report.summary import headline_text
from telegraft.harness.verdict.remarks import NO_COMMAND
from telegraft.harness.verdict.result import Result
from telegraft.harness.verify.runner import Check, Record, Summary
from telegraft.model_checks.contracts.contract import format_arguments
from telegraft.model_checks.profiles import DEFAULT_PROFILES as DEFAULT_PROFILES
from telegraft.model_checks.profiles import PROFILES

ALL_PROFILES = (*PROFILES, "two-phase-5")
DEEP_PROFILES = tuple(name for name, profile in PROFILES.items() if profile.deep != profile.ci)

NOT_COVERED = (
    "Not run: push delivery, `telegraft recover` and restores of the chat's backups. "
    "`telegraft manual reference/promises` names their tests.",
    "Seldom reached: crashes during a rebuild, and races between a node's slow tasks.",
)
"""The notes of every report, on what is left to component tests."""


def fault_run(name: str, options: str, seed: int, folder: Path) -> Check:
    """Return the check that executes a fault-injection run and records it in ``folder / name``."""
    command = f"telegraft harness run --name {name} {options} --seed {seed} --out {shlex.quote(str(folder))}"
    return Check(f"fault run {name}", command, _summarize_run)


def _summarize_run(record: Record) -> Summary:
    return Summary(headline_text(Result.model_validate(record), NO_COMMAND))


def traced_run(name: str, seed: int, folder: Path) -> tuple[Check, Check]:
    """Return two checks to run in order: a fault-injection run that records traces, and the traces' validation."""
    options = "--secured --duration 15 --rate 10 --faults kill,pause,partition --trace"
    run = fault_run(name, options, seed, folder)
    command = f"telegraft model trace {shlex.quote(str(folder / name / 'latest'))}"
    return run, Check(f"trace validation {name}", command, lambda record: Summary(record["why"]), needs=(run.name,))


def contracts(*, quick: bool = False) -> Check:
    option = " --quick" if quick else ""
    return Check("contracts", f"telegraft model contracts{option}", _summarize_contracts)


def proof() -> Check:
    return Check("proof", "telegraft model prove", _summarize_with_details)


def chat_rules(size: str) -> Check:
    if size == "ci":
        return Check("chat rules", "telegraft model chat", _summarize_with_details)
    return Check(f"chat rules {size}", f"telegraft model chat --size {size}", _summarize_with_details)


def edge_cover(size: str) -> Check:
    name, option = ("edge cover", "") if size == "ci" else (f"edge cover {size}", f" --size {size}")
    return Check(name, f"telegraft model cover{option}", _summarize_cover)


def model(profile: str, size: str) -> Check:
    name, option = (profile, "") if size == "ci" else (f"{profile} {size}", f" --size {size}")
    return Check(
        f"model {name}", f"telegraft model check --profile {profile}{option}", lambda record: Summary(record["reason"])
    )


def lockstep(nodes: int, seed: int) -> Check:
    """Return a check that runs random simulations of the Raft core and matches each step to the specification."""
    command = f"python -m telegraft.model_checks.raft_cores.lockstep {seed} --nodes {nodes} --kind all --runs 3"
    return Check(f"lockstep {nodes} nodes", command, _summarize_campaign)


def invariants(nodes: int, seed: int) -> Check:
    """Return a check that tests Raft's safety and liveness in random simulations, without the specification."""
    command = f"python -m telegraft.model_checks.raft_cores {seed} --nodes {nodes} --kind all --runs 25"
    return Check(f"invariants {nodes} nodes", command, _summarize_campaign)


def simulation(first: int, last: int, folder: Path) -> Check:
    """Return a check that simulates whole clusters with their clients, one for each seed of a range."""
    command = f"telegraft harness simulate --seeds {first}..{last} --out {shlex.quote(str(folder))}"
    return Check(f"simulation {first}..{last}", command, _summarize_simulation)


def stages(*, full: bool, seed: int, folder: Path) -> list[list[Check]]:
    """Return sequential stages of parallel checks, cheap ones first. The timing-sensitive fault run is alone."""
    run, traces = traced_run("chat", seed, folder)
    sizes = (3, 4, 5) if full else (3,)
    cheap = [
        *(invariants(nodes, seed) for nodes in sizes),
        *(lockstep(nodes, seed) for nodes in sizes),
        edge_cover("ci"),
        chat_rules("ci"),
        *(model(profile, "ci") for profile in DEFAULT_PROFILES),
    ]
    expensive = [
        traces,
        proof(),
        contracts(quick=not full),
        simulation(1, 30, folder),  # not from ``seed``: another range this short might miss a required event
    ]
    if full:
        expensive += [simulation(31, 300, folder), chat_rules("deep")]
        expensive += [model(profile, "ci") for profile in ALL_PROFILES if profile not in DEFAULT_PROFILES]
    return [cheap, [run], expensive]


def select(plan: list[list[Check]], names: Sequence[str]) -> list[list[Check]]:
    """Keep the checks whose names begin with the words of one of ``names``, and the checks that they need.

    Raises ``ValueError`` if a name matches no check.
    """
    available = [check for stage in plan for check in stage]
    selected: set[str] = set()
    for name in names:
        words = _words(name)
        matching = [check for check in available if _words(check.name)[: len(words)] == words]
        if not words or not matching:
            expected = ", ".join(check.name for check in available)
            raise ValueError(f"no check matches {name!r}; expected the first words of one of: {expected}")
        for check in matching:
            selected.update([check.name, *check.needs])
    return [[check for check in stage if check.name in selected] for stage in plan]


def _words(name: str) -> list[str]:
    return name.replace("-", " ").split()


def _summarize_with_details(record: Record) -> Summary:
    return Summary(record["reason"], record["details"])


def _summarize_campaign(record: Record) -> Summary:
    return Summary(record["reason"], command=record.get("failed_command", ""))


def _summarize_simulation(record: Record) -> Summary:
    return Summary(record["reason"], command=record["failures"][0]["replay"] if record["failures"] else "")


def _summarize_contracts(record: Record) -> Summary:
    found = [contract for contract in record["contracts"] if contract["verdict"] == record["verdict"]]
    if record["verdict"] == "valid":
        return Summary(f"{len(found)} contracts hold on all paths")
    names = [contract["name"] for contract in found]
    command = f"telegraft model contracts {' '.join(f'--target {name}' for name in names)}"
    if record["verdict"] == "unknown":
        return Summary(f"undecided contracts: {', '.join(names)}", command=command)
    reason = " ".join(f"contract {each['name']} is violated: {each['claim']}" for each in found)
    examples = (f"{each['name']}{format_arguments(each['counterexample'])} {each['answer']}" for each in found)
    return Summary(reason, "\n".join(["Counterexamples:", *examples]), command)


def _summarize_cover(record: Record) -> Summary:
    found = [model for model in record["models"] if model["verdict"] == record["verdict"]]
    if record["verdict"] == "valid":
        return Summary(f"{sum(model['covered'] for model in found):,} edges covered in {len(found)} models")
    name = found[0]["model"]
    failure = found[0]["failure"]
    command = f"telegraft model cover --model {name}"
    if failure is None:
        return Summary(f"model {name}: the core omits steps of the specification", command=command)
    steps = "\n".join(["Steps:", *failure["path"], failure["action"]])
    return Summary(f"model {name}: {failure['problem']}", steps, command)
