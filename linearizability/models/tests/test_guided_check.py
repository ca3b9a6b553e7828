"""Greedy sweeps agree with brute force, give way where they cannot decide, and do little work on long histories."""

import random
from collections import Counter
from dataclasses import replace

import pytest

from linearizability import UNKNOWN, Operation, Outcome, Verdict, check
from linearizability.history import READ, by_call, history_prefix
from linearizability.models import find, guided_check, intervals, monitoring
from linearizability.models.register import CasRegister
from linearizability.models.register.guide import RegisterGuide
from linearizability.models.reply_modes import WithReplies
from linearizability.models.tests.monitor_support import sequential
from linearizability.search import greedy
from linearizability.search.tests.comparison import MANY_HISTORIES
from linearizability.search.witness import replay_error
from linearizability.tests.brute_force import explainable
from linearizability.tests.histories import SUBJECTS, Subject, draw
from linearizability.tests.support import no_tick
from telegraft.dev.sizes import sized
from telegraft.harness.bench.histories import concurrent_clients
from telegraft.harness.bench.histories.concurrent_clients import Shape
from telegraft.harness.bench.histories.workloads import WORKLOADS, workload_history


def _one_key(name):
    """Return a subject with one key and a dozen values, of which most are written once, and some twice."""

    def request(rng):
        old, new = rng.choice((None, *range(6))), rng.randrange(6)
        if name == "kv":
            old, new = rng.choice(("", "a", "b", "ab")), rng.choice("abcdef")
            return rng.choice([("get", "k"), ("put", ("k", new)), ("append", ("k", new)), ("cas", ("k", (old, new)))])
        if name == "cas-register":
            return rng.choice([("read", None), ("write", new), ("cas", (old, new))])
        updates = [("put", ("k", new)), ("delete", "k"), ("cas", ("k", (old, new))), ("put_if_absent", ("k", new))]
        return rng.choice([("get", "k"), ("get", "k"), *updates])

    def reply(rng, request):
        if request[0] not in ("read", "get"):
            return None if request[0] in ("write", "put", "append") else rng.choice((True, False))
        if name == "kv":
            return "".join(rng.sample("abcdef", rng.choice((0, 1, 1, 1, 2))))
        return rng.choice((None, *range(6)))

    return Subject(lambda: find(name), request, reply)


def _set_reply(rng, request):
    return rng.choice((True, False)) if request[0] in ("add", "remove") else SUBJECTS["set"].reply(rng, request)


def _queue_request(rng):
    return rng.choice([("enqueue", rng.randrange(30)), ("enqueue", rng.randrange(30)), ("dequeue", None)])


def _queue_reply(rng, request):
    return rng.choice((None, False)) if request[0] == "enqueue" else rng.choice((None, *range(30)))


SMALL = {
    **{name: SUBJECTS[name] for name in ("register", "cas-register", "map", "set", "counter", "bank")},
    **{f"{name}, rare values": _one_key(name) for name in ("cas-register", "map", "kv")},
    "set, with replies": Subject(lambda: WithReplies(find("set"), "changed"), SUBJECTS["set"].request, _set_reply),
    "bounded-queue": Subject(lambda: find("bounded-queue"), _queue_request, _queue_reply),
}


@pytest.fixture
def sweeps_everything(monkeypatch):
    monkeypatch.setattr(intervals, "MIN_LONG_HISTORY", 0)
    monkeypatch.setattr(intervals, "MANY_LOST", 0)
    monkeypatch.setattr(monitoring, "MAX_EXPLAINED_BY_SEARCH", 0)


def assert_agrees_with_brute_force(name, seeds):
    model, seen = SMALL[name].model(), Counter()
    for seed in seeds:
        drawn = sorted(draw(random.Random(f"sweep {name} {seed}"), SMALL[name], 9), key=by_call)
        for part in model.partition(drawn).values():
            found = model.fast_check(part, no_tick) if any(op.outcome is Outcome.OK for op in part) else None
            if found is None or found.method != guided_check.METHOD:
                continue
            seen[found.verdict] += 1
            assert (found.verdict is Verdict.VALID) == explainable(model, part), (seed, part)
            if found.verdict is Verdict.VALID:
                assert replay_error(model, part, found.order, no_tick) is None, (seed, part)
            elif first := found.contradiction.offending:
                assert not explainable(model, history_prefix(part, first.ret)), (seed, part)
                assert explainable(model, history_prefix(part, first.ret - 1)), (seed, part)
    assert min(seen[Verdict.VALID], seen[Verdict.INVALID]) > len(seeds) // 50, seen


