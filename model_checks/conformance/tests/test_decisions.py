"""Every decision of the core is compared with the specification.

The decisions are derived from the core's interface: each effect and each of its fields, each reason for a refusal, the
reaction to each event and message, each setting, and the state that it reports. A decision counts as compared only if
a core that makes it differently fails an action or an obligation of the specification. The invariants of the simulated
cluster do not count. A new decision therefore fails here until a rule covers it and a scene shows it.

The detectors of damage have no such interface, so their decisions are derived from the conditions in their source.
"""

import pkgutil
from functools import cache
from importlib import import_module
from typing import get_args, get_origin, get_type_hints

import pytest
from msgspec import Struct
from msgspec.structs import replace

from telegraft.dev.sizes import sampled
from telegraft.impl import raft
from telegraft.impl.raft import divergence
from telegraft.impl.raft.core import Core
from telegraft.impl.raft.events import Effects, Event, ProtocolViolation, Reason, Receive
from telegraft.impl.raft.messages import NORMAL, AppendEntries, Configuration, Entry, InstallSnapshot, Message
from telegraft.impl.raft.observation import HiddenState, Observed, hidden_state, observed
from telegraft.impl.raft.progress import Progress
from telegraft.impl.raft.settings import Settings
from telegraft.model_checks.conformance.lockstep import NotRefined
from telegraft.model_checks.conformance.tests import conditions
from telegraft.model_checks.raft_cores import contract, lockstep
from telegraft.model_checks.raft_cores.detectors import Probes
from telegraft.model_checks.raft_cores.invariants import Violation
from telegraft.model_checks.raft_cores.lockstep import LockstepWorld
from telegraft.model_checks.raft_cores.world import World
from telegraft.spec.raft.obligations import Breach

pytestmark = pytest.mark.long

OPTIONS = {
    "election_ticks": 3,
    "heartbeat_ticks": 1,
    "lease_ms": 150,
    "max_entries_per_append": 2,
    "max_append_bytes": 40,
    "max_in_flight_appends": 3,
    "max_in_flight_bytes": 50,
    "max_uncommitted_entries": 8,
    "max_uncommitted_bytes": 100,
    "max_pending_reads": 2,
    "max_log_memory_bytes": 20,
    "snapshot_chunk_bytes": 40,
    "max_in_flight_chunks": 1,
}

# --- scenes ----------------------------------------------------------------------------------------------------------


def reads(world):
    world.read(1)
    world.elect(1)
    world.read(1, lease=True)
    world.read(2, 3)
    world.settle()
    (token,) = world.read(2)
    world.tick(2, 3, entropy=2)
    world.withdraw(2, token)
    world.contact(2, 1)
    world.read(1)
    world.tick(1, 6)


def transfers(world):
    world.win(1, [2])
    world.remove(1, 3)
    world.tick_all()
    world.transfer(1, 1)
    world.transfer(1, 2)
    world.propose(1)
    world.drop_all(1, 2)
    world.tick(1, 3)
    world.transfer(1, 2)
    world.settle()
    world.disk_space(2, full=True)
    world.propose(2)
    world.reincarnate(2)


def snapshots(world):
    world.isolate(3)
    world.elect(1, [1, 2])
    world.reconfigure(1, [1, 2], [3], expected_index=7)
    world.reconfigure(1, [])
    world.demote(1, 3)
    world.demote(1, 2)
    world.settle()
    world.promote(1, 3)
    world.compact(1)
    world.heal()
    world.tick_all(4)


def flow_control(world):
    world.elect(1)
    world.isolate(3)
    for count, size_bytes in ((9, 0), (4, 30), (1, 0)):
        world.propose(1, count, size_bytes)
        world.settle()
    world.heal()
    world.tick_all()
    world.unreachable(1, 2)


def stalls(world):
    world.elect(1)
    world.settle()
    world.propose(1)
    while world.core(1).leader is not None:
        world.contact(1, 2)
        world.contact(1, 3)
        world.tick(1)
    world.tick(1, 6)
    world.contact(1, 2, is_large=True)
    world.tick(1, 6)


SCENES = (reads, transfers, snapshots, flow_control, stalls)


