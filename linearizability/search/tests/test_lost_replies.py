"""Calls without a reply do not end the search on a model of one's own."""

from dataclasses import replace

import pytest

from linearizability import UNKNOWN, Operation, Outcome, check
from linearizability.models import find
from linearizability.tests.brute_force import explainable
from telegraft.harness.bench.histories.concurrent_clients import Shape, history
from telegraft.harness.bench.histories.own_models import MODELS, Server, with_stale_read

each_model = pytest.mark.parametrize("models", MODELS.values(), ids=MODELS)


@each_model
@pytest.mark.parametrize("seed", range(2))
def test_a_correct_history_takes_a_few_configurations_per_call(models, seed):
    operations = history(Server(models.plain()), Shape(1000, 8, 0.1, seed))
    assert check(models.plain(), operations, max_configurations=6000).verdict == "valid"


@pytest.mark.long
@each_model
def test_the_recommended_hooks_decide_a_stale_read(models):
    operations, stale = with_stale_read(history(Server(models.plain()), Shape(400, 8, 0.08)))
    assert check(models.plain(), operations, max_configurations=3000).suspect is stale
    result = check(models.with_hooks(), operations, max_configurations=10_000)
    assert result.verdict == "invalid"
    assert stale in result.core


def test_the_least_likely_chain_of_guesses_is_still_tried():
    model = MODELS["stream"].plain()
    lost = [Operation(n, n, n, None, ("append", n), UNKNOWN, outcome=Outcome.UNKNOWN) for n in range(5)]
    state = model.init()
    for op in lost:
        state, _ = model.execute(state, *op.input)
    assert check(model, [*lost, Operation(9, 9, 10, 11, ("read", None), state)]).verdict == "valid"


@each_model
def test_verdicts_agree_with_the_brute_force(models):
    verdicts = set()
    for seed in range(60):
        operations = history(Server(models.plain()), Shape(7, 3, 0.4, seed))
        last = operations[-1]
        if last.output is UNKNOWN:
            continue
        operations[-1] = replace(last, output=(last.output[0] + seed % 3, *last.output[1:]))
        expected = "valid" if explainable(models.plain(), operations) else "invalid"
        for model in models:
            assert check(model(), operations, allow_vacuous=True, explain=False).verdict == expected, seed
        verdicts.add(expected)
    assert verdicts == {"valid", "invalid"}


def test_one_reply_may_need_all_the_lost_calls_of_an_outage():
    lost = [Operation(n, n, n, None, ("add", n), UNKNOWN, outcome=Outcome.UNKNOWN) for n in range(1, 21)]
    read = Operation(30, 30, 30, 31, ("read", None), 210)
    assert check(find("counter"), [*lost, read], max_configurations=3000).verdict == "valid"
