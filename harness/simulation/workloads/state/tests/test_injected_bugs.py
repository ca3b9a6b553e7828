"""Each workload names the broken promise once a bug is injected. The seeds of the gate run them without bugs."""

import shutil
from functools import partial
from types import SimpleNamespace

import pytest

from harness.simulation.cluster.run import run_plan
from harness.simulation.themes.state import beside_idle_node
from harness.simulation.workloads.state import comparisons, ids, lost_responses, machines, maintenance, restarts, rules
from model_checks.conformance.chat_rules import sequences

pytestmark = pytest.mark.long


def nothing(*_, **__):
    return None


def reloading_marker(cache, *key):
    cache._markers.pop(key, None)
    cache.load_markers([key])
    return cache._markers[key]


def incident(happen):
    return "state-machines", machines, "INCIDENTS", [happen]


def comparison(name, **arguments):
    return "comparisons", comparisons, "EPISODES", [partial(getattr(comparisons._Cluster, name), **arguments)]


def upkeep(name, **arguments):
    return "maintenance", maintenance, "EPISODES", [partial(getattr(maintenance._SoleVoter, name), **arguments)]


def lost_response(write, change):
    return "lost-responses", lost_responses, "CASES", [(lost_responses.WRITES[write], lost_responses.CHANGES[change])]


BUGS = {
    "chat.node.node.masks_stored_response": (nothing, lost_response("batch", "logout"), "wrong-outcome"),
    "chat.node.node._may_repeat": (lambda _: True, lost_response("profile", "profile"), "wrong-retry"),
    "chat.state_machine.ChatStateMachine._write_open_entries": (
        lambda machine: machine.cache.flush(),
        incident(machines._Replicas.roll_back),
        "specified-state",
    ),
    "chat.store.snapshots.update_user_version": (
        nothing,
        ("chat-rules", rules, "draw_scenarios", lambda _: [lambda driver: driver.register("ann")]),
        "snapshot-content",
    ),
    "chat.store.cache.TableCache.forget_member": (
        nothing,
        ("chat-rules", rules, "draw_scenarios", lambda _: [sequences.stale_caches]),
        "specified-state",
    ),
    "chat.snowflake.Snowflakes._following": (
        lambda _, floor: floor,
        ("ids", ids, "ENTRIES_PER_LEADER", 200),
        "stamp-order or missing-refusal",
    ),
    "chat.state_machine.ChatStateMachine._check_order": (
        nothing,
        incident(machines._Replicas.offer_wrong_entries),
        "missing-refusal",
    ),
    "chat.state_machine.ChatStateMachine.mark_corrupt": (
        nothing,
        incident(machines._of_replica(restarts.mark_corrupt)),
        "state-recovery",
    ),
    "chat.state_machine.place_database": (
        lambda disk, new, path: disk.rename(new, path),
        incident(machines._Replicas.rebuild),
        "state-durability",
    ),
    "chat.store.cache.TableCache.remember_page": (nothing, incident(machines._Replicas.count_costs), "bounded-work"),
    "chat.store.cache.TableCache.set_marker": (
        nothing,
        ("chat-rules", rules, "draw_scenarios", lambda _: [sequences.mixed_entries]),
        "specified-state",
    ),
    "chat.store.cache.TableCache.marker": (reloading_marker, incident(machines._Replicas.count_costs), "bounded-work"),
    "chat.node.search_worker.SearchWorker.erase_before": (nothing, upkeep("erase", disturbance="nothing"), "erasure"),
    "chat.node.search_worker.SearchWorker.notify": (nothing, upkeep("index", chat_process="none"), "search-progress"),
    "chat.store.scrubber.stale_ranges": (lambda _: [], upkeep("erase", disturbance="a restart"), "erasure"),
    "chat.store.database.Checkpoints.truncate": (lambda *_: True, incident(machines._Replicas.scrub), "erasure"),
    "chat.node.maintenance.MAX_IDLE_MS": (0, upkeep("keep_time"), "log-time"),
    "node.integrity.comparison.PAUSE_RATIO": (
        1,
        comparison("keep_pace", export_s=0.09, writes=[True]),
        "comparison-pace",
    ),
    "node.integrity.comparison.OPERATOR_ATTEMPTS": (1, comparison("compare_with_busy_member"), "comparison-result"),
    "node.integrity.rebuild.create_marker": (nothing, comparison("diverge", unreadable_at=""), "state-rebuild"),
}
"""By the name that is replaced: its replacement, the only step of a workload, and the property that must fail."""


@pytest.mark.parametrize("name", BUGS)
def test_an_injected_bug_fails_its_property(name, monkeypatch):
    replacement, (workload, *only_step), violated = BUGS[name]
    monkeypatch.setattr(*only_step)
    monkeypatch.setattr(machines, "FIRST_INCIDENT", 10)
    monkeypatch.setattr(f"impl.{name}", replacement)
    assert run_plan(beside_idle_node(1, {workload: 1})).failure.property in violated.split(" or ")


def test_indexing_does_not_depend_on_the_free_space_of_the_machine(monkeypatch):
    workload, *only_step = upkeep("index", chat_process="none")
    monkeypatch.setattr(*only_step)
    monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(free=0))
    assert run_plan(beside_idle_node(1, {workload: 1})).failure is None