@cache
def steps_of(scene):
    steps = []

    class Recording(Core):
        def step(self, event):
            steps.append((event, super().step(event)))
            return self.effects

    scene(World(3, Recording, **OPTIONS))
    return steps


def is_rejected(scenes, core_class=Core, world_class=LockstepWorld):
    """Return whether the specification is the first to object in one of these scenes."""
    for scene in scenes:
        world = world_class(3, core_class, **OPTIONS)
        world.lockstep.checks_properties = False
        world.lockstep.protocol = None
        try:
            scene(world)
        except Violation as violation:
            if isinstance(violation.__cause__, NotRefined | Breach):
                return True
    return False


def are_effects_rejected(change):
    """Show changed effects to the checks only, so that the cluster itself continues correctly."""

    class Misreporting(LockstepWorld):
        def _watch(self, member):
            super()._watch(member)
            watcher = member.core.watcher
            member.core.watcher = lambda core, event, effects: watcher(core, event, change(effects))

    scenes = (scene for scene in SCENES if any(change(effects) != effects for _, effects in steps_of(scene)))
    return is_rejected(scenes, world_class=Misreporting)


# --- decisions -------------------------------------------------------------------------------------------------------


def structs_in(annotation):
    if get_origin(annotation) is None and isinstance(annotation, type) and issubclass(annotation, Struct):
        # A configuration is compared as one value, and the driver makes chunk messages from ``SendChunk``.
        return [] if annotation in (Configuration, InstallSnapshot) else [annotation]
    return [struct for argument in get_args(annotation) for struct in structs_in(argument)]


def paths(struct):
    """Yield the (struct, field) pairs that lead to each plain value within a struct."""
    for name, annotation in get_type_hints(struct).items():
        rests = [rest for inner in structs_in(annotation) for rest in paths(inner)]
        for rest in rests or [()]:
            yield ((struct, name), *rest)


def another(value):
    match value:
        case bool():
            return not value
        case int():
            return value + 1
        case bytes():
            return value + b"1"
        case str():
            return value + "?"
        case Configuration():
            return replace(value, voters=value.voters[1:])
        case tuple():
            return value[1:]
        case list():
            return [another(item) for item in value]
    return 1


def changed_at(value, path):
    if not path:
        return another(value)
    if isinstance(value, list | tuple):
        return type(value)(changed_at(item, path) for item in value)
    (struct, name), *rest = path
    if type(value) is not struct or (struct is Effects and getattr(value, name) is None):
        return value
    if (struct, name) == (Entry, "kind"):
        return replace(value, kind=NORMAL)  # no other payload decodes as a configuration
    return replace(value, **{name: changed_at(getattr(value, name), rest)})


@pytest.mark.parametrize("scene", SCENES)
def test_correct_core_conforms(scene):
    scene(LockstepWorld(3, **OPTIONS))


@pytest.mark.parametrize("name", Effects.__struct_fields__)
def test_omitted_effect_is_rejected(name):
    assert are_effects_rejected(lambda effects: replace(effects, **{name: getattr(Effects(), name)}))


@pytest.mark.parametrize(
    "path", list(paths(Effects)), ids=lambda path: "-".join(f"{struct.__name__}.{name}" for struct, name in path)
)
def test_changed_field_of_an_effect_is_rejected(path):
    assert are_effects_rejected(lambda effects: changed_at(effects, path))


@pytest.mark.parametrize("reason", get_args(Reason))
def test_reason_is_given_with_its_cause_and_rejected_without(reason):
    given = {one.reason for scene in SCENES for _, effects in steps_of(scene) for one in effects.refused}
    assert reason in given
    assert are_effects_rejected(
        lambda effects: replace(effects, refused=[replace(one, reason=reason) for one in effects.refused])
    )


@pytest.mark.parametrize("kind", [*get_args(Event), *get_args(Message)])
def test_ignored_input_is_rejected(kind):
    def is_ignored(event):
        return type(event) is kind or (type(event) is Receive and type(event.message) is kind)

    class Ignoring(Core):
        def step(self, event):
            return Effects() if is_ignored(event) else super().step(event)

    assert is_rejected((scene for scene in SCENES if any(is_ignored(event) for event, _ in steps_of(scene))), Ignoring)


