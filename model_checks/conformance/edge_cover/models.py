"""The models over whose edges the core is driven, each about one topic, with bounds that keep it small.

Theory of operation
-------------------
Features are those of the running core (``model_checks.conformance.lockstep.FEATURES``); a model leaves out those that
it is not about, so that its graph stays small. A core always asks for pre-votes, syncs its disk, opens its term with an
empty entry, sends from anywhere in its log and gives up without a quorum; links lose nothing unless a bound lets them,
and messages overtake each other. Models with more than one term have the feature ``restarts``, even if their bounds
allow no crash: only with it may a server of the specification ignore requests for votes when it knows no leader any
more, as the core does for a while.

Groups that grow begin with one voter. A new member gets the log, or a snapshot, as a learner.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from model_checks.conformance.edge_cover.graph import Change
from model_checks.conformance.lockstep import FEATURES
from spec.raft.constants import Constants, Features

CORE = FEATURES._replace(
    losses=False,
    duplicates=False,
    restarts=False,
    transfer=False,
    membership=False,
    snapshots=False,
    chunks=False,
    reads=False,
)
TERMS = CORE._replace(restarts=True)
CHANGING = CORE._replace(membership=True, transfer=True)

GROWTH: tuple[Change, ...] = (((1,), (2,)), ((1, 2), ()))
"""Node 2 becomes a learner, and then a voter."""


@dataclass(frozen=True, slots=True)
class Model:
    name: str
    about: str
    constants: Constants
    changes: tuple[Change, ...] = ()  # of the group, that may be asked for
    never: tuple[tuple[str, str], ...] = ()  # actions that no core takes in this model, and why


VOTER_AT_ONCE = "here only where the new voter was no learner before; the core accepts only voters that have the log"

NO_CRASH = ("Store", "that a snapshot was complete, and not reported yet, shows only after a crash")


def bounded(features: Features, **bounds: Any) -> Constants:
    """Constants without restarts, losses and requests, unless a bound allows them."""
    rare = {"max_restarts": 0, "max_losses": 0, "max_requests": 0}
    return Constants(initial_term=0, features=features, **{**rare, **bounds})


CI: tuple[Model, ...] = (
    Model(
        "elections",
        "two servers, two terms, a message may be lost, a leader may give up",
        bounded(TERMS._replace(losses=True), servers=2, max_term=2, max_log=1, max_requests=1, max_losses=1),
    ),
    Model(
        "elections-of-3",
        "three servers, anybody stands, up to the vote that makes a leader",
        bounded(CORE, servers=3, max_term=1, max_log=0, max_messages=2),
    ),
    Model(
        "replication",
        "two servers, one leader, three entries, two writes under way",
        bounded(CORE, servers=2, max_term=1, max_log=3, max_writes=2, standing=(1,)),
    ),
    Model(
        "restarts",
        "two servers, two terms, a crash, a lost message",
        bounded(
            TERMS._replace(losses=True),
            servers=2,
            max_term=2,
            max_log=2,
            max_restarts=1,
            max_losses=1,
            standing=(1,),
        ),
    ),
    Model(
        "reads",
        "two servers, one leader, two reads in three rounds",
        bounded(
            CORE._replace(reads=True),
            servers=2,
            max_term=1,
            max_log=1,
            max_requests=2,
            max_rounds=3,
            standing=(1,),
        ),
    ),
    Model(
        "handing-over",
        "two servers, the leader asks the other one to stand",
        bounded(TERMS._replace(transfer=True), servers=2, max_term=2, max_log=2, max_requests=1, standing=(1,)),
    ),
    Model(
        "snapshots",
        "a group of one that has forgotten its log gets a learner",
        bounded(
            CHANGING._replace(snapshots=True, chunks=True),
            servers=2,
            values=0,
            voters=(1,),
            max_term=1,
            max_log=2,
            max_requests=1,
            standing=(1,),
        ),
        (((1,), (2,)),),
        never=(NO_CRASH,),
    ),
    Model(
        "shrinking",
        "two servers, the leader or the other one leaves",
        bounded(CHANGING, servers=2, values=0, max_term=1, max_log=3, max_requests=2, standing=(1,)),
        (((1,), ()), ((2,), ())),
    ),
    Model(
        "growing",
        "a group of one gets a learner, which gets a vote",
        bounded(CHANGING, servers=2, values=0, voters=(1,), max_term=1, max_log=4, max_requests=2, standing=(1,)),
        GROWTH,
        never=(
            ("Disregard", VOTER_AT_ONCE),
            ("Transfer", VOTER_AT_ONCE),
        ),
    ),
)

DEEP: tuple[Model, ...] = (
    Model(
        "replication-of-3",
        "three servers, one leader, two entries, two messages under way",
        bounded(CORE, servers=3, values=0, max_term=1, max_log=1, max_messages=2, standing=(1,)),
    ),
    Model(
        "restarts-of-both",
        "two servers that both stand, two terms, a crash, two writes under way",
        bounded(TERMS, servers=2, max_term=2, max_log=2, max_restarts=1, max_writes=2),
    ),
    Model(
        "snapshots-and-crashes",
        "a group of one that has forgotten its log gets a learner; a crash",
        bounded(
            CHANGING._replace(snapshots=True, chunks=True, restarts=True),
            servers=2,
            values=0,
            voters=(1,),
            max_term=1,
            max_log=2,
            max_requests=1,
            max_restarts=1,
            standing=(1,),
        ),
        (((1,), (2,)),),
    ),
    Model(
        "leaving",
        "two servers, the leader leaves and hands over",
        bounded(CHANGING, servers=2, max_term=1, max_log=3, max_requests=3, standing=(1,)),
        (((1,), ()), ((2,), ())),
    ),
)


MODELS: dict[str, Model] = {model.name: model for model in (*CI, *DEEP)}
