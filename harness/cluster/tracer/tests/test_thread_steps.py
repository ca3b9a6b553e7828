"""The places of interleaved threads, and the calls that belong to each."""

from random import Random

import pytest

from telegraft.harness.cluster.tracer.messages import Effect, Place
from telegraft.harness.cluster.tracer.places import FileCall
from telegraft.harness.cluster.tracer.thread_steps import (
    MAX_DISTANCE,
    ROUTINE_CALLS,
    THREADS_KEPT,
    ThreadSteps,
    without_accidents,
)

REQUEST = ["openat 1.new", "write 1.new", "fsync 1.new", "rename 1.new", "write log", "fsync log"]


@pytest.fixture
def steps(tmp_path):
    return ThreadSteps(tmp_path)


def call_of(text, length=None):
    name, path = text.split()
    return FileCall(text, (path,), name in ("openat", "rename", "unlink"), length)


def made(steps, thread, text, busy=()):
    step = steps.new_step(thread, call_of(text))
    steps.begin(step, busy)
    return step


def test_interleaved_threads_have_the_places_of_one(steps, tmp_path):
    alone = ThreadSteps(tmp_path)
    expected = {made(alone, 0, text).place for text in REQUEST}

    threads = [*range(4)] * 5 * len(REQUEST)
    Random(1).shuffle(threads)
    calls = {thread: iter(5 * REQUEST) for thread in threads}
    assert {made(steps, thread, next(calls[thread])).place for thread in threads} == expected


def test_change_of_names_marks_a_few_calls(steps):
    made(steps, 1, "unlink old")
    places = [made(steps, 1, f"write {name}").place for name in ("a", "b", "c", "d", "e")]
    assert [(place.after, place.distance) for place in places] == [
        *(("unlink old", distance) for distance in range(1, MAX_DISTANCE + 1)),
        ("", 0),
    ]


def test_other_call_at_the_same_distance_keeps_a_place_but_multiplies_none(steps):
    places = []
    for text in ("write log", "ftruncate log"):
        made(steps, 1, "unlink old")
        places.append(made(steps, 1, text).place)
    assert places == [Place("write log", "unlink old", 1), Place("ftruncate log")]


def test_step_has_the_calls_of_its_thread_and_its_files(steps):
    made(steps, 1, "write log")
    made(steps, 2, "write counts")
    gap = made(steps, 3, "unlink log")
    for _ in range(20):
        made(steps, 2, "write counts")
    assert [step.text for step in steps.leading_to(gap)] == ["write log", "unlink log"]
    made(steps, 3, "openat new")
    assert gap.next_call == "openat new"


@pytest.mark.parametrize(("busy", "next_call"), [((), "write link"), ({1}, "")])
def test_another_thread_can_go_on_with_the_file_once_the_call_has_returned(steps, busy, next_call):
    opened = made(steps, 1, "openat link")
    made(steps, 2, "write link", busy)
    assert opened.next_call == next_call


@pytest.mark.parametrize(("length", "cuts_file"), [(2, True), (3, False)])
def test_effect_tells_whether_the_file_has_grown_and_will_shrink(steps, tmp_path, length, cuts_file):
    (tmp_path / "db").write_text("a")
    write = made(steps, 1, "write db")
    (tmp_path / "db").write_text("abc")
    coming = steps.new_step(1, call_of("ftruncate db", length))
    assert steps.effect(write, coming) == Effect(1, "ftruncate db", cuts_file)


def test_idle_threads_are_forgotten(steps):
    for thread in range(THREADS_KEPT + 5):
        made(steps, thread, f"write {thread}")
    assert list(steps.open) == list(range(5, THREADS_KEPT + 5))


@pytest.mark.parametrize(("visits", "after"), [(4, ""), (5, "unlink old")])
def test_call_that_seldom_follows_a_change_has_no_place_of_its_own(visits, after):
    place = Place("write log", "unlink old", 1)
    assert without_accidents({Place("unlink old"): 10, place: visits})[place].after == after


@pytest.mark.parametrize(
    ("is_member", "change", "is_marked"), [(True, "rename", True), (True, "unlink", False), (False, "rename", False)]
)
def test_calls_of_other_threads_are_places_of_their_own_only_after_a_rename_in_a_member(
    tmp_path, is_member, change, is_marked
):
    steps = ThreadSteps(tmp_path, is_member=is_member)
    made(steps, 1, f"{change} snap")
    calls = [f"write {name}" for name in "abcde"]
    places = [made(steps, thread, call).place for thread, call in enumerate(calls, 2)]
    marked = [Place(call, "rename snap", distance) for distance, call in enumerate(calls[:MAX_DISTANCE], 1)]
    assert places == ([*marked, Place(calls[-1])] if is_marked else list(map(Place, calls)))


def test_purge_of_old_files_does_not_hide_the_call_that_follows_a_rename(tmp_path):
    steps = ThreadSteps(tmp_path, is_member=True)
    made(steps, 1, "rename snap")
    made(steps, 3, "unlink old")
    assert made(steps, 2, "write log").place == Place("write log", "rename snap", 1)


def test_routine_call_of_a_member_follows_a_rename_only_by_accident(tmp_path):
    steps = ThreadSteps(tmp_path, is_member=True)
    for _ in range(ROUTINE_CALLS):
        made(steps, 2, "write log")
        made(steps, 2, "fsync log")
    made(steps, 1, "rename snap")
    assert made(steps, 2, "write log").place == Place("write log")


def test_last_calls_of_a_member_have_the_rename_of_another_thread(tmp_path):
    steps = ThreadSteps(tmp_path, is_member=True)
    made(steps, 1, "fsync snap")
    made(steps, 1, "rename snap")
    made(steps, 3, "write other")
    last = made(steps, 2, "write log")
    assert [step.text for step in steps.leading_to(last)] == ["fsync snap", "rename snap", "write log"]


def test_rename_marks_no_call_after_a_restart(tmp_path):
    steps = ThreadSteps(tmp_path, is_member=True)
    made(steps, 1, "rename snap")
    steps.forget_threads()
    assert made(steps, 2, "write log").place == Place("write log")
