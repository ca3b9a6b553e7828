"""Versions decide histories that the search cannot, on every path to a verdict, and leave other models alone."""

import sys
from dataclasses import make_dataclass, replace
from functools import reduce
from random import Random
from typing import NamedTuple

import pytest

from linearizability import UNKNOWN, History, Model, Operation, Outcome, check
from linearizability.command.summary import json_summary, text_summary
from linearizability.model_wrappers import CopyingModel, ModelWrapper
from linearizability.models.keyed import Keyed
from linearizability.online.follow import StopReason
from linearizability.online.tests.recordings import Recording, lines_of
from linearizability.recording import Recording as RecordedCalls
from linearizability.report.minimal_history import reproduction
from linearizability.report.page import render
from linearizability.subclass_overrides import version_hooks
from linearizability.tests.test_documentation import code_with
from linearizability.version_monitor import TURN_MOVES
from linearizability.version_monitor.tests.journals import WRONG, Journal, correct_history
from linearizability.version_monitor.tests.test_against_brute_force import refute, try_wrong_hooks
from telegraft.harness.bench.histories import outages
from telegraft.harness.bench.histories.concurrent_clients import Shape, history
from telegraft.harness.bench.histories.own_models import (
    MODELS,
    Server,
    Stream,
    StreamWithVersions,
    with_stale_read,
    with_wrong_contents,
)
from telegraft.harness.verdict.checker_process import check_in_subprocess

LIMIT = 30_000
DIGESTS = 2**61 - 1
PROMISED = "every change raises the version"

each_violation = pytest.mark.parametrize("inject", [with_stale_read, with_wrong_contents])


def lossy(model, calls=400, seed=1):
    return history(Server(model), Shape(calls, 8, 0.1, seed))


def assert_refuted(result, read):
    assert (result.verdict, result.warnings) == ("invalid", ())
    assert PROMISED in result.reason
    assert read.index in [op.index for op in result.core]
    assert len(result.core) <= 4
    assert not result.core_is_minimal


def with_outage(before=("append", "read") * 4, lost=(), after=("append", "read") * 4):
    """Return a correct history in which twenty appends take effect in a random order, and then the calls ``lost``."""
    model = Journal(DIGESTS)
    state = model.init()
    outage = range(len(before), len(before) + 20 + len(lost))
    sent = Random(1).sample(outage, len(outage))
    operations = []
    for n, f in enumerate([*before, *["append"] * 20, *lost, *after]):
        state, reply = model.outcomes(state, f, n)[0]
        op = Operation(n, n, n, n, (f, n), reply)
        if n in outage:
            op = replace(op, call=sent.pop(), ret=None, output=UNKNOWN, outcome=Outcome.UNKNOWN)
        operations.append(op)
    return sorted(operations, key=lambda op: op.call)


@pytest.mark.long
@each_violation
@pytest.mark.parametrize("models", MODELS.values(), ids=MODELS)
def test_a_violation_among_lost_replies_is_refuted(models, inject):
    operations, read = inject(lossy(models.plain()))
    assert_refuted(check(models.with_versions(), operations, max_configurations=LIMIT), read)


class MutableStream(StreamWithVersions):
    def init(self):
        return [0, 0]

    def step(self, state, input, output):
        for after in super().step(tuple(state), input, output):
            state[:] = after
            yield state

    reply_version = StreamWithVersions.reply_version
    state_version = StreamWithVersions.state_version


@pytest.mark.long
@each_violation
@pytest.mark.parametrize(
    ("model", "engine"),
    [
        (StreamWithVersions(), "wing-gong-lowe"),
        (MutableStream(), "just-in-time"),
        (ModelWrapper(MutableStream()), "just-in-time"),
    ],
)
def test_other_engines_and_wrappers_use_versions(model, engine, inject):
    operations, read = inject(lossy(Stream()))
    assert_refuted(check(model, operations, engine=engine, max_configurations=LIMIT), read)


@pytest.mark.long
@each_violation
def test_the_earliest_violation_of_several_keys_is_reported(inject):
    early, read = inject(lossy(Stream()))
    late = [
        Operation(1000, 1000, -2, -1, ("append", 1), (1,)),
        Operation(1001, 1000, 10**12, 10**12, ("append", 1), (1,)),
    ]
    operations = [replace(op, key="late") for op in late] + [replace(op, key="early") for op in early]
    result = check(Keyed(StreamWithVersions(), "key"), operations, max_configurations=LIMIT)
    assert_refuted(result, read)
    assert result.reason.startswith("in key 'early'")


