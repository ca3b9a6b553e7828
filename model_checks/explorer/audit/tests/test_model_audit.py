"""Models with the slips that Python invites, each beside a similar model that is correct."""

import json
import os
import subprocess
import sys
import tempfile
from collections import namedtuple
from pathlib import Path
from types import SimpleNamespace

import pytest
from typer.testing import CliRunner

from linearizability.values.named_tuples import exact
from telegraft.dev.sizes import sampled
from telegraft.model_checks.cli import model_app
from telegraft.model_checks.explorer import explore as explore_module
from telegraft.model_checks.explorer.audit import audited_search, model_audit
from telegraft.model_checks.explorer.explore import explore
from telegraft.model_checks.explorer.limits import Limits
from telegraft.model_checks.explorer.tests.single_threaded import single_threaded
from telegraft.model_checks.explorer.tests.toys import Counting
from telegraft.model_checks.explorer.transitions import state_orbits
from telegraft.model_checks.profiles import PROFILES, two_phase
from telegraft.model_checks.profiles.model_file import load
from telegraft.spec.language import Always

BASE = """
import functools, itertools, random, time
from dataclasses import dataclass, field
from typing import NamedTuple
from telegraft.spec.language import *

class Yes(NamedTuple): voter: int
class No(NamedTuple): voter: int
class Box:
    def __init__(self): self.items = []; self._hidden = []
@dataclass(frozen=True)
class Tally:
    phase: int = 0
    count: int = field(default=0, compare=False)
    @functools.cached_property
    def next(self): return 1 - self.phase

FAR = 60  # beyond the states that the audit surveys by itself
def initial(c): yield 0, 0
def actions(c, s): return ["Tick"] if s[0] < 3 else []
def step(c, s, a): return s[0] + 1, s[1]
def within(c, s): return None
def good(s): return True
def properties(c): yield Always("good", "", lambda c, s: good(s))
"""
LONG = "def actions(c, s): return ['Tick'] if s[0] < FAR else []\n"
BOXED = "def initial(c): yield 0, Box()\n"
LOOP = "def properties(c):\n for i, most in enumerate((1, 9)):\n  "
TALLY = """
def initial(c): yield Tally()
def actions(c, s): return ["Flip"]
def step(c, s, a): return Tally(s.next, s.count + 1)
"""
READS_IDS = "def good(s): return all(s[i] < 2 for i in Cfg.ids)\n"
SEARCHES = [{}, {"search": "depth-first"}, {"limits": Limits(memory_bytes=1 << 20)}]


def check(text, **options):
    with tempfile.TemporaryDirectory() as folder, pytest.MonkeyPatch.context() as patch:
        patch.setattr(model_audit, "SURVEYED_STEPS", 20)
        patch.setattr(audited_search, "MAX_ERRATIC_STATES", 200)
        file = Path(folder, "model.py")
        file.write_text(BASE + text, "utf-8")
        return explore(load(file).specification, None, **options)