@pytest.mark.long
@pytest.mark.parametrize("name", SMALL)
def test_a_sweep_agrees_with_brute_force(sweeps_everything, name):
    assert_agrees_with_brute_force(name, range(sized(500, MANY_HISTORIES // 5)))


@pytest.fixture
def attempts(monkeypatch):
    """Count the attempts of all sweeps."""
    counted, count = Counter(), greedy.Sweep.count_attempts

    def counting(self, more):
        counted["all"] += more
        count(self, more)

    monkeypatch.setattr(greedy.Sweep, "count_attempts", counting)
    return counted


def checked(name, shape, wrong_at=None):
    operations = workload_history(name, shape, wrong_at)
    return check(find(name), operations, initial=WORKLOADS[name].initial, max_configurations=1_000)


TEN_CLIENTS = Shape(1_500, clients=10, unknown=0.01, late=0.3)
FIFTY_CLIENTS = Shape(1_500, clients=50, unknown=0.05, late=0.3)

HARD = [
    *((name, TEN_CLIENTS) for name in ("cas-register", "map", "set", "counter", "bank", "bounded-queue")),
    *((name, FIFTY_CLIENTS) for name in ("cas-register", "map", "kv", "set")),
]


@pytest.mark.long
@pytest.mark.parametrize(("name", "shape"), HARD)
def test_a_valid_history_with_lost_replies_needs_no_search(attempts, name, shape):
    result = checked(name, shape)
    assert result.verdict is Verdict.VALID
    assert {part.method for part in result.partitions} == {guided_check.METHOD}
    assert attempts["all"] < (0.4 if name == "cas-register" else 2) * shape.operations


@pytest.mark.long
@pytest.mark.parametrize(("name", "shape"), HARD)
def test_a_wrong_reply_among_lost_replies_is_found_without_a_search(name, shape):
    valid = workload_history(name, shape)
    [wrong] = [op for op, right in zip(workload_history(name, shape, 0.7), valid, strict=True) if op != right]
    result = checked(name, shape, 0.7)
    assert result.verdict is Verdict.INVALID
    assert wrong.index in {op.index for op in result.core}
    assert sum(part.configurations for part in result.partitions) == 0


def busy_set(clients, calls, seed):
    """Return a valid history in which a third of the calls read a set of a few dozen elements."""

    class BusySet(concurrent_clients.Subject):
        def __init__(self):
            self.elements = set()

        def next_request(self, client, rng):
            return rng.choice([("read", None), ("add", rng.randrange(40)), ("remove", rng.randrange(40))])

        def apply(self, client, request):
            f, element = request
            if f == "read":
                return sorted(self.elements)
            return (self.elements.add if f == "add" else self.elements.discard)(element)

    return concurrent_clients.history(BusySet(), Shape(calls, clients, unknown=0.0, seed=seed))


@pytest.mark.long
@pytest.mark.parametrize(("clients", "calls"), [(20, 1_000), (30, 100)])
def test_a_set_with_many_concurrent_reads_needs_no_search(attempts, clients, calls):
    [part] = check(find("set"), busy_set(clients, calls, seed=1), max_configurations=1_000).partitions
    assert (part.verdict, part.method) == (Verdict.VALID, guided_check.METHOD)
    assert attempts["all"] < calls


def followed_by(operations, *calls):
    """Append calls that are given by their start, their end, the request and the reply."""
    now = max(op.ret or op.call for op in operations) + 1
    return operations + [
        Operation(len(operations) + n, f"last {n}", now + call, now + ret, request, reply)
        for n, (call, ret, request, reply) in enumerate(calls)
    ]


BOTH_WIN = [(0, 1, ("write", 1), None), (2, 5, ("cas", (1, 2)), True), (3, 6, ("cas", (1, 3)), True)]
READS_DISAGREE = [(0, 2, ("write", 1), None), (1, 3, ("write", 2), None), (4, 6, READ, 1), (5, 7, READ, 2)]
VALUE_IS_MISSED = [(0, 1, ("write", 1), None), (2, 3, ("cas", (1, 2)), False), (4, 5, READ, 1)]


@pytest.mark.long
@pytest.mark.parametrize("calls", [BOTH_WIN, READS_DISAGREE, VALUE_IS_MISSED])
def test_a_violation_that_no_monitor_sees_is_found_among_lost_replies(calls):
    valid = workload_history("cas-register", FIFTY_CLIENTS)
    result = check(find("cas-register"), followed_by(valid, *calls), max_configurations=1_000)
    assert result.verdict is Verdict.INVALID
    assert [op.process for op in result.core] == [f"last {len(calls) - 2}", f"last {len(calls) - 1}"]
    assert result.partitions[0].offending.index == len(valid) + len(calls) - 1


@pytest.mark.long
def test_the_first_of_two_violations_is_reported_although_the_monitor_sees_only_the_second():
    valid = workload_history("cas-register", FIFTY_CLIENTS)
    result = check(find("cas-register"), followed_by(valid, *BOTH_WIN, (8, 9, ("read", None), "never written")))
    assert result.partitions[0].offending.index == len(valid) + 2


@pytest.mark.long
def test_a_set_that_loses_an_element_names_it():
    result = checked("set", TEN_CLIENTS, 0.7)
    add, read = result.core
    assert f"about the element {add.input[1]!r}" in result.reason
    assert f"operation {read.index} of process {read.process} (read a set without it)" in result.reason


def test_an_order_that_fails_its_replay_is_left_to_the_search(sweeps_everything, monkeypatch):
    monkeypatch.setattr(RegisterGuide, "is_legal", lambda self, place: True)
    operations = [Operation(0, 0, 0, 1, ("cas", (None, 1)), True), Operation(1, 0, 2, 3, ("read", None), 2)]
    [part] = check(find("cas-register"), operations).partitions
    assert (part.verdict, part.method) == (Verdict.INVALID, "search")


def test_a_sweep_that_gives_up_leaves_a_valid_history_to_the_search(sweeps_everything):
    lost = Operation(1, 1, 2, 3, ("cas", (7, 8)), UNKNOWN)  # the guide takes it for a success
    [part] = check(find("cas-register"), [Operation(0, 0, 0, 1, ("cas", (None, 1)), True), lost]).partitions
    assert (part.verdict, part.method) == (Verdict.VALID, "search")


def test_a_model_with_other_rules_gets_no_sweep(sweeps_everything):
    class StartsWithList(CasRegister):
        def init(self):
            return []

    operations = sequential(("write", 1, None), ("cas", (1, 2), True))
    methods = [check(model(), operations).partitions[0].method for model in (StartsWithList, CasRegister)]
    assert methods == ["search", guided_check.METHOD]


@pytest.mark.long
@pytest.mark.parametrize("name", ["cas-register, rare values", "map, rare values"])
def test_every_projection_of_a_valid_register_is_valid(name):
    model = SMALL[name].model()
    for seed in range(1_000):
        rng = random.Random(f"projection {name} {seed}")
        [part] = model.partition(sorted(draw(rng, SMALL[name], 7), key=by_call)).values()
        guide = RegisterGuide(model, part)
        kept = {value for value, is_unique in enumerate(guide._is_unique) if is_unique and rng.random() < 0.5}
        projected = [op for place in range(len(part)) if (op := guide._project(place, kept))]
        assert explainable(model, projected) or not explainable(model, part), (seed, part)


def test_only_many_concurrent_calls_or_lost_replies_make_a_history_hard_to_search():
    def calls(count, concurrent, lost):
        made = [Operation(n, n, 2 * n, 2 * (n + concurrent) - 1, ("write", n), None) for n in range(count)]
        return [replace(op, ret=None, outcome=Outcome.UNKNOWN) if op.index < lost else op for op in made]

    shapes = [(200, 7, 15), (200, 8, 0), (200, 1, 16), (199, 15, 16), (20, 16, 0)]
    assert [intervals.is_hard_to_search(calls(*shape)) for shape in shapes] == [False, True, True, False, True]


@pytest.mark.long
def test_a_sweep_keeps_checking_the_limits():
    ticks, operations = [], workload_history("cas-register", TEN_CLIENTS)
    sweep = greedy.Sweep(operations, RegisterGuide(CasRegister(), operations), lambda: ticks.append(sweep.attempts))
    assert sweep.run(1_000, 10_000)
    assert len(ticks) >= sweep.attempts // greedy.ATTEMPTS_PER_TICK > 0


def test_no_reply_is_called_the_first_wrong_one_on_the_strength_of_a_guess(sweeps_everything):
    missed = "cas", ("k", ("b", "a")), False  # the guide does not know that the string is "b", since no reply shows it
    operations = sequential(("append", ("k", "b"), None), missed, ("get", "k", "a"))
    [part] = find("kv").partition(operations).values()
    assert find("kv").fast_check(part, no_tick).contradiction.offending is None


@pytest.mark.long
def test_a_later_violation_does_not_hide_one_that_only_the_search_can_prove(monkeypatch):
    monkeypatch.setattr(monitoring, "MAX_EXPLAINED_BY_SEARCH", 0)
    valid = workload_history("counter", Shape(200, clients=8, unknown=0.0))
    total = sum(op.input[1] for op in valid if op.input[0] == "add")
    no_such_sum = [(0, 5, ("add", 2), None), (1, 2, READ, total + 1)]
    operations = followed_by(valid, *no_such_sum, (8, 9, READ, 0))
    assert monitoring.run_monitor(find("counter"), operations, no_tick)
    assert find("counter").fast_check(operations, no_tick) is None


@pytest.mark.long
def test_a_violation_that_only_a_projection_shows_is_never_left_to_the_search(monkeypatch):
    monkeypatch.setattr(guided_check.GuidedCheck, "_is_valid_before", lambda *_: False)
    result = checked("set", Shape(1_500, clients=10, unknown=0.0), 0.7)
    assert (result.verdict, result.partitions[0].method) == (Verdict.INVALID, guided_check.METHOD)
