"""A mistake in a model is named, and a correct model is left alone."""

import time
from dataclasses import dataclass, field, replace
from functools import cached_property

import pytest

from linearizability import UNKNOWN, Model, ModelError, Operation, Outcome, Verdict, check
from linearizability.fast_check import FastResult
from linearizability.models.keyed import Keyed
from linearizability.online.follow import follow
from linearizability.tests.command_line import history
from linearizability.tests.conftest import run as run
from linearizability.tests.support import sequential

REORDERED = [
    Operation(0, 0, 0, 10, ("write", 1), None),
    Operation(1, 1, 1, 11, ("write", 2), None),
    Operation(2, 2, 20, 30, ("read", None), 1),
]
LOST = [
    Operation(0, 0, 0, 1, ("write", 1), None),
    Operation(1, 1, 2, None, ("write", 2), outcome=Outcome.UNKNOWN),
    Operation(2, 2, 20, 30, ("read", None), 2),
]
STALE = sequential([("write", 1, None), ("write", 2, None), ("read", None, 1)])


class Register(Model):
    def init(self):
        return None

    def step(self, state, input, output):
        if input[0] == "write":
            return [input[1]]
        return [state] if output in (UNKNOWN, state) else []


def register(**methods):
    return type("Own", (Register,), methods)()


class Cell:
    value = None


class SlottedCell:
    __slots__ = ("value",)

    def __init__(self):
        self.value = None


@dataclass(unsafe_hash=True)
class HashedCell:
    value: object = None


def write_in_place(self, state, input, output):
    cell = state[0] if type(state) is tuple else state
    if input[0] == "write":
        cell.value = input[1]
    return [state] if input[0] == "write" or output == cell.value else []


@pytest.mark.parametrize("engine", ["just-in-time", "wing-gong-lowe"])
@pytest.mark.parametrize("create", [Cell, SlottedCell, HashedCell, lambda: (Cell(),)])
def test_a_state_that_changes_in_place_is_an_error(create, engine):
    with pytest.raises(ModelError, match=r"the step of model 'Own' .* in place"):
        check(register(init=lambda self: create(), step=write_in_place), STALE, engine=engine)


def test_a_state_that_partitions_share_cannot_make_a_history_valid():
    shared = Cell()
    model = Keyed(register(init=lambda self: shared, step=write_in_place), "0")
    with pytest.raises(ModelError, match="the state that init returns"):
        check(model, sequential([("write", ["x", 1], None), ("read", ["y", None], ["y", 1])]))


def test_data_in_the_model_is_an_error():
    def step(self, state, input, output):
        return [state] * len(write_in_place(self, self, input, output))

    with pytest.raises(ModelError, match="both allowed and refused operation 2"):
        check(register(value=None, step=step), REORDERED)


class LazyCell:
    def __init__(self, given):
        self.given = given

    @cached_property
    def value(self):
        return self.given


@dataclass(frozen=True)
class CountingCell:
    given: object
    reads: list = field(default_factory=list, compare=False)

    @property
    def value(self):
        self.reads.append(None)
        return self.given


@pytest.mark.parametrize("cell", [LazyCell, CountingCell])
def test_an_object_that_only_caches_is_a_good_state(cell):
    def step(self, state, input, output):
        return [cell(input[1])] if input[0] == "write" else [state] * (state.value == output)

    model = register(init=lambda self: cell(None), step=step)
    results = [check(model, operations) for operations in (REORDERED, STALE)]
    assert [(result.verdict, result.warnings) for result in results] == [("valid", ()), ("invalid", ())]


def test_a_change_by_a_lost_call_is_noticed():
    with pytest.raises(ModelError, match="changed its state, of type Cell"):
        check(register(init=lambda self: Cell(), step=write_in_place), LOST[1:])


def test_a_state_that_remembers_its_successors_keeps_its_verdicts():
    initial = LazyCell(None)

    def step(self, state, input, output):
        if input[0] == "write":
            return [vars(state).setdefault(f"after {input[1]}", LazyCell(input[1]))]
        return [state] * (state.given == output)

    model = register(init=lambda self: initial, step=step)
    assert [check(model, operations).verdict for operations in (REORDERED, STALE)] == ["valid", "invalid"]


def test_an_equality_that_omits_a_field_is_an_error():
    same = type("Same", (LazyCell,), {"__eq__": lambda *_: True, "__hash__": lambda _: 0})

    def step(self, state, input, output):
        return [same(input[1])] if input[0] == "write" else [state] * (state.given == output)

    with pytest.raises(ModelError, match="compare all of it"):
        check(register(init=lambda self: same(None), step=step), [STALE[0], STALE[2]])


