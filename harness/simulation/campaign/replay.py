"""Loads saved plans, and records a plan's run in a folder from which it can be replayed.

plan.json           the plan, shrunk if it failed
digest.txt          the digest of its run
history.jsonl       the clients' operations
nodes.log           the log lines of all nodes, in virtual time
events.txt          all events of the run, with those inside the nodes
counterexample.txt  the events that lead to the failure
"""

import json
import shlex
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path

import msgspec

from linearizability.shared_output.formatting import plural
from telegraft.harness.campaign.campaign_verdict import BaseSummary, load_summary, seed_name
from telegraft.harness.campaign.shrink import INTERRUPTED
from telegraft.harness.campaign.versions import differences, versions
from telegraft.harness.saved_runs import upgrade
from telegraft.harness.saved_runs.run_folder import NotARunFolder, RunFolder
from telegraft.harness.saved_runs.user_code import CodeFinder
from telegraft.harness.simulation.campaign.campaign import (
    DIGEST_FILE,
    PLAN_FILE,
    VERSIONS_FILE,
    Campaign,
    Summary,
    replay_command,
    save_plan,
)
from telegraft.harness.simulation.campaign.counterexample import (
    Counterexample,
    as_text,
    counterexample_of,
    events_as_text,
)
from telegraft.harness.simulation.campaign.processes import Sandbox, run_plans
from telegraft.harness.simulation.campaign.shrink import Shrinker
from telegraft.harness.simulation.cluster.outcome import CHECK_FAILED, Outcome
from telegraft.harness.simulation.cluster.plan import Plan
from telegraft.harness.simulation.plans.run import run_plan
from telegraft.harness.simulation.plans.validation import check_plan
from telegraft.harness.simulation.service.loading import split_reference
from telegraft.impl.cli.portable_paths import portable

MAX_PLAN_BYTES = 1024 * 1024


class _AnySummary(BaseSummary, kw_only=True):
    """Reads the verdict of any release, whatever the form of its counterexample and code coverage."""

    retired_checks: list[str] = msgspec.field(default_factory=list)


def load_plan(path: Path, finder: CodeFinder | None = None) -> Plan:
    """Load a plan from a file, or from a folder's plan.json. Raises ``NotARunFolder`` or ``CodeNotFound``."""
    file = path / PLAN_FILE if path.is_dir() else path
    try:
        with file.open("rb") as stream:
            content = stream.read(MAX_PLAN_BYTES + 1)
        if len(content) > MAX_PLAN_BYTES:
            raise ValueError(f"it has more than {MAX_PLAN_BYTES:,} bytes")
        plan = msgspec.convert(json.loads(content), Plan)  # ``json`` accepts byte order marks and UTF-16
        plan = _with_local_code(plan, finder or CodeFinder(path))
        check_plan(plan)
    except FileNotFoundError:
        raise NotARunFolder(f"{file} does not exist: expected the folder or the plan of a failed simulation") from None
    except (OSError, ValueError, RecursionError) as error:
        raise NotARunFolder(
            f"{file} is not a usable plan: {error}. `telegraft manual faults/simulation` describes plans"
        ) from None
    return plan


def _with_local_code[Saved: (Plan, Summary)](saved: Saved, finder: CodeFinder) -> Saved:
    file, _ = split_reference(saved.service)
    service = finder.file(file) + saved.service.removeprefix(file)
    state_machine = finder.file(saved.state_machine)
    finder.warn_if_unused()
    return msgspec.structs.replace(saved, service=service, state_machine=state_machine)


def first_failing_plan(campaign: Campaign, summary: Summary) -> Plan:
    """Return the plan of the first failure of a campaign that has just run."""
    plan = msgspec.json.decode(Path(summary.failures[0].folder, PLAN_FILE).read_bytes(), type=Plan)
    return msgspec.structs.replace(plan, service=campaign.service, state_machine=campaign.state_machine)


def load_campaign(path: Path, finder: CodeFinder | None = None, *, needs_plan: bool = False) -> Campaign:
    """Return the campaign that repeats a saved plan or, if the folder has none, its seeds. Raises as ``load_plan``."""
    if not needs_plan and path.is_dir() and not (path / PLAN_FILE).exists():
        summary = _with_local_code(load_summary(path, Summary), finder or CodeFinder(path))
        seeds = range(summary.first_seed, summary.first_seed + max(summary.seeds, 1))
        return Campaign(
            seeds,
            bug=summary.bug,
            state_machine=summary.state_machine,
            guided=summary.guided,
            service=summary.service,
            theme=summary.theme,
            saved_violations=(*summary.failures_by_property, *summary.retired_checks),
        )
    plan = load_plan(path, finder)
    return Campaign(
        range(plan.seed, plan.seed + 1),
        bug=plan.bug,
        state_machine=plan.state_machine,
        plan=plan,
        service=plan.service,
        saved_violations=_saved_violations(path),
    )