MISTAKES = [
    ("in place", BOXED + "def step(c, s, a): s[1].items.append(1); return s[0] + 1, s[1]"),
    ("in place", BOXED + LONG + "def step(c, s, a): s[1].items += [1] * (s[0] == FAR - 1); return s[0] + 1, s[1]"),
    ("in place", TALLY + "def step(c, s, a): object.__setattr__(s, 'phase', 1); return s"),
    ("in place", BOXED + "def step(c, s, a): s[1]._hidden.append(1); return len(s[1]._hidden), s[1]"),
    ("different", "random.seed(1)\ndef step(c, s, a): return s[0] + 1, random.random() < 0.002"),
    ("different", LONG + "def step(c, s, a): return s[0] + 1, s[0] == FAR - 1 and random.random() < 0.5"),
    ("different", "ids = itertools.count()\ndef step(c, s, a): return 0, next(ids)"),
    ("different", "seen = set()\ndef step(c, s, a): seen.add(s[0]); return s[0] + 1, len(seen)"),
    (
        "step Stamp has different",
        "def actions(c, s): return ['Tick' if s[0] < FAR else 'Stamp'] * (s[0] <= FAR)\n"
        "def step(c, s, a): return s[0] + 1, a == 'Stamp' and time.perf_counter_ns()",
    ),
    ("different", "used = set()\nactions = lambda c, s: {1, 2} - used\nstep = lambda c, s, a: used.add(1) or (a, 0)"),
    ("different", "high = [0]\ndef good(s): high[0] = max(high[0], s[0]); return high[0] == s[0]"),
    ("different", "own = random.Random(1)\ndef step(c, s, a): return s[0] + 1, own.random() < 0.002"),
    ("different", "random.seed(1)\nactions = lambda c, s: ['Tick'] * (s[0] < 3 and random.random() > 0.005)"),
    ("no step changes", "def step(c, s, a): return s"),
    ("value of `i`", LOOP + "yield Always(f'p{i}', '', lambda c, s: s[i] < 2)"),
    ("value of `most`", LOOP + "yield Always(f'p{i}', '', lambda c, s, i=i: s[i] <= most)"),
    ("value of `i`", LOOP + "yield Always(f'p{i}', '', no_violations(lambda c, s: ['big'] * (s[i] > 1)))"),
    ("value of `i`", "def properties(c): return [EachStep(f'p{i}', '', lambda c, s, a, t: t[i] < 2) for i in (0, 1)]"),
    ("value of `i`", "def properties(c): return [Always('small', '', lambda c, s: s[i] < 2) for i in (0, 1)]"),
    (
        "value of `k`",
        "P = []\nfor k in 0, 1: P += [Always(f'{k}', '', lambda c, s: s[k] < 2)]\nproperties = lambda c: P",
    ),
    ("No(voter=1) and Yes(voter=1)", "def step(c, s, a): return s[0] + 1, frozenset({Yes(1), No(1)})"),
    ("as equal", LONG + "def step(c, s, a): return s[0] + 1, Yes(s[0]) != No(FAR - 1)"),
    ("as equal", "def initial(c): yield 0, No(1)\ndef good(s): return s[1] == Yes(1)"),
    ("`initial` treats", "def initial(c): return {(0, Yes(1)), (0, No(1))}"),
    ("tells them apart", "class Won(tuple): ...\nstep = lambda c, s, a: Won(s)\ngood = lambda s: type(s) is tuple"),
    ("tells them apart", "def initial(c): return [(0, 1), (0, True)]\ndef good(s): return s[1] is not True"),
    ("different data", TALLY),
    ("different data", "def initial(c): return [(0, frozenset({(Tally(0, n),)})) for n in (1, 2)]"),
    (
        "same value of `i`",
        "def properties(c):\n f = lambda c, s: s[i]<2\n for i in 0,1: yield Always(f'{i}', '', f)",
    ),
    ("value of `box`", LOOP + "box = Box(); yield Always(f'p{i}', '', lambda c, s, i=i: s[i] not in box.items)"),
    (
        "after its loop",
        "properties = lambda c: [Always(f'{i}', '', lambda c, s, i=i: s[i] < top) for i, top in enumerate((1, 9))]",
    ),
    ("keep a cache", BOXED + "def step(c, s, a): s[1]._hidden.append('a cache'); return s[0] + 1, s[1]"),
    ("result of `_replace`", "def step(c, s, a): Yes(1)._replace(voter=2); return s[0] + 1, 0"),
    ("result of `replace`", "from dataclasses import replace\ndef flip(s): replace(s, phase=1)"),
    ("result of `dc.replace`", "import dataclasses as dc\ndef flip(s): dc.replace(s, phase=1)"),
    ("iterator `ids`", "ids = iter([0])\ndef good(s): return all(s[i] < 2 for i in ids)"),
    ("iterator `ids`", "ids = iter([0])\ndef good(s): return any(s[i] < 9 for i in ids)"),
    ("iterator `ids`", "def good(s, ids=map(int, '01')): return all(s[i] < 2 for i in ids)"),
    ("iterator `ids`", "good = functools.partial(lambda s, ids: all(s[i] < 2 for i in ids), ids=iter([0]))"),
    (
        "iterator `voter`",
        "ALL = {'ids': [Yes(iter([0]))]}\ndef good(s): return all(ALL['ids'][0][0])",
    ),
    ("iterator `ids`", READS_IDS + "class Base: ids = iter([0])\nclass Cfg(Base): ..."),
    ("iterator `ids`", READS_IDS + "import types\nCfg = types.SimpleNamespace(ids=iter([0]))"),
    ("iterator `ids`", READS_IDS + "class Slots: __slots__ = 'ids', 'empty'\nCfg = Slots()\nCfg.ids = iter([0])"),
    (
        "iterator `ids`",
        "box = Box()\nbox.ids = iter([0])\nBox.fits = lambda b: all(b.ids)\ngood = lambda s: box.fits()",
    ),
    ("result of `_replace`", "def step(c, s, a): vote = Yes(1)._replace(voter=2); return s[0] + 1, 0"),
    ("`initial` gives other", "calls = itertools.count()\ndef initial(c): yield 0, next(calls) == 20"),
    ("`initial` reads the iterator", "ids = iter([0])\ndef initial(c): yield 0, len(list(ids))"),
    ("`initial` draws", "def initial(c): yield 0, random.random() < 1e-9"),
    ("`initial` gives other", "def initial(c): yield 0, time.perf_counter_ns()"),
    ("too large", "def initial(c): yield 0, (Box(), *((),) * 10_001)"),
]


