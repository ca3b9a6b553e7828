"""``telegraft.spec.raft.interactive``, and the examples in the Raft tutorial that use it."""

import doctest
from collections.abc import Callable
from pathlib import Path

import pytest

from telegraft.spec.language import Disabled
from telegraft.spec.raft import interactive
from telegraft.spec.raft.constants import Constants, Features
from telegraft.spec.raft.interactive import Cluster, new_cluster

PAGE = Path(__file__).resolve().parents[3] / "docs/conformance/specification.md"


def test_the_examples_of_the_raft_guide_run() -> None:
    text = "\n".join("" if line.startswith("```") else line for line in PAGE.read_text("utf-8").splitlines())
    examples = doctest.DocTestParser().get_doctest(text, {}, PAGE.name, str(PAGE), 0)
    assert len(examples.examples) > 30
    output: list[str] = []
    result = doctest.DocTestRunner().run(examples, out=output.append)
    assert result.failed == 0, "".join(output)


def test_the_example_in_the_module_docstring_runs() -> None:
    assert doctest.testmod(interactive) == (0, 2)


def test_every_method_takes_an_action_or_explains_its_refusal() -> None:
    cluster = Cluster()
    impossible: tuple[tuple[Callable[[], Cluster], str], ...] = (
        (lambda: cluster.receive(2, 1), "no message is in flight from 1 to 2"),
        (lambda: cluster.append_entries(1, 2), "only a leader sends entries"),
        (lambda: cluster.client_request(3, "tea"), "only a leader takes requests"),
        (lambda: cluster.timeout(1).exchange(1, 2).timeout(1), "a leader does not wait for another one"),
        (lambda: cluster.timeout(4), "there is no server 4"),
        (lambda: cluster.take("Restart", 1, 0, 0), "no server crashes in this model"),
    )
    for action, guard in impossible:
        with pytest.raises(Disabled, match=guard):
            action()


def test_the_state_of_optional_features_is_shown() -> None:
    cluster = new_cluster(Constants(servers=2, features=Features(pre_vote=True)))
    assert repr(cluster.timeout(2)).splitlines() == [
        "1  Follower   term 1  log -",
        "2  PreCandidate  term 1  log -",
        "2 -> 1  RequestVoteRequest(term=2, last_log_term=0, last_log_index=0, pre_vote=True)",
    ]
