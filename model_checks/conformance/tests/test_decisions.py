"""Every decision of the core is compared with the specification.

The decisions are derived from the core's interface: each effect and each of its fields, each reason for a refusal, the
reaction to each event and message, each setting, and the state that it reports. A decision counts as compared only if
a core that makes it differently fails an action or an obligation of the specification. The invariants of the simulated
cluster do not count. A new decision therefore fails here until a rule covers it and a scene shows it.
"""

from __future__ import annotations

from functools import cache
from typing import get_args, get_origin, get_type_hints

import pytest
from msgspec import Struct
from msgspec.structs import replace

from harness.campaign.raft_core import lockstep
from harness.campaign.raft_core.lockstep import LockstepWorld
from harness.simulation.core import contract
from harness.simulation.core.invariants import Violation
from harness.simulation.core.world import World
from impl.raft.core import Core
from impl.raft.events import Effects, Event, Reason, Receive
from impl.raft.messages import NORMAL, Configuration, Entry, InstallSnapshot, Message
from impl.raft.observation import HiddenState, Observed, hidden_state, observed
from impl.raft.settings import Settings
from model_checks.conformance.lockstep import NotRefined
from spec.raft.obligations import Breach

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
}

# --- scenes ----------------------------------------------------------------------------------------------------------


def reads(world):
    world.read(1)
    world.elect(1)
    world.read(1, lease=True)
    world.read(2, 3)
    world.settle()
    world.read(2)
    world.tick(2, 3, entropy=2)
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


SCENES = (reads, transfers, snapshots, flow_control)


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
