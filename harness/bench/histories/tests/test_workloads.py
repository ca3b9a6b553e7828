"""Every built-in model has a workload, whose histories are valid unless a reply is made wrong."""

import os
import subprocess
from dataclasses import replace

import pytest

from linearizability import Verdict, check
from linearizability.models import BUILT_IN, OTHER_GUARANTEES, find
from telegraft.dev.sizes import sampled, sized
from telegraft.harness.bench.framework import python
from telegraft.harness.bench.histories.concurrent_clients import Shape, Subject, history
from telegraft.harness.bench.histories.workloads import WORKLOADS, workload_history

SHAPE = Shape(200, clients=3, unknown=0.03, late=0.5)


def verdict(model, operations):
    return check(find(model), operations, initial=WORKLOADS[model].initial, explain=False).verdict


def test_every_built_in_model_and_the_chat_has_a_workload():
    assert set(WORKLOADS) == {*BUILT_IN, *OTHER_GUARANTEES, "chat"}


@pytest.mark.long
@pytest.mark.parametrize("model", WORKLOADS)
def test_one_wrong_reply_near_its_place_makes_a_valid_history_invalid(model):
    valid = workload_history(model, SHAPE)
    invalid = workload_history(model, SHAPE, wrong_at=0.7)

    (place,) = [place for place, (one, other) in enumerate(zip(valid, invalid, strict=True)) if one != other]
    assert 0.55 < place / len(valid) < 0.85
    assert any(op.ret is None for op in valid)
    assert verdict(model, valid) is Verdict.VALID
    assert verdict(model, invalid) is Verdict.INVALID


@pytest.mark.long
@sampled("queue")
@pytest.mark.parametrize("model", WORKLOADS)
def test_the_verdicts_hold_for_other_seeds_clients_and_loss_rates(model):
    for seed, (clients, unknown) in enumerate([(2, 0.0), (2, 0.1), (4, 0.05), (5, 0.0)] * sized(1, 2)):
        shape = Shape(250, clients, unknown, seed, late=1.0)
        assert verdict(model, workload_history(model, shape)) is Verdict.VALID, shape
        assert verdict(model, workload_history(model, shape, wrong_at=0.7)) is Verdict.INVALID, shape


def test_a_history_without_a_reply_to_make_wrong_is_an_error():
    with pytest.raises(ValueError, match="no reply can be made wrong"):
        workload_history("mutex", replace(SHAPE, clients=1), wrong_at=0.7)


class NumberedCalls(Subject):
    def __init__(self):
        self.requested = 0
        self.applied = []

    def next_request(self, client, rng):
        self.requested += 1
        return "call", self.requested

    def apply(self, client, request):
        self.applied.append(request[1])


@pytest.mark.parametrize("late", [0.0, 1.0])
def test_only_late_calls_take_effect_after_their_clients_next_call(late):
    subject = NumberedCalls()
    operations = history(subject, Shape(600, clients=1, unknown=0.2, late=late))

    lost = {op.input[1] for op in operations if op.ret is None}
    overtaken = {number for place, number in enumerate(subject.applied) if number < max(subject.applied[: place + 1])}
    assert overtaken <= lost
    assert bool(overtaken) == bool(late)
    assert 0.35 < len(lost.intersection(subject.applied)) / len(lost) < 0.65


@pytest.mark.long
def test_a_seed_gives_the_same_bytes_under_any_hash_seed():
    program = """
from telegraft.harness.bench.histories.concurrent_clients import Shape, json_lines
from telegraft.harness.bench.histories.workloads import WORKLOADS, workload_history
for model in WORKLOADS:
    print(*json_lines(workload_history(model, Shape(200, 3, 0.03, late=0.5), 0.7)))
"""
    one, other = (
        subprocess.check_output(python("-c", program), env=os.environ | {"PYTHONHASHSEED": seed}) for seed in "12"
    )
    assert hash(one) == hash(other)  # a diff of the megabytes would take minutes