@pytest.mark.long
@pytest.mark.parametrize(("words", "text"), MISTAKES, ids=range(len(MISTAKES)))
def test_mistake_gives_unknown(words, text):
    result = check(text)
    assert (result.verdict, result.exhaustive) == ("unknown", words == "no step changes")
    assert words in result.reason


@pytest.mark.long
@pytest.mark.parametrize(
    "text",
    [
        BOXED,
        "def step(c, s, a): return s[0] + 1, Box()",
        "def actions(c, s): return random.sample(['A', 'B'], 2) if s[0] < 3 else []",
        "def actions(c, s): return [Yes(1), No(1)] if s[0] < 3 else []",
        "def step(c, s, a): return s[0] + 1, (Yes(1), 1) == (No(1), 2)",
        "def step(c, s, a): return s[0] + 1, Yes(1) == (1,)",
        "step = functools.cache(step)",
        "def initial(c): return [(0, 1), (0, True), (0, 1.0)]",
        "def initial(c): return [(0, frozenset({Tally(one)})) for one in (1, True)]",
        "def initial(c): yield 0, Box()\nproperties = lambda c: [Always(name, '', f) for name in 'ab']\n"
        "f = lambda c, s: good(s)",
        "top = 9\nf = lambda c, s: s[0] < top\nproperties = lambda c: [Always(name, '', f) for name in 'ab']\n"
        "def show(tops):\n for top in tops: print(top)",
        "class Pen:\n def _replace(self): ...\nPen()._replace()",
        "def replace(s): ...\nreplace(0)\n'text'.replace('t', '')",
        READS_IDS + "class Cfg: ids = (1,); unread = iter([0])",
        "def step(c, s, a): vote = Yes(1)._replace(voter=2); return s[0] + 1, vote",
        "def vote():\n global last\n last = Yes(1)._replace(voter=2)",
        "calls = itertools.count()\ndef good(s): return next(calls) >= 0",
        "def good(s): ids = iter([0]); return all(s[i] < 9 for i in ids)",
        "def step(c, s, a): return s[0] + 1, NamedTuple('Made', [('anew', int)])(0)",
        LOOP + "top = 9; yield Always(f'p{i}', '', lambda c, s, i=i: s[i] < top)",
        LOOP + "def holds(c, s, i=i): assert s, most; return True\n  yield Always(f'p{i}', '', holds)",
        LOOP + "yield Always(f'p{i}', '', lambda c, s, i=i: s[i] < 9)",
        LOOP + "yield Always(f'p{i}', '', functools.partial(lambda i, c, s: s[i] < 9, i))",
        LOOP + "yield Always(f'p{i}', '', (lambda i: lambda c, s: s[i] < 9)(i))",
        LOOP + "yield Always(f'p{i}', '', lambda c, s: all(s[i] < 9 for i in (0, 1)))",
    ],
)
def test_oddity_stays_valid_without_a_warning(text):
    result = check(text)
    assert (result.verdict, result.distinct, result.warnings) == ("valid", 4, ())


