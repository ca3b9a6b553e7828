"""Replicas that have diverged do not look late, however reads mix them, and those that catch up do."""

from random import Random

import pytest

from telegraft.dev.sizes import sized
from telegraft.harness.workloads.add_backlog import Backlog
from telegraft.harness.workloads.arrivals import READS_OF_ALL
from telegraft.harness.workloads.workload import Request

KEYS = "abcd"
NODES = (1, 2, 3)
ADDS = range(60)
SETTLE_S = 5
WAIT_S = 8


def complete(at_s):
    return set(ADDS)


def diverged(at_s):
    return {value for value in ADDS if value % 5}


def catching_up(at_s, start=10):
    return set(range(start + 3 * at_s))


def own_replica(copies, node, rng):
    return copies[node - 1]


def any_follower(copies, node, rng):
    return copies[0] if node == 1 else rng.choice(copies[1:])


def any_replica_for_each_element(copies, node, rng):
    return {value for value in ADDS if value in rng.choice(copies)}


def is_gaining(replicas, read, seed=0, *, is_counter=False, wait_s=WAIT_S):
    """Read each key through each node once a second, as the wait for a backlog does."""
    rng = Random(seed)
    backlog = Backlog(is_counter=is_counter)
    for add in (Request("add", key, 1 if is_counter else value) for key in KEYS for value in ADDS):
        backlog.note_call(add)
        backlog.note_outcome(add, "ok")
    for at_s in range(wait_s + 1):
        for key, node in backlog.unsettled(KEYS, NODES):
            shown = read([replica(at_s) for replica in replicas], node, rng)
            backlog.note_read(key, node, len(shown) if is_counter else shown, at_s)
        if not at_s:
            backlog.forget_gains()
    assert backlog.missing()
    return backlog.is_gaining(-SETTLE_S, wait_s)


@pytest.mark.parametrize("seed", range(sized(2, 5)))
def test_reads_that_mix_diverged_replicas_are_not_gaining(seed):
    assert not is_gaining([complete, complete, diverged], any_replica_for_each_element, seed)


@pytest.mark.parametrize("is_counter", [False, True])
def test_replicas_that_answer_in_turn_are_not_gaining(is_counter):
    def in_turn(at_s):
        return diverged(at_s) if at_s % 2 else catching_up(0)

    assert not is_gaining([complete, complete, in_turn], own_replica, is_counter=is_counter)


@pytest.mark.parametrize("is_counter", [False, True])
@pytest.mark.parametrize("read", [own_replica, any_follower])
def test_replicas_that_catch_up_with_what_a_peer_has_shown_are_gaining(read, is_counter):
    replicas = [complete, lambda at_s: catching_up(at_s, 30), catching_up]
    assert is_gaining(replicas, read, is_counter=is_counter)


@pytest.mark.parametrize("seed", range(sized(4, 10)))
def test_slow_replicas_that_answer_at_random_are_gaining_in_a_long_wait(seed):
    replicas = [complete, lambda at_s: set(range(5 + at_s // 4)), lambda at_s: set(range(3))]
    assert is_gaining(replicas, any_follower, seed, wait_s=30)


@pytest.mark.parametrize("seed", range(sized(2, 5)))
def test_diverged_replicas_are_not_gaining_in_a_long_wait_even_if_only_one_is_complete(seed):
    assert not is_gaining([complete, diverged, diverged], any_replica_for_each_element, seed, wait_s=60)


def test_replica_that_catches_up_by_a_single_element_is_gaining():
    assert is_gaining([complete, complete, lambda at_s: set(range(at_s // WAIT_S))], own_replica)


@pytest.mark.parametrize("seed", range(sized(2, 5)))
def test_replica_that_catches_up_behind_mixed_reads_is_gaining(seed):
    assert is_gaining([complete, complete, catching_up], any_replica_for_each_element, seed)


def test_worker_that_delivers_to_mixed_replicas_is_gaining():
    replicas = [lambda at_s: set(range(10 + at_s)), lambda at_s: set(range(5)), lambda at_s: set(range(5))]
    assert is_gaining(replicas, lambda copies, node, rng: rng.choice(copies))


@pytest.mark.parametrize(("later", "reads"), [({1}, 2), ({2}, READS_OF_ALL)])
def test_gains_of_mixed_reads_are_measured_only_once_every_replica_has_answered(later, reads):
    backlog = Backlog(is_counter=False)
    for add in (Request("add", "a", value) for value in (1, 2, 3)):
        backlog.note_call(add)
        backlog.note_outcome(add, "ok")
    backlog.note_read("a", 1, {1}, 0)
    for count in range(2, 2 * READS_OF_ALL):
        backlog.note_read("a", 1, later, 0)
        assert backlog.has_baseline == (count >= reads)


def test_a_lucky_last_read_through_a_node_that_mixes_replicas_is_no_gain():
    backlog = Backlog(is_counter=False)
    for add in (Request("add", "a", value) for value in (1, 2, 3)):
        backlog.note_call(add)
        backlog.note_outcome(add, "ok")
    for node, shown in ((2, {1, 2, 3}), (1, {1}), (1, set())):
        backlog.note_read("a", node, shown, 0)
    backlog.forget_gains()
    backlog.note_read("a", 1, {1, 2}, WAIT_S)
    assert not backlog.is_gaining(0, WAIT_S)
