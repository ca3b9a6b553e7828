"""The verdicts on scripted faults during a start, in virtual time."""

import math
from dataclasses import replace
from errno import EIO, EMFILE, ENOSPC

import pytest
import typer

from telegraft.harness.cluster.fault_interface import FaultUnsupported
from telegraft.harness.cluster.tracer.messages import KILL, CallSeries, StartFault
from telegraft.harness.crash_images.findings import _other_faults
from telegraft.harness.crash_images.tests import stand_ins
from telegraft.harness.crash_images.tests.stand_ins import BROKEN, GOOD, PATIENCE_S, Files, Hit, Store, take
from telegraft.harness.crash_images.tests.test_search import LOST
from telegraft.harness.crash_images.tests.test_search import search as search
from telegraft.harness.run.options import check_faults
from telegraft.harness.systems.params import SystemParams

OPEN = StartFault("openat log", EMFILE)
STAT = StartFault("stat log", EIO, is_rare=True)
LOCK = StartFault("openat lock", EMFILE)
WRITE = StartFault("write version", ENOSPC)
KILL_AT_WRITE = StartFault("write version", KILL)

SLOW = Files(trouble="unhealthy", for_s=PATIENCE_S - 3)


@pytest.fixture
def errors(search):
    return lambda *hits, **traits: search(real=Files(hits=hits), faults=("start-errors",), **traits)


def counts(faults):
    return faults.injected, faults.kinds


@pytest.mark.parametrize("during", [GOOD, BROKEN, *(Files(trouble=one) for one in ("unhealthy", "silent", "locked"))])
async def test_faulty_start_may_exit_hang_or_refuse(errors, autojump_clock, during):
    result = await errors(Hit(OPEN, during))
    assert (result.verdict, counts(result.outcome.start_errors)) == ("valid", (1, 1))


@pytest.mark.parametrize(
    ("during", "after", "has_wrong_answer", "is_transient"),
    [
        (LOST, GOOD, True, True),
        (LOST, LOST, True, False),
        (BROKEN, LOST, False, False),
        (GOOD, BROKEN, False, False),
        (GOOD, Files(is_torn=True), False, False),  # which loses the update of the faulty start
    ],
)
async def test_wrong_answer_or_lasting_damage_is_a_finding(
    errors, autojump_clock, during, after, has_wrong_answer, is_transient
):
    [[failure]] = (await errors(Hit(OPEN, during, after))).found
    start = failure.outcome.start
    assert (start.fault_name, start.has_wrong_answer, start.is_transient) == ("EMFILE", has_wrong_answer, is_transient)


async def test_early_read_of_an_eventual_store_is_no_wrong_answer(errors, autojump_clock):
    result = await errors(Hit(OPEN, Files(trouble="backlog")), model="eventual-set")
    assert result.verdict == "valid"


async def test_one_failed_start_afterwards_is_unknown(errors, autojump_clock):
    result = await errors(Hit(OPEN, after=Files(exits=1)))
    assert result.verdict == "unknown"
    assert "until it was started once more" in result.doubts


@pytest.mark.parametrize("bad", [0, 1, 4, 7, 8])
async def test_errors_hit_the_first_call_the_last_and_some_between(errors, autojump_clock, bad):
    hits = (Hit(OPEN._replace(skip=skip), after=LOST if skip == bad else GOOD) for skip in range(9))
    result = await errors(*hits)
    [[failure]] = result.found
    assert failure.outcome.start.fault.skip == bad
    assert [fault.skip for fault in result.store.aimed[1:3]] == [0, 8]
    assert result.outcome.start_errors.calls == len(set(result.store.aimed[1:])) < 9


async def test_first_call_on_the_last_file_gets_an_error(errors, autojump_clock, monkeypatch):
    monkeypatch.setattr(stand_ins, "CallSeries", lambda length: CallSeries(length, last_file=90))
    result = await errors(Hit(OPEN), Hit(OPEN._replace(skip=90), after=LOST), Hit(OPEN._replace(skip=99)))
    assert [bug[0].outcome.start.fault.skip for bug in result.found] == [90]