@pytest.mark.parametrize(("second", "verdict"), [("0", "valid"), ("time.perf_counter_ns()", "unknown")])
def test_large_state_is_examined(second, verdict, monkeypatch):
    monkeypatch.setattr("telegraft.model_checks.explorer.snapshot.MAX_SNAPSHOT_PARTS", 5)
    result = check(f"def initial(c): yield 0, 0, ((),) * 9\ndef step(c, s, a): return s[0] + 1, {second}, s[2]")
    assert (result.verdict, result.warnings) == (verdict, ())


def test_mistake_in_a_module_beside_the_model_is_found(tmp_path, monkeypatch):
    monkeypatch.setattr(sys, "path", [*sys.path, str(tmp_path)])
    (tmp_path / "audited_helper.py").write_text("def pay(s):\n    s._replace(paid=1)", "utf-8")
    assert check("from audited_helper import pay").reason.startswith("audited_helper.py, line 2, discards")


HELPER = """
ids = iter([0])
def limit(): return 9
def pay(s): s._replace(paid=1)
def settle(s): return pay(s)
"""


@pytest.mark.parametrize(
    ("use", "words"),
    [
        ("s[0] < helper.limit()", None),
        ("s or helper.settle(s)", "line 4, discards"),
        ("s or getattr(helper, 'p' + 'ay')(s)", "line 4, discards"),
        ("all(s[i] < 2 for i in helper.ids)", "iterator `ids`"),
    ],
)
def test_only_the_used_part_of_an_imported_module_counts(use, words, tmp_path, monkeypatch):
    monkeypatch.setattr(sys, "path", [*sys.path, str(tmp_path)])
    (tmp_path / f"{tmp_path.name}.py").write_text(HELPER, "utf-8")
    result = check(f"import {tmp_path.name} as helper\ndef good(s): return {use}")
    assert result.verdict == ("unknown" if words else "valid")
    assert words is None or words in result.reason


@pytest.mark.parametrize(("work", "options", "calls"), [(2000, {}, 6), (0, {"limits": Limits(deadline_s=0)}, 3)])
def test_initial_is_repeated_only_within_a_budget_and_the_deadline(work, options, calls, monkeypatch, capsys):
    monkeypatch.setattr(model_audit, "REPEATED_INITIAL_LINES", 1000)
    check(f"def initial(c): print('called'); yield 0, len([i for i in range({work})])", **options)
    assert capsys.readouterr().out.count("called") == calls


def test_violation_from_a_random_initial_state_stays_invalid():
    result = check("def initial(c): yield 0, random.random()\ndef good(s): return s[0] < 2")
    assert result.verdict == "invalid"
    assert "`initial` draws" in result.warnings[0]


def test_iterator_in_an_attribute_of_the_constants_gives_unknown():
    low = Always("low", "", lambda c, state: all(state.servers[i].number < 2 for i in c.ids))
    assert "reads the iterator `ids`" in explore(Counting(judged=(low,)), SimpleNamespace(ids=iter([0]))).reason


def test_iterator_in_the_constants_gives_unknown():
    low = Always("low", "", lambda c, state: all(state.servers[i].number < 2 for i in c["ids"]))
    assert "reads the iterator `constants`" in explore(Counting(judged=(low,)), {"ids": iter([0])}).reason


def test_iterator_excuses_only_the_property_that_reads_it():
    text = """
def properties(c):
    ids = iter([0])
    yield Always("some", "", lambda c, s: all(s[i] < 9 for i in ids))
    yield Always("low", "", lambda c, s: s[0] < 2)
"""
    result = check(text)
    assert (result.verdict, result.violated, len(result.warnings)) == ("invalid", "low", 1)