def doubt(model, operations):
    """Return the reason of a verdict, which must be unknown."""
    result = check(model, operations)
    assert (result.verdict, result.core) == ("unknown", ())
    assert "invalid" not in {part.verdict for part in result.partitions}
    return result.reason


@pytest.mark.parametrize(
    ("state", "reply"),
    [
        ((1, (2,)), [1, [2]]),
        ((1, [2]), [1, [2]]),
        ([1, (2,)], [1, [2]]),
        ([1, [2]], (1, (2,))),
        ({"items": (1,)}, {"items": [1]}),
    ],
)
def test_a_list_that_is_compared_with_a_tuple_gives_unknown(state, reply):
    model = register(init=lambda self: state)
    assert "a list never equals a tuple" in doubt(model, sequential([("read", None, reply)]))
    assert check(model, sequential([("read", None, [7])])).verdict == "invalid"


def test_a_list_in_a_request_that_is_compared_with_a_tuple_gives_unknown():
    model = register(init=lambda self: (1,), step=lambda self, state, input, output: [state] * (input[1] == state))
    assert "a list never equals a tuple" in doubt(model, sequential([("expect", [1], None)]))
    assert check(model, sequential([("expect", [2], None)])).verdict == "invalid"


def test_a_slice_of_a_list_that_is_compared_with_a_tuple_gives_unknown():
    model = register(
        init=lambda self: (1,), step=lambda self, state, input, output: [] if output[:1] != state else [state]
    )
    assert "a list never equals a tuple" in doubt(model, sequential([("read", None, [1, 2])]))


def test_a_list_that_must_differ_from_an_earlier_one_is_still_a_violation():
    def step(self, state, input, output):
        return [] if output in state else [(*state, output)]

    repeated = sequential([("generate", None, [1, 2]), ("generate", None, [1, 2])])
    assert check(register(init=lambda self: (), step=step), repeated).verdict == "invalid"


def test_a_slip_in_the_first_steps_of_a_long_order_is_noticed():
    model = register(step=lambda *given: [] if given[3] is UNKNOWN else Register.step(*given))
    beginning = sequential([("write", 1, None), *[("read", None, 1)] * 40])
    ending = [replace(op, index=op.index + 50, call=op.call + 100, ret=op.ret and op.ret + 100) for op in LOST[1:]]
    assert "if its output is UNKNOWN" in doubt(model, beginning + ending)


class Memo:
    """A state that fills a cache when it is read."""

    def __init__(self, value):
        self.value = value
        self.text = None


def test_a_state_that_only_fills_a_cache_keeps_a_violation():
    def step(self, state, input, output):
        state.text = str(state.value)
        return [Memo(input[1])] if input[0] == "write" else [state] * (output == state.value)

    result = check(register(init=lambda self: Memo(None), step=step), STALE)
    assert (result.verdict, result.warnings) == ("invalid", ())


@pytest.mark.parametrize(("theirs", "ours"), [("Partition", "partition"), ("DescribeState", "describe_state")])
def test_a_method_with_the_name_of_porcupine_gets_a_hint_and_keeps_the_verdict(theirs, ours):
    result = check(register(**{theirs: lambda *_: []}), STALE)
    assert result.verdict == "invalid"
    assert f"Name it {ours}" in result.warnings[0]


def moving(**changes):
    """Return a register whose partition method changes operation 1."""
    return register(
        partition=lambda self, given: {0: [replace(op, **changes) if op.index == 1 else op for op in given]}
    )


@pytest.mark.parametrize(
    ("changes", "operations", "verdict"),
    [
        ({"call": -1}, STALE, "unknown"),
        ({"ret": 99}, STALE, "unknown"),
        ({"ret": None, "outcome": Outcome.UNKNOWN}, STALE, "unknown"),
        ({"outcome": Outcome.UNKNOWN}, STALE, "unknown"),
        ({"call": 11}, REORDERED, "unknown"),
        ({"ret": 3, "outcome": Outcome.OK}, [*LOST[:2], replace(LOST[2], output=1)], "unknown"),
        ({"call": 2, "ret": 10}, REORDERED, "valid"),
        ({"call": -1, "ret": 99}, [*STALE[:2], replace(STALE[2], output=3)], "invalid"),
    ],
)
def test_a_moved_call_costs_the_verdict_only_if_it_can_have_caused_it(changes, operations, verdict):
    result = check(moving(**changes), operations)
    assert result.verdict == verdict
    assert ("changes the times or the outcome of operation 1" in result.reason) == (verdict == "unknown")


def is_read(self, input):
    return input[0] == "read"


