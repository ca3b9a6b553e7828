"""The sizes and the data of ``telegraft bench growth``."""

import math
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest

from telegraft.harness.bench import growth
from telegraft.harness.bench.framework import BenchmarkError


@pytest.mark.parametrize(
    ("messages", "sizes"),
    [(5, [5]), (100_000, [100_000]), (1_000_000, [100_000, 1_000_000]), (3_000_000, [100_000, 1_000_000, 3_000_000])],
)
def test_the_sizes_are_powers_of_ten_and_the_last(messages, sizes):
    assert growth.Plan(messages, 1, 1, 0, None, 1, quick=False).sizes == sizes


def test_a_fill_sends_distinct_messages_up_to_the_size_or_the_deadline(monkeypatch):
    sent = []

    def call(address, method, path, user="", body=None):
        sent.extend(body["messages"] if path == "/v1/messages" else ())
        return {"user_id": str(body), "chat_id": str(body)}, 0

    monkeypatch.setattr(growth, "call", call)
    population = growth.Population(("127.0.0.1", 1), 0.02)
    for size in (450, 1001):
        population.fill(size, math.inf)
        assert population.sent == len(sent) == len({message["txn_id"] for message in sent}) == size
    assert all(20 <= len(message["text"]) <= 200 for message in sent)
    assert any(message["text"].startswith("@user") for message in sent)
    population.fill(100_000, 0)
    assert 1001 < population.sent == len(sent) <= 1001 + growth.CONNECTIONS * growth.BATCH


def test_unavailable_measurement_is_not_reported_as_zero():
    node = SimpleNamespace(pids=[1 << 23])  # above any process id
    assert math.isnan(growth._cpu_s_once_idle([node]))
    assert math.isnan(growth._peak_rss_mb(node))


@pytest.mark.long
def test_a_baseline_that_is_another_program_is_refused_first(tmp_path):
    with pytest.raises(BenchmarkError, match="is not a `telegraft` command"):
        growth.measure(growth.Plan(1, 1, 1, 0, Path(sys.executable), 1, quick=True), tmp_path, print)
    assert not any(tmp_path.iterdir())