@pytest.mark.parametrize("wrapped", ["({},)", "Holder(({},))", "frozendict({{0: {}}})"])
def test_change_in_place_shows_inside_a_tuple_that_keeps_its_hash(wrapped):
    text = f"""
import dataclasses
class Items(list):
    def __hash__(self): return hash(tuple(self))
@dataclasses.dataclass(frozen=True)
class Holder:
    inner: tuple
def items(s): return getattr(s[1], "inner", s[1])[0]
def initial(c): yield 0, {wrapped.format("Items()")}
def step(c, s, a): items(s).extend([1] * (s[0] == FAR - 1)); return s[0] + 1, {wrapped.format("Items(items(s))")}
"""
    assert check(LONG + text).verdict == "unknown"


def test_change_in_place_shows_in_any_stored_state():
    text = """
class Items(list):
    def __hash__(self): return hash(tuple(self))
def initial(c): yield 0, Items()
def step(c, s, a): s[1].extend([1] * (s[0] == FAR - 1)); return s[0] + 1, Items(s[1])
"""
    result = check(LONG + text)
    # The search for the path to the deadlock takes that step twice more.
    assert (result.verdict, result.evidence) == ("unknown", ("after: (59, [1, 1, 1])",))
    assert "in place" in result.reason


def test_violation_that_replays_stays_invalid():
    result = check(LOOP + "yield Always(f'p{i}', '', lambda c, s: s[1 - i] < 2)")
    assert result.verdict == "invalid"
    assert "last value" in result.warnings[0]


def test_violation_that_does_not_replay_is_unknown():
    result = check("ids = itertools.count(1)\nstep = lambda c, s, a: (1, next(ids))\ngood = lambda s: not s[1]")
    assert (result.verdict, result.path) == ("unknown", None)


FAR_PAIR = """
def actions(c, s): return ["Tick"] if s[0] < FAR else ["Agree", "Refuse"] if s[0] == FAR else []
def step(c, s, a): return s[0] + 1, frozenset({(Tally({"Agree": Yes, "Refuse": No}.get(a, int)(1)),)})
"""
RAISES = "def step(c, s, a): return s[0] + 1, 1 // (2 - s[0])"


@pytest.mark.parametrize("options", SEARCHES)
def test_classes_stay_apart_however_deep_they_meet(options):
    result = check(FAR_PAIR, **options)
    assert (result.verdict, result.distinct, result.warnings) == ("valid", 63, ())
    assert "__eq__" not in vars(type(next(iter(result.deadlock.states[-1][1]))[0].phase))


def test_state_that_differs_from_itself_is_explained():
    with pytest.raises(AssertionError, match="without a NaN"):
        check("def step(c, s, a): return s[0] + 1, float('nan')")


@pytest.mark.parametrize("wrapper", ["Frozen({0: vote})", "Holder(vote)"])
def test_classes_stay_apart_in_other_containers(wrapper):
    text = """
class Frozen(dict):
    def __hash__(self): return hash(frozenset(self.items()))
class Holder:
    def __init__(self, held): self.held = held
    def __eq__(self, other): return self.held == other.held
    def __hash__(self): return hash(self.held)
"""
    assert check(f"{text}def initial(c): return [(0, {wrapper}) for vote in (Yes(1), No(1))]").distinct == 8


@pytest.mark.parametrize("stored", [1, 2])
def test_action_that_enters_a_state_late_stays_apart(stored):
    size = 10 + stored  # which no class of an earlier test has
    text = f"""
from collections import namedtuple
Move, Mark = (namedtuple(name, "abcdefghijkl"[:{size}].replace("", " "), defaults=[0] * {size}) for name in "XY")
def actions(c, s): return [Move(1), Move(2)] if s[0] <= FAR else []
def step(c, s, a): return s[0] + 1, Move() if (s[0], a[0]) == (FAR, {stored}) else Mark()
"""
    assert check(text).distinct == 63


def test_initial_states_stay_apart():
    assert check("def initial(c): return [(0, Yes(1)), (0, No(1))]").distinct == 8


