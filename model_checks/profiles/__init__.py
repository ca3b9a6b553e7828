"""Named models: a specification, its sizes, and the bounds that may be set.

Theory of operation
-------------------
A profile is data. ``ci`` is a size that is fully explored in seconds, ``deep`` a larger one, and ``deep_takes`` says
how long that takes. ``adjustable`` are the fields of the constants that the command line may set, by the name of the
option. Two-phase commit has a profile for each number of resource managers, named ``two-phase-3`` and so on; all others
are in ``PROFILES``.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass, replace
from types import ModuleType
from typing import Any, Literal

from model_checks.explorer.transition_system import ExplorerError
from model_checks.profiles import two_phase
from spec import raft, raft_tla
from spec.raft.constants import Constants, Features

Size = Literal["ci", "deep"]

MOST_MANAGERS = 10
"""The most resource managers of two-phase commit: with ten there are 10! renamings and some 10^9 states."""


@dataclass(frozen=True)
class Profile:
    name: str
    about: str  # one line
    specification: ModuleType
    ci: Any  # constants
    deep: Any
    deep_takes: str
    adjustable: tuple[str, ...] = ()

    def constants(self, size: Size, given: Mapping[str, Any]) -> Any:
        """The constants of a size, with the ``given`` ones replaced. Raises ``ExplorerError`` if one cannot be set."""
        for name in given:
            if name not in self.adjustable:
                known = ", ".join(option(each) for each in self.adjustable) or "none"
                raise ExplorerError(f"the profile {self.name} has no {option(name)}; what can be set: {known}")
        chosen = self.ci if size == "ci" else self.deep
        chosen = chosen._replace(**given) if hasattr(chosen, "_replace") else replace(chosen, **given)
        if isinstance(chosen, Constants) and chosen.servers < last_named(chosen):
            raise ExplorerError(
                f"the profile {self.name} is about server {last_named(chosen)}, too: choose more servers"
            )
        return chosen


def last_named(constants: Constants) -> int:
    """The highest number of a server that the constants name."""
    return max((i for named in (constants.voters, constants.standing, *constants.groups) for i in named), default=1)


def option(name: str) -> str:
    """The name of a bound on the command line."""
    return "--" + name.replace("_", "-")


def two_phase_commit(managers: int) -> Profile:
    return Profile(
        f"two-phase-{managers}",
        f"two-phase commit among {managers} resource managers",
        two_phase,
        two_phase.Constants(managers),
        two_phase.Constants(managers),
        "as the ci size",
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
"""The constants that may be set for a model of ``spec.raft``."""


def of_raft(name: str, about: str, ci: Constants, deep: Constants, deep_takes: str) -> Profile:
    """A model of ``spec.raft``. Every step is also checked against the one log (``spec.atomic_log``)."""
    return Profile(name, about, raft, ci._replace(refinement=True), deep._replace(refinement=True), deep_takes, BOUNDS)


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
            "raft-tla",
            "raft.tla as published, without history variables",
            raft_tla,
            raft_tla.Constants(servers=2, values=1, max_term=2, max_log=1, max_messages=2),
            raft_tla.Constants(servers=3, values=1, max_term=2, max_log=1, max_messages=1),
            "1,931,973 states in about 10 s",
            ("servers", "values", "max_term", "max_log", "max_messages"),
        ),
        of_raft(
            "election",
            "three servers elect leaders in two terms; messages overtake each other",
            ELECTION,
            ELECTION._replace(max_messages=4),
            "202,461 states in about 50 s",
        ),
        of_raft(
            "replication",
            "two of three servers stand for election, logs grow, conflict and are mended",
            REPLICATION,
            REPLICATION._replace(max_term=4),
            "204,113 states in about 20 s",
        ),
        of_raft(
            "prevote",
            "pre-votes, leaders that are stuck to, and leaders that step down",
            PREVOTE,
            PREVOTE._replace(standing=(), features=PREVOTE.features._replace(reordering=True)),
            "123,949 states in about 15 s",
        ),
        of_raft(
            "crash-fsync",
            "servers crash between a write and its fsync",
            CRASH._replace(max_writes=2, features=CRASH.features._replace(pipelining=True)),
            CRASH._replace(max_term=3),
            "294,418 states in about 30 s",
        ),
        of_raft(
            "snapshot",
            "logs are compacted, and followers that are behind get a snapshot",
            SNAPSHOT._replace(max_entries=2),
            SNAPSHOT._replace(standing=(1, 2), max_term=3, features=Features(snapshots=True)),
            "940,843 states in about 75 s",
        ),
        of_raft(
            "membership",
            "three voters become one through a joint configuration, while leaders change",
            MEMBERSHIP,
            MEMBERSHIP._replace(max_term=4),
            "104,851 states in about 10 s",
        ),
        of_raft(
            "reads",
            "ReadIndex, with a leader that is deposed and does not know it",
            READS,
            READS._replace(max_requests=2),
            "355,231 states in about 40 s",
        ),
        of_raft(
            "leases",
            "no leader beside one that has a lease, with clocks that drift apart by no more than the bound",
            LEASES,
            LEASES._replace(in_turn=False),
            "1,402,868 states in about 90 s",
        ),
        of_raft(
            "lease-reads",
            "a leader answers reads by its lease",
            LEASE_READS,
            LEASE_READS._replace(servers=3, max_rounds=1),
            "506,917 states in about 35 s",
        ),
        of_raft(
            "network",
            "messages are lost, come twice and overtake each other",
            NETWORK,
            NETWORK._replace(max_losses=2),
            "71,455 states in about 10 s",
        ),
        of_raft(
            "transfer",
            "a leader transfers its leadership while everybody hears from it",
            TRANSFER,
            TRANSFER._replace(max_log=1),
            "121,347 states in about 20 s",
        ),
        of_raft(
            "snapshot-chunks",
            "a snapshot comes in pieces, and a server may crash when it is complete",
            SNAPSHOT._replace(features=SNAPSHOT.features._replace(chunks=True)),
            SNAPSHOT._replace(features=SNAPSHOT.features._replace(chunks=True, restarts=True)),
            "338,593 states in about 30 s",
        ),
        of_raft(
            "sessions",
            "a client repeats its command, and snapshots carry the sessions",
            SESSIONS,
            SESSIONS._replace(max_log=3),
            "177,227 states in about 15 s",
        ),
        of_raft(
            "liveness",
            "a leader emerges, and what it accepts commits, under weak fairness",
            LIVENESS,
            LIVENESS._replace(max_log=3),
            "23,182 states in about 5 s",
        ),
        of_raft(
            "liveness-elections",
            "a leader emerges at last, however often elections fail, under weak fairness",
            ELECTIONS,
            ELECTIONS._replace(max_messages=6),
            "7,046 states in about a second",
        ),
        of_raft(
            "liveness-repair",
            "a log that lacks entries of an earlier term is mended, under weak fairness",
            REPAIR,
            REPAIR._replace(servers=3, max_messages=6),
            "20,593 states in about 3 s",
        ),
        of_raft(
            "liveness-membership",
            "a change of the group ends, under weak fairness",
            CHANGE,
            CHANGE._replace(max_messages=6),
            "1,477 states in less than a second",
        ),
    )
}


def find(name: str) -> Profile:
    """The profile of this name. Raises ``ExplorerError`` for an unknown one."""
    counted = re.fullmatch(r"two-phase-([1-9][0-9]?)", name)
    if counted and int(counted[1]) <= MOST_MANAGERS:
        return two_phase_commit(int(counted[1]))
    if name in PROFILES:
        return PROFILES[name]
    raise ExplorerError(
        f"no profile is called {name!r}; there are: two-phase-N (N from 1 to {MOST_MANAGERS}), {', '.join(PROFILES)}"
    )
