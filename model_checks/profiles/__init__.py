"""Profiles: named models, each a specification with two sizes and the bounds that the command line may set."""

import re
from collections.abc import Mapping
from dataclasses import dataclass, replace
from types import ModuleType
from typing import Any, Literal

from telegraft.model_checks.explorer.transitions.transition_system import ExplorerError
from telegraft.model_checks.profiles import two_phase
from telegraft.model_checks.profiles.directed import DIRECTED
from telegraft.spec import raft, raft_tla
from telegraft.spec.chat import permissions
from telegraft.spec.raft.constants import Constants, Features

Size = Literal["ci", "deep"]

MAX_MANAGERS = 10
"""With ten resource managers, two-phase commit has 10! permutations and about 10^9 states."""


@dataclass(frozen=True)
class Profile:
    """A named model in two sizes: ``ci`` is explored in seconds, and ``deep`` takes as long as ``deep_takes`` says."""

    name: str
    about: str  # one line
    specification: ModuleType
    ci: Any  # constants
    deep: Any
    deep_takes: str
    adjustable: tuple[str, ...] = ()  # fields of the constants that have a command-line option

    def constants(self, size: Size, given: Mapping[str, Any]) -> Any:
        """Return this size's constants, overridden by ``given``. Raises ``ExplorerError`` for an invalid override."""
        for name in given:
            if name not in self.adjustable:
                known = ", ".join(option(each) for each in self.adjustable) or "none"
                raise ExplorerError(f"profile {self.name} has no option {option(name)}; available options: {known}")
        chosen = self.ci if size == "ci" else self.deep
        if given:
            chosen = chosen._replace(**given) if hasattr(chosen, "_replace") else replace(chosen, **given)
        if isinstance(chosen, Constants) and chosen.servers < highest_server(chosen):
            raise ExplorerError(f"profile {self.name} refers to server {highest_server(chosen)}; use more servers")
        return chosen


def highest_server(constants: Constants) -> int:
    """Return the highest server number that the constants refer to."""
    named = (constants.voters, constants.standing, constants.forgetful, *constants.groups, *constants.links)
    return max((i for ids in named for i in ids), default=1)


def option(name: str) -> str:
    """Return the command-line option that sets a model constant, such as ``--max-term`` for ``max_term``."""
    return "--" + name.replace("_", "-")


def two_phase_commit(managers: int) -> Profile:
    return Profile(
        f"two-phase-{managers}",
        f"two-phase commit among {managers} resource managers",
        two_phase,
        two_phase.Constants(managers),
        two_phase.Constants(managers),
        "same as the ci size",
    )


BOUNDS = (
    "servers",
    "values",
    "max_term",
    "max_log",
    "max_messages",
    "max_copies",
    "max_restarts",
    "max_losses",
    "max_requests",
    "max_writes",
    "max_rounds",
)
"""The constants that may be set for a model of ``telegraft.spec.raft``."""


def raft_profile(
    name: str, about: str, ci: Constants, deep: Constants, deep_takes: str, *, reaches: tuple[str, ...] = ()
) -> Profile:
    """Return a profile of ``spec/raft`` that must reach these situations, and refine ``spec/raft/atomic_log.py``."""
    ci = ci._replace(refinement=True, reaches=ci.reaches + reaches)
    deep = deep._replace(refinement=True, reaches=deep.reaches + reaches)
    return Profile(name, about, raft, ci=ci, deep=deep, deep_takes=deep_takes, adjustable=BOUNDS)


