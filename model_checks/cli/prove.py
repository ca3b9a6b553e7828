"""``telegraft model prove``: the safety proof, and the check that the Raft models refine the proved protocol."""

import json
from collections.abc import Iterator, Sequence
from typing import Annotated, NamedTuple

import typer

from linearizability.verdict import EXIT_CODES, Verdict
from telegraft.impl.cli.options import JsonOption
from telegraft.impl.runtime.extras import missing_extra
from telegraft.model_checks.cli.common import CommandError
from telegraft.model_checks.profiles import DEFAULT_PROFILES, PROFILES
from telegraft.spec import raft
from telegraft.spec.language import Disabled
lazy from telegraft.model_checks.proof.model_refinement import check_model
lazy from telegraft.model_checks.proof.prover import prove
lazy from telegraft.spec.raft_protocol import theorems
lazy from telegraft.spec.raft_protocol.actions import ACTIONS
lazy from telegraft.spec.raft_protocol.notation import facts_of

RAFT_PROFILES = tuple(name for name, profile in PROFILES.items() if profile.specification is raft)

BY_SEVERITY = (Verdict.VALID, Verdict.UNKNOWN, Verdict.INVALID)


class Part(NamedTuple):
    """The result of the proof, or of the refinement check."""

    name: str
    verdict: Verdict
    reason: str
    details: Sequence[str] = ()


def prove_command(
    profile: Annotated[
        list[str] | None,
        typer.Option(help="Check the refinement on this Raft profile; repeatable.", show_default="those of verify"),
    ] = None,
    as_json: JsonOption = False,
) -> None:
    """Prove the Raft protocol safe for any cluster size, and check that the specification's models follow it.

    The proof needs the `verify` extra.

    Exit code: 0 valid, 1 a counterexample was found, 2 usage error, 3 unknown: the solver gave up or is missing.

    Examples:
        telegraft model prove
        telegraft model prove --profile election
    """
    for name in profile or ():
        if name not in RAFT_PROFILES:
            raise CommandError(f"invalid --profile {name!r}; expected one of {', '.join(RAFT_PROFILES)}")

    parts = [_proof(), _refinement(profile)]
    verdict = max((part.verdict for part in parts), key=BY_SEVERITY.index)
    deciding = [part for part in parts if part.verdict == verdict]
    reason = "; ".join(part.reason for part in deciding)

    typer.echo("\n".join(_lines(verdict, reason, parts)), err=as_json)
    if as_json:
        details = "\n".join(line for part in deciding for line in part.details)
        by_part = {part.name: part.verdict for part in parts}
        typer.echo(json.dumps({"verdict": verdict, "reason": reason, "details": details, **by_part}))
    raise typer.Exit(EXIT_CODES[verdict])


def _proof() -> Part:
    if missing := missing_extra("verify", "z3"):
        typer.echo(f"checking only the refinement, because {missing}", err=True)
        return Part("proof", Verdict.UNKNOWN, missing)

    result = prove()
    if result.verdict != Verdict.VALID:
        return Part("proof", result.verdict, result.reason, result.counterexample)
    claims = [f"{theorem.name}: {theorem.holds.__doc__}" for theorem in facts_of(theorems)]
    return Part("proof", result.verdict, result.reason, claims)


def _refinement(chosen: Sequence[str] | None) -> Part:
    names = chosen or [name for name in DEFAULT_PROFILES if name in RAFT_PROFILES]
    steps = 0
    untaken = {action.__name__ for action in ACTIONS}
    gaps = []
    for name in names:
        try:
            result = check_model(PROFILES[name].ci)
        except Disabled as guard:
            gaps.append(f"profile {name} cannot start: {guard}")
            continue

        if result.verdict == Verdict.INVALID:
            reason = f"step {len(result.actions)} in profile {name} leaves the proved protocol: {result.problem}"
            path = [f"{number:3}  {action!r}" for number, action in enumerate(result.actions, 1)]
            return Part("refinement", Verdict.INVALID, reason, path)
        if result.verdict == Verdict.UNKNOWN:
            gaps.append(f"profile {name} takes no action of the protocol")
        steps += result.steps
        untaken -= result.taken.keys()

    if untaken and not chosen:
        gaps.append(f"no profile takes these actions of the protocol: {', '.join(sorted(untaken))}")
    if gaps:
        return Part("refinement", Verdict.UNKNOWN, gaps[0], gaps[1:])
    models = f"profile {names[0]}" if len(names) == 1 else f"{len(names)} profiles"
    return Part(
        "refinement", Verdict.VALID, f"all {steps:,} steps of {models} follow the protocol, within their bounds"
    )


def _lines(verdict: Verdict, reason: str, parts: Sequence[Part]) -> Iterator[str]:
    for part in parts:
        yield f"{part.name}: {part.verdict}: {part.reason}"
        yield from (f"  {line}" for line in part.details)
    yield f"{verdict.upper()}: {reason}"