def test_the_hook_that_rules_out_a_valid_order_is_named():
    with pytest.raises(ModelError, match="but its prepares ruled"):
        check(register(is_read_only=is_read, prepares=lambda *_: False), LOST)
    with pytest.raises(ModelError, match="but its only_reads ruled"):
        check(register(only_reads=lambda self, input, output: output is not None), LOST)

    writes = [Operation(n, n, n, 10, ("write", n), None) for n in range(6)]
    model = register(is_read_only=is_read, leads_to=lambda *_: None, may_rescue=lambda *_: False)
    with pytest.raises(ModelError, match="but its leads_to or may_rescue ruled"):
        check(model, [*writes, Operation(9, 9, 20, 30, ("read", None), 0)])
    with pytest.raises(ModelError, match="but its leads_to or may_rescue ruled"):  # it would blame the correct read
        check(model, [*writes, Operation(8, 8, 12, 13, ("read", None), 5), Operation(9, 9, 20, 30, ("read", None), 7)])


def test_a_step_that_forgets_lost_replies_gives_unknown():
    model = register(step=lambda *given: [] if given[3] is UNKNOWN else Register.step(*given))
    assert "if its output is UNKNOWN" in doubt(model, LOST)
    assert "whose output is UNKNOWN" in doubt(model, LOST[1:])
    assert check(model, STALE).verdict == "invalid"
    assert check(Register(), [*LOST[:2], replace(LOST[2], output=3)]).verdict == "invalid"


@pytest.mark.parametrize("method", ["fast_check", "fast_whole"])
def test_a_fast_check_that_contradicts_the_step_gives_unknown(method):
    model = register(**{method: lambda *_: FastResult(Verdict.INVALID, "own")})
    assert f"the {method} of model 'Own' rejects" in doubt(model, REORDERED)
    assert check(model, STALE).verdict == "invalid"


def dropping(index, rewrite=lambda op: op, **methods):
    return register(partition=lambda self, given: {0: [rewrite(op) for op in given if op.index != index]}, **methods)


@pytest.mark.parametrize("wrap", [lambda model: model, lambda model: Keyed(model, "key")])
def test_dropped_operations_do_not_count_as_explained(wrap):
    result = check(wrap(dropping(1, reads_fields=["key"])), [replace(op, key="x") for op in STALE])
    assert (result.verdict, result.operations) == ("unknown", 2)
    assert "drops calls that could change the verdict" in result.reason
    assert "drops 1 of 3 operations, such as operation 1" in result.warnings[0]


def test_a_dropped_call_costs_the_verdict_only_if_it_can_have_caused_it():
    unseen = [*LOST[:2], replace(LOST[2], output=1)]
    garbage = [*LOST[:2], replace(LOST[2], output=3)]
    copying = dropping(1, lambda op: replace(op, input=(*op.input, "copy")))
    assert "drops calls" in doubt(dropping(1), LOST)
    assert "drops calls" in doubt(dropping(2), STALE)
    assert "drops calls" in doubt(copying, garbage)
    assert check(dropping(1), garbage).verdict == "invalid"
    assert "all 2 operations that the model kept (of 3)" in check(dropping(1), unseen).reason

    twice = sequential([("write", 1, None), ("read", None, 1), ("read", None, 2)])
    copying = dropping(1, lambda op: replace(op, input=(*op.input, "copy")), is_read_only=is_read)
    assert check(copying, twice).verdict == "invalid"


def test_following_gives_no_verdict_that_a_mistake_in_the_model_may_have_caused(tmp_path):
    def stop(seconds):
        raise KeyboardInterrupt

    _, result, _ = follow(register(partition=lambda _, ops: {0: ops[1:]}), history(tmp_path, 2, 1), sleep=stop)
    assert result.verdict == "unknown"


def test_a_partition_that_drops_everything_is_unknown():
    result = check(register(partition=lambda *_: {}), STALE)
    assert result.verdict == "unknown"
    assert "drops 3 of 3" in result.warnings[0]


@pytest.mark.parametrize("method", ["partition", "fast_check", "fast_whole", "decide"])
def test_a_result_of_the_wrong_type_names_its_method(method):
    model = register(**{method: lambda *_: [STALE]}, guarantee="any" if method == "decide" else "")
    with pytest.raises((ModelError, TypeError), match=method):
        check(model, STALE)


def test_following_notices_wrong_projections(tmp_path):
    def stop(seconds):
        waits.pop()
        time.sleep(seconds)

    waits = [None] * 50
    with pytest.raises(ModelError, match="the projections of model 'Own' is wrong"):
        follow(register(projections=lambda self, op: {op.index: op}), history(tmp_path, 2, 2), sleep=stop)


class Failing(Register):
    def is_read_only(self, input):
        return input["f"]


def test_the_command_names_the_method_that_raised(run, tmp_path):
    done = run(history(tmp_path, 2), "--model", f"{__name__}:Failing")
    assert done.exit_code == 3
    assert "(in is_read_only, line " in done.output
