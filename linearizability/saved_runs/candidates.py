"""Checks a history with each model that fits its operations, and accepts a verdict only if all agree.

Otherwise the weakest model could pass a system that promised more, and the strongest could fail one that promised less.
"""

import time
from collections.abc import Callable, Mapping, Sequence
from functools import cache
from typing import NamedTuple

from linearizability.history import CheckError
from linearizability.verdict import Result, Verdict
lazy from linearizability.models.final_reads import ASSUMED_FINAL

WEAKER = {
    "set": ("eventual-set",),
    "counter": ("counter-bounds", "eventual-counter"),
    "counter-bounds": ("eventual-counter",),
    "queue": ("unordered-queue", "bounded-queue"),
    "priority-queue": ("unordered-queue",),
    "fenced-lock": ("lease",),
}
"""By model, those that find no violation if it finds none."""


class Candidate(NamedTuple):
    """A plausible model, with what distinguishes it."""

    model: str
    meaning: str = ""

    def implies(self, other: Candidate) -> bool:
        return other.model in WEAKER.get(self.model, ())

    def __str__(self) -> str:
        return f"--model {self.model}"


class Agreement(NamedTuple):
    """The candidate that stands for all, its result, and the reason for the choice."""

    candidate: Candidate
    result: Result
    reason: str


def compare(
    candidates: Sequence[Candidate],
    check: Callable[[Candidate, float], Result],
    deadline_s: float,
    clock: Callable[[], float] = time.monotonic,
) -> Agreement:
    """Call ``check`` with a time limit for each candidate whose verdict does not follow from those before it.

    A candidate that rejects the operations is not plausible. Raise ``CheckError`` unless the others agree.
    """
    end_s = clock() + deadline_s
    results: dict[int, Result] = {}
    answers: dict[int, Verdict | CheckError] = {}  # also those that follow from another

    @cache
    def own_answer(position: int) -> Verdict | CheckError:
        left_s = max(0.0, end_s - clock())
        is_last = len(answers) == len(candidates) - 1
        try:
            results[position] = check(candidates[position], left_s if is_last else left_s / 2)
        except CheckError as error:
            return error
        return _certain_verdict(results[position])

    for position, candidate in enumerate(candidates):
        if position in answers:
            continue
        verdict = answers[position] = own_answer(position)
        for number, other in enumerate(candidates):
            is_rejected = isinstance(answers.get(number), CheckError)
            if verdict is Verdict.VALID and candidate.implies(other):
                answers.setdefault(number, verdict)
            elif verdict is Verdict.INVALID and other.implies(candidate) and not is_rejected:
                answers[number] = verdict  # even if its own check ran out of time

    verdicts = {answer for answer in answers.values() if isinstance(answer, Verdict)}
    usable = [n for n, result in results.items() if result.verdict in verdicts]
    if len(verdicts) != 1 or not usable:
        # A weaker model that can find no violation may still be unable to decide, so the list infers nothing.
        raise CheckError(_options(candidates, {number: own_answer(number) for number in answers}, results))

    if Verdict.INVALID in verdicts:  # a violation of the weakest model is one whatever the system promised
        usable = [n for n in usable if not any(candidates[n].implies(candidates[other]) for other in usable)]
    chosen = usable[0]
    others = [str(other) for n, other in enumerate(candidates) if n != chosen and answers[n] in verdicts]
    return Agreement(candidates[chosen], results[chosen], _reason(results[chosen].verdict, others))


def _reason(verdict: Verdict, others: Sequence[str]) -> str:
    if not others:
        return "nothing else fits the values"
    claim = "there is also no violation" if verdict is Verdict.VALID else "the verdict is the same"
    return f"{claim} with {', '.join(others)}"


def _certain_verdict(result: Result) -> Verdict:
    """Return the verdict, unless a violation rests on the guess that the system had converged at the last read."""
    is_guess = result.verdict is Verdict.INVALID and ASSUMED_FINAL in result.warnings
    return Verdict.UNKNOWN if is_guess else result.verdict


def _options(
    candidates: Sequence[Candidate], answers: Mapping[int, Verdict | CheckError], results: Mapping[int, Result]
) -> str:
    """List the candidates with their verdicts or, if none has one, with their errors."""
    shown = {number: answer for number, answer in answers.items() if isinstance(answer, Verdict)} or answers
    lines = ["the operations do not show how to check them. Select what the system promises:"]
    for number in sorted(shown):
        candidate = candidates[number]
        meaning = f" ({candidate.meaning})" if candidate.meaning else ""
        is_guess = number in results and results[number].verdict is not shown[number]
        answer = "invalid, if the system had converged by the last read" if is_guess else shown[number]
        lines.append(f"  {candidate}{meaning}: {answer}")
    return "\n".join(lines)
