"""A seed generates the same history in every release, so that benchmark results stay comparable."""

import hashlib

import pytest

from telegraft.harness.bench.histories.concurrent_clients import Shape, history
from telegraft.harness.bench.histories.objects import COLLECTIONS
from telegraft.harness.bench.histories.violations import LOG_MODELS, MODELS, with_violation

SHAPES = (Shape(300, clients=7, unknown=0.2, seed=3), Shape(200, clients=3, unknown=0.0), Shape(400))


def digest(histories):
    return hashlib.sha256(repr(histories).encode()).hexdigest()[:16]


@pytest.mark.long
@pytest.mark.parametrize(("models", "expected"), [(MODELS, "50061d86a0cdce5f"), (LOG_MODELS, "ce9e784586babfb0")])
def test_seeded_histories_with_a_violation_are_stable(models, expected):
    assert digest([with_violation(model, shape) for model in models for shape in SHAPES]) == expected


def test_seeded_collection_histories_are_stable():
    assert digest([history(make(), shape) for make in COLLECTIONS.values() for shape in SHAPES]) == "456a9b326af806b9"
