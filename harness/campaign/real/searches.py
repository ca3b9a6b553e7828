"""Lists the searches with which ``--minutes`` tries every fault family that a correct system must survive.

A *search* is a choice of ``--faults`` and of the options that go with it. Families share a search only if systems
promise to survive them together, so that a violation points to one promise. Clock steps have a search of their own
for a second reason: a run that has them excuses a member that never rejoins.

The shares follow ``docs/faults/track_record.md``. Nearly all of its bugs need the default families, crash images or a
power loss. Crash images take minutes, so they come last in the order, and the other optional families begin briefly.
"""

import math
from collections.abc import Collection, Iterator
from dataclasses import dataclass, replace
from typing import Any

import typer

from telegraft.harness.faults.cluster_schedule import GAP_S
from telegraft.harness.faults.families.clock_step import ClockStep
from telegraft.harness.faults.families.crash_images import CrashImages
from telegraft.harness.faults.families.disk import DiskFull, DiskHung, DiskSlow
from telegraft.harness.faults.families.kill import Kill, PowerCut
from telegraft.harness.faults.families.partial_partition import PartialPartition
from telegraft.harness.faults.families.rolling_restart import RollingRestart
from telegraft.harness.faults.families.slow_link import SlowLink
from telegraft.harness.faults.families.start_errors import StartErrors
from telegraft.harness.faults.schedule_slots import LEAD_IN_S
from telegraft.harness.params.base import Params
from telegraft.harness.run.options import LINK_FAULTS, check_faults
from telegraft.harness.systems.registry import load

IMAGES_WITH_POWER_LOSS = f"{CrashImages.name} with {PowerCut.name}"
"""A row of its own in the table, since it tests another promise than crash images of kills. It is no further family,
so a campaign can be valid without it."""

BRIEF_FAULTS = 4
"""A brief run has room for about this many of the system's longest faults."""

FIRST_FAULTS = 2
"""The first run of a search has room for this many of the shortest."""

LEAST_BRIEF_S = 8
"""However short the faults are, each family of a search needs its turn."""


@dataclass(frozen=True, eq=False)
class Search:
    """``params`` has no drawn parts yet. ``share`` is its part of the time, relative to the other searches."""

    params: Params
    rows: tuple[str, ...]  # of the table that ends the campaign
    share: float
    is_default: bool = False
    obstacle: str = ""  # why it cannot be run
    first_duration_s: float = math.inf  # the most that its first run gets
    has_given_duration: bool = False

    @property
    def has_images(self) -> bool:
        return bool(self.params.image_faults)

    @property
    def has_long_runs(self) -> bool:
        """Whether most of its runs keep their cluster for dozens of faults."""
        params = self.params
        families = (params.families[name] for name in params.faults)
        is_on_quorum = any(family.removes_nodes and not family.is_action for family in families)
        return is_on_quorum and params.paces_faults and not self.has_given_duration

    def obstacle_of(self, row: str) -> str:
        """Return why a row cannot be tried, or "". The default search keeps such families, as a single run does."""
        return _obstacle_to(row, self.params) if self.is_default else self.obstacle

    def without(self, rows: Collection[str]) -> Search | None:
        """Return the search for the other rows, if it has any."""
        kept = tuple(row for row in self.rows if row not in rows)
        if not kept:
            return None
        faults = tuple(name for name in self.params.faults if name not in rows or self.has_images)
        return self if faults == self.params.faults else replace(self, params=_with(self.params, faults), rows=kept)

    def only(self, rows: Collection[str]) -> Search:
        """Return the search for these of its rows, if they can be run alone."""
        part = self.without([row for row in self.rows if row not in rows])
        return self if part is None or _refusal(part.params) else part


