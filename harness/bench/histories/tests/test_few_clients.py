"""Every generator terminates and yields a correct history with only one or two clients."""

import pytest

from linearizability import Verdict, check
from linearizability.models import find
from telegraft.dev.sizes import sized
from telegraft.harness.bench.histories.concurrent_clients import Shape
from telegraft.harness.bench.histories.violations import LOG_MODELS, MODELS, with_violation


@pytest.mark.parametrize("clients", [1, 2])
@pytest.mark.parametrize("model", [*MODELS, *LOG_MODELS])
def test_the_history_is_valid_until_its_violation(model, clients):
    valid, last = with_violation(model, Shape(sized(60, 150), clients=clients, unknown=0.02))
    assert check(find(model), valid, explain=False).verdict is Verdict.VALID
    assert check(find(model), valid + last, explain=False).verdict is Verdict.INVALID