@pytest.mark.long
@each_violation
def test_a_follower_stops_at_the_violation(inject, tmp_path):
    operations, _ = inject(lossy(Stream()))
    recording = Recording(tmp_path / "history.jsonl", ["".join(lines_of(operations, mark=False)), "", ""])
    assert recording.followed(StreamWithVersions()) == ("invalid", StopReason.VIOLATION)


@pytest.mark.long
@each_violation
def test_every_form_names_the_promise(inject):
    model = StreamWithVersions()
    operations, _ = inject(lossy(model))
    checked = model, History("h.jsonl", tuple(operations)), check(model, operations)
    assert PROMISED in " ".join(text_summary(*checked, None, explain=False))
    assert PROMISED in json_summary(*checked, None, partition="", explain=False)["reason"]
    assert PROMISED in render(*checked)


@pytest.mark.long
@each_violation
def test_a_page_takes_a_bounded_number_of_steps(inject):
    class Counted(StreamWithVersions):
        steps = 0

        def execute(self, *arguments):
            self.steps += 1
            return super().execute(*arguments)

    operations, _ = inject(lossy(Stream()))
    model = Counted()
    render(model, History("h.jsonl", tuple(operations)), check(StreamWithVersions(), operations))
    assert model.steps < 35_000


@pytest.mark.long
def test_a_stale_read_behind_an_outage_is_refuted():
    operations = with_outage()
    operations[-1] = replace(operations[-1], output=operations[-3].output)
    result = check(Journal(DIGESTS), operations, max_configurations=10 * LIMIT)
    assert_refuted(result, operations[-1])
    assert result.offending is None  # an earlier reply may be wrong too


def test_a_lost_delete_in_an_outage_is_noticed():
    found, hooks = refute(Journal(DIGESTS), with_outage(lost=["delete"]))
    assert found is None
    assert "state_version" in hooks.fault
    assert "delete" in hooks.fault


@pytest.mark.parametrize("expected", [9, 14, 19, 23])
def test_a_lost_delete_that_needs_one_version_of_the_outage_is_noticed(expected):
    class Conditional(Journal):
        def outcomes(self, state, f, value):
            return super().outcomes(state, "peek" if f == "delete" and state[0] != expected else f, value)

    found, hooks = refute(Conditional(DIGESTS), with_outage(lost=["delete"]))
    assert found is None
    assert "delete" in hooks.fault


def test_a_lost_delete_that_needs_unknown_contents_refutes_nothing():
    contents = with_outage(after=["read"])[-1].output

    class Conditional(Journal):
        def outcomes(self, state, f, value):
            return super().outcomes(state, "peek" if f == "delete" and state != contents else f, value)

    found, hooks = refute(Conditional(DIGESTS), with_outage(lost=["delete"]))
    assert found is None
    assert "state_version could not be tested" in hooks.doubt


@pytest.mark.long
async def test_the_checker_of_a_fault_run_uses_versions(tmp_path):
    path = tmp_path / "history.jsonl"
    path.write_text("".join(lines_of(with_stale_read(lossy(Stream()))[0])))
    checked = await check_in_subprocess(path, 60, "telegraft.harness.bench.histories.own_models:StreamWithVersions")
    assert checked.verdict == "invalid"
    assert PROMISED in checked.reason


def test_a_kind_of_reply_that_was_never_tested_refutes_nothing():
    found, hooks = refute(WRONG["one too low"][0](DIGESTS), with_outage(before=["append"] * 4))
    assert found is None
    assert hooks.doubt.startswith("not proven, because reply_version could not be tested")


def test_a_reply_with_a_new_tag_refutes_nothing():
    class Tagged(Journal):
        def step(self, state, input, output):
            if output is not UNKNOWN and output[0] == "compacted":  # its number is not the present version
                return [state] if output[2] == state[1] else []
            return super().step(state, input, output if output is UNKNOWN else output[1:])

        def reply_version(self, input, output):
            return output[1]

        state_version = Journal.state_version

    operations = [op if op.output is UNKNOWN else replace(op, output=("ok", *op.output)) for op in with_outage()]
    operations[-1] = replace(operations[-1], output=("compacted", 5, operations[-1].output[2]))
    found, hooks = refute(Tagged(DIGESTS), operations)
    assert found is None
    assert "reply_version could not be tested" in hooks.doubt