async def test_start_with_fewer_calls_gets_the_error_at_its_own_last_one(errors, autojump_clock, monkeypatch):
    lengths = iter([9])
    monkeypatch.setattr(stand_ins, "CallSeries", lambda length: CallSeries(next(lengths, length)))
    monkeypatch.setattr("telegraft.harness.crash_images.start_fault_search._between", lambda series: [])
    result = await errors(Hit(OPEN._replace(skip=5), after=LOST))
    assert [bug[0].outcome.start.fault.skip for bug in result.found] == [5]


async def test_valid_verdict_does_not_need_the_calls_between(errors, autojump_clock):
    def hit(kind, skip):
        return Hit(kind._replace(skip=skip), during=GOOD, after=SLOW if skip % 8 else GOOD)

    result = await errors(*(hit(kind, skip) for kind in (OPEN, LOCK) for skip in range(9)))
    assert (result.verdict, counts(result.outcome.start_errors)) == ("valid", (2, 2))
    assert 4 < result.outcome.start_errors.calls < 8


async def test_loss_at_any_second_start_is_blamed_on_no_error(search, autojump_clock):
    torn = Files(is_torn=True, hits=(Hit(OPEN, GOOD, Files(is_torn=True)),))
    result = await search(real=torn, faults=("start-errors",))
    [[failure]] = result.found
    assert (failure.outcome.start, failure.outcome.follows_kill) == (None, True)
    assert (result.store.aimed, result.doubts) == ([None], "")


@pytest.mark.parametrize(
    ("traced", "verdict"), [(Files(trouble="silent"), "unknown"), (Files(trouble="no", for_s=2), "valid")]
)
async def test_start_that_lists_the_calls_must_answer_its_reads(search, autojump_clock, traced, verdict, monkeypatch):
    def watch_start(store, fault, lists_errors):
        watch(store, fault, lists_errors)
        store.hit = store.hit or Hit(OPEN._replace(kind=""), during=traced)

    watch = Store.watch_start
    monkeypatch.setattr(Store, "watch_start", watch_start)
    assert (await search(real=Files(hits=(Hit(OPEN),)), faults=("start-errors",))).verdict == verdict


async def test_watch_ends_after_the_reads_and_before_the_update(errors, autojump_clock, monkeypatch):
    def noting(name):
        method = getattr(Store, name)

        def note(store, *arguments, **options):
            events.append(arguments[1] if name == "ask" else name)
            return method(store, *arguments, **options)

        return note

    events = []
    for name in ("watch_start", "end_start", "ask"):
        monkeypatch.setattr(Store, name, noting(name))
    await errors(Hit(OPEN))
    assert events[events.index("watch_start") :][:5] == ["watch_start", "read", "read", "end_start", "write"]


async def test_tracer_that_cannot_kill_a_start_leaves_the_run_unknown(search, autojump_clock, monkeypatch):
    def give_up(store, fault, lists_errors):
        raise FaultUnsupported("the tracer has ended")

    monkeypatch.setattr(Store, "watch_start", give_up)
    result = await search(take(kill=GOOD))
    assert result.verdict == "unknown"
    assert "the tracer has ended" in result.doubts


async def test_hang_afterwards_is_unknown_and_keeps_its_image(errors, autojump_clock):
    result = await errors(Hit(OPEN, after=Files(trouble="unhealthy")))
    assert (result.verdict, len(result.kept), counts(result.outcome.start_errors)) == ("unknown", 1, (0, 1))


@pytest.mark.parametrize(
    ("misses", "verdict", "injected"),
    [((), "unknown", 0), ((math.inf,), "unknown", 0), ((1,), "valid", 1), ((0, math.inf), "valid", 1)],
)
async def test_only_calls_that_have_failed_count(errors, autojump_clock, misses, verdict, injected):
    result = await errors(*(Hit(fault, misses=times) for fault, times in zip((OPEN, STAT), misses, strict=False)))
    assert (result.verdict, counts(result.outcome.start_errors)) == (verdict, (injected, len(misses)))


async def test_writes_come_last_and_equal_files_share_the_next_start(errors, autojump_clock):
    result = await errors(Hit(WRITE), Hit(OPEN), Hit(STAT))
    assert result.store.aimed == [None, OPEN, STAT, WRITE]
    assert result.store.starts - 1 == 1 + len(result.store.aimed) + 2