OTHER_SETTINGS = {"priority": 1, "heartbeat_ticks": 2}
"""Where a much greater value is not valid."""


# The initial voters only stand in for a base, whose configuration is compared.
@pytest.mark.parametrize("name", [name for name in Settings.__struct_fields__ if name != "voters"])
def test_disregarded_setting_is_rejected(name):
    class Disregarding(Core):
        def __init__(self, settings, *arguments, **options):
            self.used = replace(settings, **{name: OTHER_SETTINGS.get(name, 1000)})
            super().__init__(self.used, *arguments, **options)
            self.settings = settings
            self.node_id = settings.node_id

        def step(self, event):
            given = self.settings
            self.settings = self.used
            self.node_id = self.used.node_id
            effects = super().step(event)
            self.settings = given
            self.node_id = given.node_id
            return effects

    assert is_rejected(SCENES, Disregarding)


@pytest.mark.parametrize(
    ("report", "name"),
    [
        *((observed, name) for name in Observed.__struct_fields__),
        *((hidden_state, name) for name in HiddenState.__struct_fields__),
    ],
)
def test_changed_state_is_rejected(report, name, monkeypatch):
    for module in (lockstep, contract):
        monkeypatch.setattr(
            module, report.__name__, lambda core: replace(report(core), **{name: another(getattr(report(core), name))})
        )
    assert is_rejected(SCENES)


# --- detectors -------------------------------------------------------------------------------------------------------


def write(world, leader, count):
    for _ in range(count):
        world.propose(leader)
        world.settle()


def uneven_log(world):
    """Give node 3 compacted, evicted, committed and uncommitted entries of two terms."""
    world.elect(1)
    write(world, 1, 2)
    world.transfer(1, 2)
    world.settle()
    write(world, 2, 4)
    world.tick_all()
    world.compact(3, index=5)
    world.propose(2, count=2)
    world.deliver_all(2, 3)


def starts(world):
    uneven_log(world)
    world.probe(3, Probes.starts)
    world.probe(3, Probes.syncs)


def losses(world):
    world.elect(1)
    world.tick_all()
    write(world, 1, 1)
    world.tick_all()
    world.propose(1)
    world.probe(1, Probes.losses)


def stops(world):
    uneven_log(world)
    world.probe(3, Probes.stops)
    world.crash(3)
    world.restart(3)
    world.probe(3, Probes.stops)


def contradictions(world):
    uneven_log(world)
    world.probe(3, Probes.contradictions)
    world.crash(3, applied=0)
    world.restart(3)
    world.probe(3, Probes.contradictions)


def conflicts(world):
    uneven_log(world)
    world.probe(3, Probes.conflicts)


def many_terms(world):
    """Give node 1 more terms than it must remember."""
    world.elect(1)
    for leader in (1, 2) * 8:
        write(world, leader, 1)
        world.transfer(leader, 3 - leader)
        world.settle()
    write(world, 1, 2)
    world.probe(1, Probes.conflicts)


DETECTOR_SCENES = (starts, losses, stops, contradictions, conflicts, many_terms)


def scenes_of(function):
    if function.__module__ != divergence.__name__:
        return (starts, losses, stops)
    if function.__name__ in ("checksum_at", "contradiction", "_compare"):
        return (contradictions,)
    return (conflicts, many_terms)


def detector_mutants():
    for found in pkgutil.iter_modules(raft.__path__, "telegraft.impl.raft."):
        # ``CheckedCore`` raises only after a wrong step, which lockstep rejects in its own right.
        if found.ispkg or found.name == "telegraft.impl.raft.invariants":
            continue
        module = import_module(found.name)
        for function, tree in conditions.functions_of(module):
            if module is divergence or function is Progress.denied:
                yield from conditions.mutants(function, tree, conditions.all_conditions(tree))
            else:
                yield from conditions.mutants(function, tree, conditions.conditions_of_raising(tree, ProtocolViolation))


@pytest.mark.parametrize("scene", DETECTOR_SCENES)
def test_correct_detectors_conform(scene):
    scene(LockstepWorld(3, **OPTIONS))