def _saved_violations(path: Path) -> tuple[str, ...]:
    """Return the properties that a plan violated, according to the verdict that was saved with it."""
    if not path.is_dir() and path.name != PLAN_FILE:
        return ()
    folder = path.resolve() if path.is_dir() else path.resolve().parent

    # A replay passes its retired checks on, or else a replay of that replay would be valid.
    with suppress(NotARunFolder):
        summary = load_summary(folder, _AnySummary)
        return (*(failure.property for failure in summary.failures[:1]), *summary.retired_checks)
    with suppress(NotARunFolder):
        summary = load_summary(folder.parent, _AnySummary)
        return tuple(failure.property for failure in summary.failures if Path(failure.folder).name == folder.name)
    return ()


def recorded_digest(path: Path) -> str:
    """Return the digest that was saved with a plan, or ""."""
    with suppress(OSError):
        return (path / DIGEST_FILE).read_text(errors="replace").strip()
    return ""


def describe_repetition(original: Path, expected: str, found: str, program: str) -> str:
    """Describe whether a replay was identical to the run saved in ``original``, and if not, what has changed.

    ``expected`` is the digest of the saved run, and ``found`` is the digest of the replay.
    """
    if found == expected:
        return f"identical to the recorded run ({found})"

    changed: list[str] = []
    with suppress(OSError, ValueError):
        recorded = msgspec.json.decode((original / VERSIONS_FILE).read_bytes(), type=dict[str, str])
        changed = differences(upgrade.versions(recorded), versions(program))
    edited = "the plan or a file that your code imports" if program else "the plan"
    cause = "; ".join(changed) or f"{edited} was edited, or a run is not deterministic"
    return f"differs from the recorded run: {cause}"


def record(plan: Plan, folder: RunFolder) -> Outcome | None:
    """Run a plan and write its files into the folder. Return None if its process gave no result."""
    sandbox = Sandbox(run=partial(run_plan, out=folder.path.absolute()))
    [(_, result)] = run_plans([plan], 1, sandbox)
    outcome = result if isinstance(result, Outcome) else None
    save_plan(plan, outcome, folder, folder.path)
    if outcome is not None:
        (folder.path / "events.txt").write_text(events_as_text(outcome.events) + "\n", encoding="utf-8")
    return outcome


def explain(
    plan: Plan, folder: RunFolder, jobs: int, budget_s: float, show: Callable[[str], None]
) -> Counterexample | None:
    """Record a plan's run. If it fails, shrink it for up to ``budget_s`` and return the counterexample."""
    outcome = record(plan, folder)
    if outcome is None or outcome.failure is None or outcome.failure.property == CHECK_FAILED:
        return None

    shrinking = ""
    if budget_s > 0:
        shrinker = Shrinker(plan, outcome, partial(run_plans, jobs=jobs))

        def show_progress() -> None:
            show(f"shrinking: {_size(shrinker.plan)} after {plural(shrinker.trials, 'run')}")

        interruption = ""
        try:
            shrinker.run(budget_s, show_progress)
        except KeyboardInterrupt:  # keep the smallest plan so far
            interruption = f" {INTERRUPTED}"

        change = "did not shrink" if shrinker.plan == plan else f"shrunk {_reduction(plan, shrinker.plan)}"
        shrinking = f"Seed {seed_name(plan.seed, plan.variant)} {change}.{interruption}"
        if not shrinker.is_done:
            shrinking += f" To shrink it further: telegraft harness shrink {shlex.quote(portable(folder.path))}"
        record(shrinker.plan, folder)
        outcome = shrinker.outcome

    example = counterexample_of(outcome, replay_command(folder.path), shrinking)
    (folder.path / "counterexample.txt").write_text(as_text(example) + "\n", encoding="utf-8")
    return example


def _reduction(plan: Plan, shrunk: Plan) -> str:
    text = f"from {_size(plan)} to {len(shrunk.faults)}"
    if plan.workloads:
        text += (
            f", and from {plural(sum(plan.workloads.values()), 'workload step')} to {sum(shrunk.workloads.values()):,}"
        )
    return text


def _size(plan: Plan) -> str:
    return plural(len(plan.faults), "planned fault")