def test_fairness_classes_stay_apart():
    text = """
def actions(c, s): return [] if s[0] else [Yes(1), No(1)]
def step(c, s, a): return (1, 0) if isinstance(a, Yes) else (0, 1 - s[1])
def properties(c): yield Eventually("ends", "", lambda c, s: True, lambda c, s: s[0] == 1, fair=lambda c, a: a)
"""
    assert check(text).verdict == "valid"


def test_exact_keys_follow_the_members_of_a_set():
    one = namedtuple("one", "number")
    other = namedtuple("other", "number")
    assert exact(frozenset({one(1), other(2)})) != exact(frozenset({other(1), one(2)}))
    assert exact(frozenset({one(1), other(2)})) == exact(frozenset({other(2), one(True)}))


@pytest.mark.parametrize("options", SEARCHES)
def test_none_is_a_state(options):
    text = "actions = lambda c, s: ['Forget']\nstep = lambda c, s, a: None\ngood = lambda s: s is not None"
    assert check(text, **options).verdict == "invalid"


@pytest.mark.long
@pytest.mark.parametrize("options", [*SEARCHES, {"search": "simulation"}])
@pytest.mark.parametrize(
    "text",
    [
        RAISES,
        "def good(s): return 1 / (3 - s[0]) > 0",
        "def actions(c, s): return ['Tick'] * (1 / (3 - s[0]) > 0)",
        "def within(c, s): 1 / (3 - s[0])",
    ],
)
def test_exception_has_its_path(text, options):
    with pytest.raises(ZeroDivisionError) as raised:
        check(text, **options)
    assert raised.value.__notes__[0].count("Tick") == 3


@pytest.mark.long
@single_threaded
def test_workers_notice_the_same():
    options = {"workers": 2, "fork_threshold": 1}
    for far in range(60, 68):  # so that each worker owns the decisive state at some time
        assert check(f"FAR = {far}\n{FAR_PAIR}", **options).distinct == far + 3
    with pytest.raises(ZeroDivisionError) as raised:
        check(RAISES, **options)
    assert raised.value.__notes__[0].count("Tick") == 3
    with pytest.raises(Exception, match="use --jobs 1"):
        check(BOXED + LONG, **options)


COUNTERS = """
def initial(c): yield 0, 0, 0
def actions(c, s): return [i for i in range(3) if s[i] < 5]
def step(c, s, i): return (*s[:i], s[i] + 1, *s[i + 1:])
def permutations(c): return itertools.permutations(range(3))
def permute(c, order, s): return tuple(s[i] for i in order)
"""


@pytest.mark.long
@pytest.mark.parametrize("options", SEARCHES)
@pytest.mark.parametrize(
    ("words", "text"),
    [
        ("steps or bounds", "def actions(c, s): return [i for i in range(3) if s[i] < 5 or s == (5, 4, 3)]"),
        ("steps or bounds", "def within(c, s): return 'last' if s[2] > 3 else None"),
        ("'good' is not", "def good(s): return s != (4, 5, 3)"),
        ("'rule' is not", "def properties(c): yield EachStep('rule', '', lambda c, s, a, t: s != (4, 5, 3))"),
        ("loses a part", "def permute(c, order, s): return tuple(min(s[i], 2) for i in order)"),
    ],
)
def test_false_symmetry_gives_unknown(words, text, options):
    result = check(COUNTERS + text, symmetry=True, **options)
    assert result.verdict == "unknown"
    assert "permuted: " in result.evidence[1]
    assert words in result.reason or options


def test_grouped_model_with_a_false_symmetry_gives_unknown():
    rare = Always("rare", "", lambda c, state: [each.number for each in state.servers] != [3, 1, 2])
    result = explore(Counting(servers=3, judged=(rare,)), None, symmetry=True)
    assert (result.verdict, result.compilation) == ("unknown", "grouped")