def fails(scenes):
    """Return whether the specification objects, or the detector ends a run that the specification allows."""
    stops_the_node = (ProtocolViolation, IndexError, AttributeError)
    for scene in scenes:
        try:
            scene(LockstepWorld(3, **OPTIONS))
        except Violation as violation:
            if not isinstance(violation.__cause__, (Breach, *stops_the_node)):
                raise
            return True
        except stops_the_node:
            return True
    return False


EQUIVALENT = {
    # These only skip work that would find nothing.
    "Landmarks.committed: entries[-1].index <= self._last_index -> entries[-1].index < self._last_index",
    "Landmarks.committed: entries[-1].term != self._complete_term -> True",
    "contradiction: entry.index > core.log.last_index -> False",
    # An earlier branch takes equal indexes.
    "conflict: here.log_index < there.log_index -> here.log_index <= there.log_index",
}
"""The changes that leave every result as it is."""


@sampled("Progress.denied", "contradiction: entry.index")
@pytest.mark.parametrize("mutant", list(detector_mutants()), ids=lambda mutant: mutant.name)
def test_changed_condition_of_a_detector_fails_unless_it_is_equivalent(mutant, monkeypatch):
    monkeypatch.setattr(mutant.function, "__code__", mutant.code())
    assert fails(scenes_of(mutant.function)) == (mutant.name not in EQUIVALENT)


@pytest.mark.parametrize("change", [-1, 1])
@pytest.mark.parametrize("name", ["LANDMARKS_PER_TERM", "MAX_LANDMARKS"])
def test_other_number_of_landmarks_is_rejected(name, change, monkeypatch):
    monkeypatch.setattr(divergence, name, getattr(divergence, name) + change)
    assert is_rejected([conflicts, many_terms])


@pytest.mark.parametrize("scene", [contradictions, conflicts])
def test_checksum_that_ignores_the_payload_is_rejected(scene, monkeypatch):
    monkeypatch.setattr(divergence, "crc32c", lambda payload: 0)
    assert is_rejected([scene])


@pytest.mark.parametrize("change", [-1, 1])
def test_other_round_of_an_acknowledgment_is_rejected(change, monkeypatch):
    denied = Progress.denied
    monkeypatch.setattr(Progress, "denied", lambda progress, index, number: denied(progress, index, number + change))
    assert is_rejected([losses])


def test_false_alarm_about_a_message_of_the_run_is_rejected(monkeypatch):
    monkeypatch.setattr(divergence, "contradiction", lambda core, message: "it has another history")
    assert is_rejected([reads])


def crash_before_the_term_is_synced(world):
    """Tell node 2 in term 3 that its entry of term 1 is committed. Then it crashes, and hears the leader of term 2."""

    def appends_to_node_2(source):
        sent = (message for message in world.history if type(message) is AppendEntries)
        return [append for append in sent if (append.source, append.target) == (source, 2)]

    world.elect(1)
    world.tick_all()
    world.cut_between([1, 2], [3, 4, 5])
    write(world, 1, 1)
    world.win(5, [3, 4])

    world.heal()
    world.isolate(2)
    world.isolate(5)
    world.tick(1, 7)
    world.elect(1, [1, 3, 4])
    world.tick(1)
    world.repeat(appends_to_node_2(1)[-1])
    assert (world.core(2).term, world.core(2).commit_index) == (3, 2)

    world.crash(2)
    world.restart(2)
    world.repeat(appends_to_node_2(5)[0])


def test_deposed_leader_is_not_taken_for_another_history_after_a_crash():
    world = LockstepWorld(5, **OPTIONS)
    crash_before_the_term_is_synced(world)
    assert world.core(2).leader_id == 5


def test_applying_before_the_term_is_synced_is_rejected(monkeypatch):
    monkeypatch.setattr(Core, "_waits_for_term", lambda core, index: False)
    with pytest.raises(Violation, match="applies entry 2 of term 1 before its term 3 is synced"):
        crash_before_the_term_is_synced(LockstepWorld(5, **OPTIONS))


def test_campaign_probes_the_detectors(monkeypatch):
    monkeypatch.setattr("telegraft.impl.raft.core.check_recovered", lambda *recovered: None)
    with pytest.raises(Violation, match=r"^missed-alarm:"):
        lockstep.LOCKSTEP_CAMPAIGNS["faults"](1, 3).run()