async def test_faults_on_one_file_are_one_finding_with_the_common_error_as_its_example(errors, autojump_clock):
    result = await errors(*(Hit(fault, after=LOST) for fault in (STAT, OPEN)), Hit(LOCK), Hit(WRITE, after=LOST))
    assert [[one.outcome.start.fault for one in bug] for bug in result.found] == [[OPEN, STAT], [WRITE]]
    assert _other_faults(result.found[0]) == f". The same follows EIO at `{STAT.kind}`"


@pytest.mark.parametrize(
    ("family", "error", "verdict"), [("start-errors", EIO, "unknown"), ("crash-images", KILL, "valid")]
)
async def test_only_errors_must_finish_in_time(search, autojump_clock, family, error, verdict):
    hits = tuple(Hit(StartFault(f"write {n}", error), after=replace(SLOW, loads_s=n / 1000)) for n in range(30))
    result = await search(take(kill=GOOD), real=Files(hits=hits), faults=(family,))
    injected, kinds = counts(result.outcome.start_kills if error == KILL else result.outcome.start_errors)
    assert result.verdict == verdict
    assert 0 < injected < kinds == 30
    assert all(doubt.is_out_of_time for doubt in result.coded_doubts)


async def test_change_that_only_the_recovery_from_an_earlier_image_makes_gets_a_kill(search, autojump_clock):
    result = await search(take(kill=Files(hits=(Hit(KILL_AT_WRITE, after=BROKEN), Hit(OPEN, after=BROKEN)))))
    [[failure]] = result.found
    assert (failure.outcome.start.fault, failure.outcome.start.earlier_crash) == (KILL_AT_WRITE, "fsync log")


@pytest.mark.parametrize(
    ("faults", "nodes", "reason"), [(("start-errors", "kill"), 1, "no other faults"), (("start-errors",), 3, "single")]
)
def test_unsuitable_option_is_refused_under_the_name_of_the_family(faults, nodes, reason):
    params = SystemParams(seed=1, adapter="table", model="register", operations=("read",), faults=faults, nodes=nodes)
    with pytest.raises(typer.BadParameter, match=f"start-errors .*{reason}"):
        check_faults(params, "--faults")


async def test_equal_images_do_not_use_up_the_time_for_second_starts(search, autojump_clock):
    same = Files(loads_s=1)
    result = await search(*(take(f"a{n}", kill=same) for n in range(10)), take("b", kill=Files(is_torn=True)))
    assert [bug[0].outcome.follows_kill for bug in result.found] == [True]


async def test_errors_need_a_healthy_start_that_lists_the_calls(search, autojump_clock):
    traced = Files(trouble="unhealthy", hits=(Hit(OPEN),))
    result = await search(real=Files(repeated=traced), faults=("start-errors",))
    assert (result.verdict, result.store.aimed) == ("unknown", [None])


async def test_start_that_has_answered_shares_no_next_start(errors, autojump_clock):
    torn = Files(is_torn=True)
    [[failure]] = (await errors(Hit(OPEN, BROKEN, torn), Hit(STAT, GOOD, torn))).found
    assert failure.outcome.start.fault == STAT


@pytest.mark.parametrize(("misses", "took_effect"), [(0, True), (math.inf, False)])
async def test_family_takes_effect_only_if_a_call_has_failed(errors, autojump_clock, misses, took_effect):
    result = await errors(Hit(OPEN, misses=misses))
    assert result.entries["start-errors"].took_effect is took_effect
    assert [doubt.is_out_of_time for doubt in result.coded_doubts] == ([] if took_effect else [False])


async def test_tracer_that_gives_up_midway_leaves_the_run_unknown(errors, autojump_clock, monkeypatch):
    watch_start = Store.watch_start

    def give_up(store, fault, lists_errors):
        if fault == STAT:
            raise FaultUnsupported("the tracer has ended")
        watch_start(store, fault, lists_errors)

    monkeypatch.setattr(Store, "watch_start", give_up)
    result = await errors(Hit(OPEN), Hit(STAT))
    assert (result.doubts, counts(result.outcome.start_errors)) == ("the tracer has ended", (1, 2))