def searches_of(params: Params, given: Collection[str], *, keep_going: bool) -> list[Search]:
    """Return the searches in the order of their first runs. ``given`` has the options that the user has typed."""
    chose_loss = not {"--lose-unsynced", "--unsynced-loss", "--file-system"}.isdisjoint(given)
    file_system = params.file_system if chose_loss else "ext4"
    shortest_s, longest_s = params.fault_duration_s or params.quorum_fault_s
    brief_s = max(BRIEF_FAULTS * longest_s, LEAST_BRIEF_S)
    brief_s = params.duration_s if "--duration" in given else min(params.duration_s, round(brief_s))
    first_s: float = math.ceil(max(FIRST_FAULTS * (shortest_s + GAP_S[0]) + LEAD_IN_S, LEAST_BRIEF_S))
    first_s = params.duration_s if "--duration" in given else first_s
    # The campaign ends at the first finding, and each further one may cost minutes.
    images = {"fail_fast": params.fail_fast or not keep_going}
    own = [fault.name for fault in params.subject.own_faults]

    def search(share: float, *families: str, **changes: Any) -> Iterator[Search]:
        return _split(params, [name for name in families if name not in params.faults], share, changes)

    optional = [
        *search(4, PowerCut.name, lose_unsynced=False, file_system=file_system),
        *map(_with_kills, search(2, *own)),
        *search(2, RollingRestart.name, SlowLink.name, PartialPartition.name, duration_s=brief_s),
        *search(0.5, ClockStep.name),
        *search(0.5, DiskSlow.name, DiskHung.name, DiskFull.name, duration_s=brief_s),
    ]
    found = [
        Search(_without_idle_options(params), params.faults, share=12, is_default=True),
        *(replace(each, first_duration_s=first_s) for each in optional),
        *search(3, CrashImages.name, lose_unsynced=False, **images),
        *search(0.5, StartErrors.name, **images),
    ]
    for each in search(1, CrashImages.name, lose_unsynced=True, file_system=file_system, **images):
        found.append(replace(each, rows=(IMAGES_WITH_POWER_LOSS,)))
    found = [replace(each, has_given_duration="--duration" in given) for each in found]
    return [
        each if each.obstacle or each.is_default else replace(each, obstacle=_refusal(each.params)) for each in found
    ]


def _split(params: Params, families: list[str], share: float, changes: dict[str, Any]) -> Iterator[Search]:
    """Yield one search for the families that apply, and then one for each of the others."""
    obstacles = {name: _obstacle_to(name, params) for name in families}
    if possible := tuple(name for name in params.families if obstacles.get(name) == ""):
        yield Search(_with(params.changed(**changes), possible), possible, share)
    for name in families:
        if obstacles[name]:
            yield Search(params, (name,), share, obstacle=obstacles[name])


def _with_kills(search: Search) -> Search:
    """What an adapter's fault has broken may show only at the next start."""
    return replace(search, params=_with(search.params, (Kill.name, *search.params.faults)))


def _obstacle_to(name: str, params: Params) -> str:
    """Return why this family cannot be injected into the system, or ""."""
    family = params.families[name]
    if family.requires == "disk" and not load(params.system_name).capabilities.disk_faults:
        return "only for Telegraft"
    return params.obstacle_to(family)


def _with(params: Params, faults: tuple[str, ...]) -> Params:
    return _without_idle_options(params.changed(faults=faults, named_faults=faults))


def _without_idle_options(params: Params) -> Params:
    """The user's options hold for those searches to which they apply."""
    changes: dict[str, Any] = {}
    if LINK_FAULTS.isdisjoint(params.faults):
        changes["fault_ports"] = ()
    if params.image_faults:
        changes |= {"targets": (), "fault_duration_s": None, "unsynced_loss": "all"}
    if not (params.has_power_faults or (params.lose_unsynced and params.kills_nodes)):
        changes |= {"lose_unsynced": False, "file_system": "posix", "unsynced_loss": "all"}
    return params.changed(**changes)


def _refusal(params: Params) -> str:
    try:
        check_faults(params, "--faults")
    except typer.BadParameter as error:
        return error.message
    return ""