ELECTION = Constants(max_term=3, max_log=0, max_messages=3, features=Features(reordering=True))
REPLICATION = Constants(standing=(1, 2), max_term=3, max_log=2, max_messages=2, features=Features(reordering=True))
PREVOTE = Constants(
    standing=(1, 2), max_term=2, max_log=0, max_messages=3, features=Features(pre_vote=True, check_quorum=True)
)
CRASH = Constants(standing=(1, 2), max_term=2, max_log=1, max_messages=2, features=Features(fsync=True, restarts=True))
SNAPSHOT = Constants(
    standing=(1,), max_term=2, max_log=2, max_messages=2, features=Features(snapshots=True, pipelining=True)
)
MEMBERSHIP = Constants(
    groups=((1,),),
    standing=(1, 2),
    values=0,
    max_term=3,
    max_log=4,
    max_messages=2,
    features=Features(membership=True, no_op=True),
)
READS = Constants(
    standing=(1, 2), values=0, max_term=3, max_log=2, max_messages=2, features=Features(reads=True, no_op=True)
)
LEASES = Constants(
    standing=(1, 2),
    in_turn=True,
    election_timeout=3,
    lease=1,
    max_drift=1,
    max_term=3,
    max_log=0,
    max_messages=2,
    max_rounds=1,
    features=Features(leases=True),
)
LEASE_READS = LEASES._replace(
    servers=2, standing=(1,), values=0, max_term=2, max_log=1, max_rounds=2, features=Features(leases=True, no_op=True)
)
NETWORK = Constants(
    standing=(1, 2),
    max_term=3,
    max_log=1,
    max_messages=2,
    features=Features(losses=True, duplicates=True, reordering=True),
)
TRANSFER = Constants(
    standing=(1,), max_term=3, max_log=0, max_messages=3, features=Features(transfer=True, pre_vote=True)
)
SESSIONS = Constants(
    standing=(1,), max_term=2, max_log=2, max_messages=2, features=Features(sessions=True, snapshots=True)
)
LIVENESS = Constants(
    standing=(1,), liveness=True, max_term=2, max_log=2, max_messages=6, features=Features(no_op=True, pre_vote=True)
)
ELECTIONS = Constants(servers=2, standing=(1, 2), liveness=True, max_term=4, max_log=2, max_messages=4)
REPAIR = Constants(
    servers=2,
    standing=(1,),
    liveness=True,
    values=0,
    max_term=3,
    max_log=2,
    max_messages=4,
    features=Features(no_op=True, check_quorum=True),
)
CHANGE = Constants(
    voters=(1, 2),
    groups=((1, 3),),
    standing=(1,),
    liveness=True,
    values=0,
    max_term=2,
    max_log=4,
    max_messages=4,
    features=Features(membership=True, no_op=True),
)

