"""Regression test: the oracle's results on 2,000 generated histories equal those in ``recorded_verdicts.txt``.

Line n of the file is the result for ``history(n)``: ``valid``, or the anomaly class and the operations of the core.
After an intended change to the generators or the oracle, run this module to rewrite the file, and review the diff.
"""

import random
from dataclasses import replace
from pathlib import Path

import pytest

from linearizability import UNKNOWN, Operation, Outcome, Verdict
from telegraft.dev.sizes import sized
from telegraft.harness.chat.oracle.tests.chat_histories import MURKY, PRIVATE, TINY, WIDE, changed, perturbed, simulate
from telegraft.harness.chat.oracle.tests.chat_script import judged

pytestmark = pytest.mark.long

RECORDED = Path(__file__).with_name("recorded_verdicts.txt")
HISTORIES = 2_000

ALL_COMMANDS = (*WIDE.weights, *((name, weight / 2) for name, weight in PRIVATE.weights))
MIXES = (
    TINY,
    replace(TINY, operations=8, chats=2),
    MURKY,
    replace(MURKY, operations=10, chats=2),
    replace(PRIVATE, operations=10),
    replace(PRIVATE, operations=14, users=3, last_reads=True, hides_lengths=True),
    replace(WIDE, operations=24),
    replace(WIDE, operations=20, unknown=0.25, repeat=0.3, last_reads=False),
    replace(WIDE, operations=24, weights=ALL_COMMANDS, hides_lengths=True),
)


def history(seed: int) -> list[Operation]:
    """Return a generated history: unchanged, with lost replies, or with wrong replies, times or transaction ids."""
    draw = random.Random(seed)
    operations = simulate(seed, MIXES[seed % len(MIXES)])
    if draw.random() < 0.3:  # also loses replies to the creation of users and chats
        lost = {"ret": None, "output": UNKNOWN, "outcome": Outcome.UNKNOWN}
        operations = [replace(op, **lost) if draw.random() < 0.15 else op for op in operations]
    posts = [n for n, op in enumerate(operations) if op.ret is not None and op.output["type"] == "posted"]
    if len(posts) > 1 and draw.random() < 0.2:
        source, target = draw.sample(posts, 2)
        op = operations[target]
        operations[target] = draw.choice(
            (
                replace(op, input=operations[source].input),
                changed(op, message_id=operations[source].output["message_id"]),
            )
        )
    return perturbed(operations, draw, replies=draw.choice((0, 0, 0, 1, 1, 2)), times=draw.choice((0, 0, 0, 1, 2)))


def result_line(seed: int, *, fast: bool = True) -> str:
    result = judged(history(seed), fast=fast)
    if result.verdict is not Verdict.INVALID:
        return result.verdict.value
    return " ".join([str(result.anomaly), *(str(op.index) for op in result.core)])


def test_histories_have_the_recorded_results() -> None:
    recorded = RECORDED.read_text().splitlines()
    assert len(recorded) == HISTORIES
    seeds = range(0, HISTORIES, sized(20, 1))
    assert {seed: result_line(seed) for seed in seeds} == {seed: recorded[seed] for seed in seeds}


def test_search_alone_gives_the_recorded_classes_for_a_sample() -> None:
    recorded = RECORDED.read_text().splitlines()
    for seed in range(0, HISTORIES, sized(40, 20)):
        assert result_line(seed, fast=False).split()[0] == recorded[seed].split()[0], seed


if __name__ == "__main__":
    RECORDED.write_text("".join(f"{result_line(seed)}\n" for seed in range(HISTORIES)))
