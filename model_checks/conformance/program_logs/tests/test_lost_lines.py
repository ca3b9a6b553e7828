"""A kill excuses one missing line, and nothing else."""

import json
import random
from collections import Counter
from types import SimpleNamespace
from typing import NamedTuple

import pytest

from telegraft.model_checks.conformance.program_logs.lost_lines import Kill, Losses, LostLines, TooMuchWork
from telegraft.model_checks.conformance.program_logs.model import LogModel
from telegraft.model_checks.conformance.program_logs.validation import validate
from telegraft.model_checks.counterexamples.spec_introspection import ModelInstance


class Action(NamedTuple):
    name: str
    node: int
    number: int


class Counters:
    """Each of two nodes stores 1, 2, 3 and so on."""

    def initial(self, constants):
        yield (0, 0)

    def actions(self, constants, state):
        return [Action("Store", node, stored + 1) for node, stored in enumerate(state, 1)]

    def step(self, constants, state, action):
        return (action.number, state[1]) if action.node == 1 else (state[0], action.number)

    def properties(self, constants):
        return []

    def within(self, constants, state):
        return "numbers" if max(state) > 2 else None


def store(node, number, **others):
    return {"action": "Store", "node": node, "number": number, **others}


def kill(node, first, last):
    return Kill(f"n{node}", first, last, frozenset({node, f"n{node}"}))


def check(folder, records, kills=(), model=None):
    log = folder / "log.jsonl"
    log.write_text("".join(f"{each if isinstance(each, str) else json.dumps(each)}\n" for each in records))
    return validate(LogModel(ModelInstance("model", model or Counters(), None)), log, lambda text: None, kills)


GAP = [store(1, 1), store(2, 1), store(2, 2), store(2, 3), store(1, 3)]


@pytest.mark.long
@pytest.mark.parametrize(
    ("records", "kills", "verdict", "line"),
    [
        pytest.param(GAP[:4], [kill(1, 0, 4)], "valid", None, id="no excuse needed"),
        pytest.param(GAP, [kill(1, 1, 1)], "unknown", 5, id="matters later"),
        pytest.param(GAP, [kill(1, 0, 0)], "invalid", 5, id="kill too early"),
        pytest.param(GAP, [kill(1, 5, 5)], "invalid", 5, id="kill too late"),
        pytest.param(GAP, [kill(2, 0, 5)], "invalid", 5, id="other node"),
        pytest.param(GAP, [kill(7, 0, 5)], "unknown", 5, id="node that the log does not name"),
        pytest.param([*GAP, store(2, 4, leader=1)], [kill(2, 0, 5)], "invalid", 5, id="key that names another node"),
        pytest.param(
            [*GAP, {"action": "Store(2, 4)", "node": 0}], [kill(2, 0, 5)], "unknown", 5, id="nodes numbered from 0"
        ),
        pytest.param([*GAP, {"action": "Store(2, 4)"}], [kill(2, 0, 5)], "unknown", 5, id="line without a node"),
        pytest.param([*GAP, store(1, 5)], [kill(1, 0, 6)], "invalid", 6, id="two lines"),
        pytest.param([*GAP, store(1, 5)], [kill(1, 0, 6)] * 2, "unknown", 5, id="two kills"),
        pytest.param([*GAP, '{"act'], [kill(2, 0, 6)], "invalid", 5, id="impossible, then torn"),
        pytest.param([*GAP, '{"act'], [kill(1, 0, 6)], "unknown", 6, id="excused, then torn"),
    ],
)
def test_verdict(tmp_path, records, kills, verdict, line):
    result = check(tmp_path, records, kills)
    assert (result.verdict, result.line) == (verdict, line)


def test_excuse_names_the_step_the_kill_and_the_remedy(tmp_path):
    reason = check(tmp_path, GAP, [kill(2, 1, 1), kill(1, 2, 2)]).reason
    assert "n1 may have been killed before it logged Store(1, 2)" in reason
    assert "After a restart, log" in reason


def test_many_kills_neither_blame_a_correct_program_nor_hide_a_later_bug(tmp_path):
    draw = random.Random(1)
    stored = Counter()
    records = []
    kills = []
    for _ in range(400):
        node = draw.choice((1, 2))
        stored[node] += 1
        if draw.random() < 0.1:
            kills.append(Kill("n", max(0, len(records) - 3), len(records) + 3))
        else:
            records.append(store(node, stored[node]))

    assert check(tmp_path, records, kills).verdict == "unknown"
    result = check(tmp_path, [*records, store(1, 1)], kills)
    assert (result.verdict, result.line) == ("invalid", len(records) + 1)


@pytest.mark.parametrize(("line", "spent"), [(5, {0}), (6, set())])
def test_kill_stays_spent_through_the_last_line_of_its_range(line, spent):
    lost = LostLines([Kill("node 1", 2, 5)], SimpleNamespace(known_among=frozenset), ())
    assert lost.beyond(Losses(spent=frozenset({0})), line).spent == spent


def test_search_may_try_200_000_states_and_50_more_for_each_line():
    lost = LostLines([], None, ())
    lost.count_line()
    for _ in range(200_050):
        lost.count_state()
    with pytest.raises(TooMuchWork):
        lost.count_state()