PROFILES: dict[str, Profile] = {
    profile.name: profile
    for profile in (
        Profile(
            name="raft-tla",
            about="raft.tla as published, without history variables",
            specification=raft_tla,
            ci=raft_tla.Constants(servers=2, values=1, max_term=2, max_log=1, max_messages=2),
            deep=raft_tla.Constants(servers=3, values=1, max_term=2, max_log=1, max_messages=1),
            deep_takes="1,931,973 states in about 10 s",
            adjustable=("servers", "values", "max_term", "max_log", "max_messages"),
        ),
        raft_profile(
            "election",
            "three servers elect leaders in two terms; messages are reordered",
            ELECTION,
            ELECTION._replace(
                max_messages=4, reaches=("two candidates in one term", "vote of an earlier term arrives")
            ),
            "202,461 states in about 50 s",
            reaches=("leader replaced",),
        ),
        raft_profile(
            "replication",
            "two of three servers stand for election, logs grow, conflict and are repaired",
            REPLICATION,
            REPLICATION._replace(max_term=4),
            "204,113 states in about 20 s",
            reaches=("uncommitted entry truncated",),
        ),
        raft_profile(
            "prevote",
            "PreVote, leader stickiness and CheckQuorum",
            PREVOTE,
            PREVOTE._replace(standing=(), features=PREVOTE.features._replace(reordering=True)),
            "123,949 states in about 15 s",
            reaches=("pre-vote refused",),
        ),
        raft_profile(
            "crash-fsync",
            "servers crash between a write and its fsync",
            CRASH._replace(max_writes=2, features=CRASH.features._replace(pipelining=True)),
            CRASH._replace(max_term=3),
            "294,418 states in about 30 s",
            reaches=("unsynced write lost",),
        ),
        raft_profile(
            "snapshot",
            "logs are compacted, and followers that are behind get a snapshot",
            SNAPSHOT._replace(max_entries=2),
            SNAPSHOT._replace(standing=(1, 2), max_term=3, features=Features(snapshots=True)),
            "940,843 states in about 75 s",
            reaches=("snapshot installed",),
        ),
        raft_profile(
            "membership",
            "three voters become one through a joint configuration, while leaders change",
            MEMBERSHIP,
            MEMBERSHIP._replace(max_term=4),
            "104,851 states in about 10 s",
            reaches=("uncommitted entry truncated", "configuration changed"),
        ),
        raft_profile(
            "reads",
            "ReadIndex, with a leader that is deposed and does not know it",
            READS,
            READS._replace(max_requests=2),
            "355,231 states in about 40 s",
            reaches=(
                "uncommitted entry truncated",
                "read served",
                "read that had something to miss",
                "read at a deposed leader",
            ),
        ),
        raft_profile(
            "leases",
            "no second leader while a lease is held, with bounded clock drift",
            LEASES,
            LEASES._replace(in_turn=False),
            "1,402,868 states in about 90 s",
            reaches=("lease held", "leader replaced"),
        ),
        raft_profile(
            "lease-reads",
            "a leader serves reads under its lease",
            LEASE_READS,
            LEASE_READS._replace(servers=3, max_rounds=1),
            "506,917 states in about 35 s",
            reaches=("lease held", "read by a lease"),
        ),
        raft_profile(
            "network",
            "messages are lost, duplicated and reordered",
            NETWORK,
            NETWORK._replace(max_losses=2),
            "71,455 states in about 10 s",
            reaches=("uncommitted entry truncated", "message lost or repeated"),
        ),
        raft_profile(
            "transfer",
            "a leader transfers its leadership while all followers still hear from it",
            TRANSFER,
            TRANSFER._replace(max_log=1),
            "121,347 states in about 20 s",
            reaches=("leadership handed over", "pre-vote refused"),
        ),
        raft_profile(
            "snapshot-chunks",
            "a snapshot arrives in chunks, and a server may crash when it is complete",
            SNAPSHOT._replace(features=SNAPSHOT.features._replace(chunks=True)),
            SNAPSHOT._replace(features=SNAPSHOT.features._replace(chunks=True, restarts=True)),
            "338,593 states in about 30 s",
            reaches=("snapshot installed", "piece of a snapshot acknowledged"),
        ),
        raft_profile(
            "sessions",
            "a client retries its command, and snapshots carry the sessions",
            SESSIONS,
            SESSIONS._replace(max_log=3),
            "177,227 states in about 15 s",
            reaches=("snapshot installed", "command repeated"),
        ),
        raft_profile(
            "liveness",
            "a leader emerges, and what it accepts commits, under weak fairness",
            LIVENESS,
            LIVENESS._replace(max_log=3),
            "23,182 states in about 5 s",
            reaches=("entry committed",),
        ),
        raft_profile(
            "liveness-elections",
            "after failed elections, a leader is elected once timeouts are timely",
            ELECTIONS,
            ELECTIONS._replace(max_messages=6),
            "7,046 states in about a second",
            reaches=("entry committed", "two candidates in one term"),
        ),
        raft_profile(
            "liveness-repair",
            "a log that lacks entries of an earlier term is repaired, under weak fairness",
            REPAIR,
            REPAIR._replace(servers=3, max_messages=6),
            "20,593 states in about 3 s",
            reaches=("entry committed",),
        ),
        raft_profile(
            "liveness-membership",
            "a membership change completes, under weak fairness",
            CHANGE,
            CHANGE._replace(max_messages=6),
            "1,477 states in less than a second",
            reaches=("configuration changed",),
        ),
        *(raft_profile(name, about, model, model, "same as the ci size") for name, (about, model) in DIRECTED.items()),
        Profile(
            "chat-permissions",
            "three users invite, join, leave, remove, ban, change roles and close accounts, across an upgrade",
            permissions,
            permissions.Constants(users=3),
            permissions.Constants(users=3),
            "same as the ci size",
        ),
    )
}

DEFAULT_PROFILES = (
    "chat-permissions",
    *DIRECTED,
    "liveness",
    "liveness-elections",
    "liveness-repair",
    "liveness-membership",
)
"""The profiles of the default ``telegraft verify``. Together they notice the removal of every safety guard."""


def find(name: str) -> Profile:
    """Return the profile with this name, including ``two-phase-N``. Raises ``ExplorerError`` if there is none."""
    counted = re.fullmatch(r"two-phase-([1-9][0-9]?)", name)
    if counted and int(counted[1]) <= MAX_MANAGERS:
        return two_phase_commit(int(counted[1]))
    if name in PROFILES:
        return PROFILES[name]
    raise ExplorerError(
        f"unknown profile {name!r}; expected one of two-phase-N (N from 1 to {MAX_MANAGERS}), {', '.join(PROFILES)}"
    )
