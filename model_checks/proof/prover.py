"""Checks the proof of ``telegraft.spec.raft_protocol``: tests its axioms, and gives each obligation to the solver."""

from dataclasses import dataclass

import z3

from linearizability.verdict import Verdict
from telegraft.model_checks.proof.counterexample import describe_call, find_counterexample
from telegraft.model_checks.proof.evaluation import sample_universe, violations
from telegraft.model_checks.proof.obligations import Obligation, all_obligations
from telegraft.model_checks.proof.solver import solve
from telegraft.model_checks.proof.translation import Untranslatable
from telegraft.spec.raft_protocol import values
from telegraft.spec.raft_protocol.notation import facts_of

RETRY_SEEDS = (1, 2, 3)
"""The logic is undecidable, and the work for one obligation varies widely with the solver's seed."""


@dataclass(frozen=True)
class ProofResult:
    verdict: Verdict
    reason: str
    obligations: int = 0
    proved: int = 0
    counterexample: tuple[str, ...] = ()  # lines of text


def prove() -> ProofResult:
    """Check the proof, up to the first obligation that has a counterexample."""
    for axiom in facts_of(values):
        for arguments in violations(axiom, sample_universe()):
            example = f"{describe_call(axiom.holds.__name__, arguments)} is false."
            return ProofResult(Verdict.INVALID, f"the axiom '{axiom.name}' is false", counterexample=(example,))

    try:
        obligations = all_obligations()
    except Untranslatable as error:
        return ProofResult(Verdict.UNKNOWN, f"the proof cannot be checked: {error}")

    proved = 0
    undecided = []
    for obligation in obligations:
        if is_proved(obligation):
            proved += 1
        elif counterexample := find_counterexample(obligation):
            reason = f"a proof obligation fails: {obligation.name}"
            return ProofResult(Verdict.INVALID, reason, len(obligations), proved, tuple(counterexample.lines()))
        elif any(is_proved(obligation, seed) for seed in RETRY_SEEDS):
            proved += 1
        else:
            undecided.append(obligation.name)

    if undecided:
        count = f"{len(undecided)} of {len(obligations)} obligations"
        reason = f"the solver found neither a proof nor a counterexample for {count}; the first: {undecided[0]}"
        return ProofResult(Verdict.UNKNOWN, reason, len(obligations), proved)
    reason = f"the protocol is safe at any size ({proved} obligations, Z3 {z3.get_version_string()})"
    return ProofResult(Verdict.VALID, reason, len(obligations), proved)


def is_proved(obligation: Obligation, seed: int = 0) -> bool:
    return solve([*obligation.hypotheses, z3.Not(obligation.goal)], seed).is_unsatisfiable