def test_the_model_of_the_guide_refutes_a_stale_read():
    names = {}
    exec(code_with("def reply_version"), names)
    calls = [(("append", "a"), 1), (("read", None), ["a"]), (("append", "b"), 2), (("read", None), ["a"])]
    operations = [Operation(n, 0, n, n, *call) for n, call in enumerate(calls)]
    found, _ = refute(names["Ledger"](), operations)
    assert found.contradiction.operations == tuple(operations[2:])


def test_a_wrong_is_read_only_refutes_nothing():
    model = type("Wrong", (Journal,), {"is_read_only": lambda self, input: True})(DIGESTS)
    found, hooks = refute(model, with_outage())
    assert found is None
    assert "is_read_only" in hooks.fault


@pytest.mark.parametrize(("mistake", "seed"), [("constant reply", 482), ("delete", 57), ("delete", 133)])
def test_mistakes_that_show_only_away_from_the_conflict_are_noticed(mistake, seed):
    assert try_wrong_hooks(mistake, seed)


class Free(NamedTuple):
    epoch: int


class Held(NamedTuple):
    epoch: int


class Lease(Model):
    def init(self):
        return Free(0)

    def step(self, state, input, output):
        if input == "look":
            return [state] if output == (state.epoch, type(state)) else []
        if input == "renew":
            return [type(state)(state.epoch + 1)]
        return [Free(state.epoch + 1), Held(state.epoch + 1)]

    reply_version = Journal.reply_version
    state_version = Journal.state_version


def test_named_tuples_of_different_classes_are_not_merged():
    calls = [("toss", UNKNOWN), ("renew", UNKNOWN), ("look", (2, Held))]
    found, hooks = refute(Lease(), [Operation(n, 0, n, n, *call) for n, call in enumerate(calls)])
    assert (found, hooks.fault, hooks.doubt) == (None, "", "")


@pytest.mark.long
def test_without_fast_checks_versions_are_not_used():
    operations, read = with_stale_read(lossy(Stream()))
    assert check(StreamWithVersions(), operations, max_configurations=5000).offending is read
    assert check(StreamWithVersions(), operations, max_configurations=5000, fast=False).suspect is read


def test_the_advice_leads_with_versions():
    operations, _ = with_stale_read(lossy(Stream()))
    advice = check(Stream(), operations, max_configurations=2000).progress
    assert advice.index("reply_version and state_version") < advice.index("is_read_only")


class Counting(Journal):
    steps = 0

    def outcomes(self, *arguments):
        self.steps += 1
        return super().outcomes(*arguments)


@pytest.mark.long
def test_the_sweep_ends_at_the_deadline():
    model = Counting(DIGESTS)
    result = check(model, with_outage(), deadline_s=100_000, clock=lambda: model.steps)
    assert result.verdict == "unknown"
    assert model.steps < 101_000


@pytest.mark.long
def test_the_work_for_a_rollback_grows_linearly():
    def steps(rounds):
        model = Counting(DIGESTS)
        operations = with_outage(after=("append", "read") * rounds)
        operations[-1] = replace(operations[-1], output=operations[-3].output)
        assert refute(model, operations)[0]
        return model.steps

    assert steps(8000) < 4 * steps(2000)


@pytest.mark.parametrize(
    ("defined", "missing"), [("reply_version", "state_version"), ("state_version", "reply_version")]
)
def test_one_hook_alone_gets_a_warning(defined, missing):
    model = type("Half", (Stream,), {defined: getattr(Journal, defined)})()
    result = check(model, lossy(model, 20))
    assert result.verdict == "valid"
    assert f"not used without {missing}" in result.warnings[0]
    assert f"not used without {missing}" in RecordedCalls(model).failure()


@pytest.mark.parametrize("attribute", [3, None, int, property(lambda self: 1 / 0)])
def test_attributes_with_the_names_of_the_hooks_are_ignored(attribute):
    model = type("Older", (Stream,), {"state_version": attribute, "reply_version": attribute})()
    result = check(ModelWrapper(model), lossy(model, 20))
    assert (result.verdict, result.warnings) == ("valid", ())