@pytest.mark.parametrize(("start", "verdict"), [(0, "valid"), (5, "unknown")])
def test_goal_that_only_a_permutation_may_meet_gives_unknown(start, verdict):
    goal = "def properties(c): yield Sometimes('low', '', lambda c, s: s[0] < s[2])\n"
    assert check(f"{COUNTERS}{goal}def initial(c): yield {start}, 0, 0", symmetry=True).verdict == verdict


def test_violation_in_an_unreachable_permutation_is_unknown():
    result = check(COUNTERS + "actions = lambda c, s: [0]\ngood = lambda s: s[2] == 0", symmetry=True)
    assert (result.verdict, result.path) == ("unknown", None)


@pytest.mark.parametrize(
    ("text", "orbits"),
    [
        ("", 56),
        ("def actions(c, s): return [s.index(min(s))] if min(s) < 5 else []", 16),
        ("def properties(c): return [Always(f'{i}', '', lambda c, s, i=i: s[i] < 6) for i in range(3)]", 56),
        ("def initial(c): yield 5, 0, 0", 21),
    ],
)
@pytest.mark.parametrize("cached", [6, 1000])
def test_true_symmetry_stays_valid(text, orbits, cached, monkeypatch):
    monkeypatch.setattr(state_orbits, "MAX_CACHED_IMAGES", cached)
    result = check(COUNTERS + text, symmetry=True)
    assert (result.verdict, result.distinct, result.warnings) == ("valid", orbits, ())


def test_each_orbit_is_permuted_in_full_only_once(monkeypatch):
    keys = []
    images = state_orbits.StateOrbits.images
    monkeypatch.setattr(state_orbits.StateOrbits, "images", lambda self, key: keys.append(key) or images(self, key))
    result = explore(two_phase, two_phase.Constants(4), symmetry=True, grouped=False)
    assert len(keys) <= result.distinct + state_orbits.CONFIRMED_ORBITS


def test_command_shows_evidence_warnings_and_paths(tmp_path):
    def run(text, *options):
        (tmp_path / "model.py").write_text(BASE + text, "utf-8")
        return CliRunner().invoke(model_app, ["check", str(tmp_path / "model.py"), *options])

    changed = run(MISTAKES[0][1], "--json")
    assert changed.exit_code == 3
    assert json.loads(changed.stdout)["evidence"] == ["before: (0, Box(items=[]))", "after: (0, Box(items=[1]))"]
    shared = run(LOOP + "yield Always(f'p{i}', '', lambda c, s: s[1 - i] < 2)")
    assert "warning: the properties from a loop" in shared.stdout
    assert "3  Tick raises it" in run(RAISES).stderr
    promoted = run(
        "initial = lambda c: [(0, No(1))]\nstep = lambda c, s, a: (0, Yes(1))\ngood = lambda s: type(s[1]) is No"
    )
    assert "No(voter=1) -> Yes(voter=1)" in promoted.stdout


@pytest.mark.long
def test_counterexample_does_not_depend_on_the_hash_seed(tmp_path):
    text = """
def initial(c): yield frozenset()
def actions(c, s): return set("abcdefghijkl") - s
def step(c, s, a): return s | {a}
def within(c, s): return "size" if len(s) > 6 else None
def good(s): return len(s) <= 6
"""
    (tmp_path / "model.py").write_text(BASE + text, "utf-8")
    command = [sys.executable, "-P", "-m", "telegraft.impl", "model", "check", str(tmp_path / "model.py"), "--json"]
    outputs = [
        subprocess.run(command, env={**os.environ, "PYTHONHASHSEED": seed}, capture_output=True) for seed in "12"
    ]
    one, other = (json.loads(output.stdout)["counterexample"] for output in outputs)
    assert one == other
    assert len(one) == 7


@pytest.mark.long
@sampled("raft-tla", "figure-8", "chat-permissions")
@pytest.mark.parametrize("name", PROFILES)
def test_built_in_profile_has_no_mistake(name, monkeypatch):
    monkeypatch.setattr(explore_module, "BUILT_IN_PACKAGES", ())
    result = explore(PROFILES[name].specification, PROFILES[name].ci, limits=Limits(max_states=100))
    assert (result.evidence, result.warnings) == ((), ())