def test_a_new_step_does_not_inherit_the_promise():
    class Mixin:
        reply_version = Journal.reply_version
        state_version = Journal.state_version

    mixed = type("Mixed", (Mixin, Stream), {})
    other_step = {"step": lambda *_: []}
    assert version_hooks(mixed())
    assert not version_hooks(type("Other", (mixed,), other_step)())
    assert not version_hooks(type("Other", (Journal,), other_step)())
    assert not version_hooks(type("Other", (ModelWrapper,), other_step)(Journal()))


def test_a_state_may_be_nested_beyond_the_recursion_limit():
    class Linked(Journal):
        def init(self):
            return 0, reduce(lambda rest, item: (item, rest), range(sys.getrecursionlimit()), None)

        def outcomes(self, state, f, value):
            length, items = state
            if f == "read":
                return [((length, items), (length,))]
            return [((length + 1, (value, items)), (length + 1,)) for _ in range(2)]

    operations = correct_history(Linked(), Random(1), 10, ("read", "append"), lost=0)
    result = check(Linked(), operations)
    assert (result.verdict, result.warnings) == ("valid", ())
    found, hooks = refute(Linked(), operations)
    assert (found, hooks.fault) == (None, "")


@pytest.mark.long
@pytest.mark.parametrize(("seed", "needs_later_reply"), [(2, False), (5, True)])
def test_wrong_contents_are_shown_beside_the_right_ones_and_no_correct_call_is_blamed(seed, needs_later_reply):
    model = StreamWithVersions()
    correct = lossy(model, seed=seed)
    operations, read = with_wrong_contents(correct)
    right = next(op.output for op in correct if op.index == read.index)

    result = check(model, operations)
    assert str(right[1]) in result.reason.partition("the other calls could leave")[2]
    assert result.offending is (None if needs_later_reply else read)
    assert reproduction(model, History("h.jsonl", tuple(operations)), result) is None


def test_a_rollback_is_named_if_the_check_ends_before_it_is_proven():
    operations = with_outage()
    operations[-1] = replace(operations[-1], output=operations[-3].output)
    result = check(Journal(DIGESTS), operations, max_configurations=3000)
    assert result.verdict == "unknown"
    assert f"testing the versions: operation {operations[-1].index} " in result.warnings[0]


def test_the_copy_of_a_state_shares_what_the_state_shares():
    class Shared(Model):
        def init(self):
            items = []
            return {"plain": items, "again": [items], "in a tuple": (items,)}

        def step(self, state, input, output):
            state["plain"].append(1)
            return [state]

    model = CopyingModel(Shared())
    before = model.init()
    (after,) = model.step(before, "append", None)
    assert before.value == Shared().init()
    assert after.value == {"plain": [1], "again": [[1]], "in a tuple": ([1],)}


@pytest.mark.long
@pytest.mark.parametrize(
    ("base", "methods", "advised", "not_advised"),
    [
        (Stream, {}, "longer deadline", "partition,"),
        (StreamWithVersions, {"step": lambda *given: Stream.step(*given)}, "overrides step", "leads_to"),
        (StreamWithVersions, {"reply_version": lambda *_: "1"}, "correct the method", "leads_to"),
        (StreamWithVersions, {"reply_version": lambda *_: None}, "longer deadline", "overrides step"),
    ],
)
def test_the_advice_fits_the_model(base, methods, advised, not_advised):
    operations = [replace(op, key="a") for op in with_stale_read(lossy(Stream()))[0]]
    advice = check(Keyed(type("Own", (base,), methods)(), "key"), operations, max_configurations=5000).progress
    assert advised in advice
    assert not_advised not in advice


@pytest.mark.parametrize("name", ["reply_version", "state_version"])
def test_a_dataclass_may_have_a_required_field_with_the_name_of_a_hook(name):
    model = make_dataclass("Older", [name, "size"], bases=(Stream,))(1, 2)
    result = check(ModelWrapper(model), lossy(model, 20))
    assert (result.verdict, result.warnings) == ("valid", ())


@pytest.mark.long
def test_a_sweep_in_an_outage_leaves_the_search_its_turns():
    class Counted(StreamWithVersions):
        steps = 0

        def execute(self, *arguments):
            self.steps += 1
            return super().execute(*arguments)

    operations = outages.with_outage(Stream(), 40, "some shuffled", Shape(10, 2, 0, seed=1))
    model = Counted()
    result = check(model, operations, clock=lambda: model.steps, deadline_s=120_000)
    assert result.verdict == "unknown"
    assert "versions have not decided" in result.progress
    assert result.partitions[0].configurations > 3 * TURN_MOVES
