"""Constants of the Raft specification: the features and the size of a model.

Every feature is a flag, off by default. With all flags off, the specification is raft.tla over reliable FIFO links. A
model enables only the features it tests, so that it stays small. States beyond the bounds are not part of the model.
"""

from typing import NamedTuple

from telegraft.spec.raft.state import Configuration, Id


class Features(NamedTuple):
    """The features of a model beyond elections and replication."""

    losses: bool = False  # messages may be lost,
    duplicates: bool = False  # duplicated,
    reordering: bool = False  # and reordered
    restarts: bool = False  # servers crash and restart
    fsync: bool = False  # a write is durable only after an ``Fsync``
    pre_vote: bool = False  # dissertation 9.6, and 4.2.3 with it
    check_quorum: bool = False  # dissertation 6.2
    no_op: bool = False  # a leader opens its term with an empty entry (paper section 8)
    pipelining: bool = False  # a leader sends from anywhere in its log, not only from nextIndex
    snapshots: bool = False  # paper section 7
    chunks: bool = False  # snapshots arrive in chunks, each of which is acknowledged
    membership: bool = False  # paper section 6
    reads: bool = False  # ReadIndex, dissertation 6.4
    leases: bool = False  # dissertation 6.4.1, with clocks of bounded drift
    sessions: bool = False  # dissertation 6.3
    transfer: bool = False  # dissertation 3.10


class Constants(NamedTuple):
    """The parameters of one model."""

    servers: int = 3
    values: int = 1
    features: Features = Features()

    voters: tuple[Id, ...] = ()  # the initial members; (): all servers
    groups: tuple[tuple[Id, ...], ...] = ()  # membership: the sets of voters that a change may ask for
    standing: tuple[Id, ...] = ()  # the servers that stand for election; (): all of them
    in_turn: bool = False  # each term has one server of ``standing`` that may stand, in their order
    refinement: bool = False  # check every step against the atomic log (``telegraft.spec.raft.atomic_log``)
    liveness: bool = False  # check liveness; the model must have no permanent fault
    clients: int = 1  # sessions: each asks for commands 1, 2, ... and may repeat them
    initial_term: int = 1
    max_entries: int = 1  # in one message
    election_timeout: int = 2  # leases: in ticks of the server's own clock
    lease: int = 1  # leases: in ticks of the leader's clock, from the beginning of the confirmed round
    max_drift: int = 1  # leases: the greatest difference of two clocks, in ticks

    # Bounds: states beyond them are neither counted nor expanded.
    max_term: int = 2
    max_log: int = 1
    max_messages: int = 1  # in flight at once; also the messages that one server holds back
    max_copies: int = 1  # of one message
    max_restarts: int = 1  # per behavior
    max_losses: int = 1  # per behavior: messages lost or duplicated
    max_requests: int = 1  # per behavior: reads, membership changes, transfers and step-downs
    max_writes: int = 1  # pending at one server
    max_rounds: int = 2  # confirmation rounds per leader

    reaches: tuple[str, ...] = ()  # the situations that the model must reach (``telegraft.spec.raft.situations``)
    prefix: str = ""  # a directed model starts after these steps (``telegraft.spec.raft.prefix``)
    links: tuple[tuple[Id, Id], ...] = ()  # the pairs (leader, follower) on which leaders send; (): all
    forgetful: tuple[Id, ...] = ()  # the servers that may lose durable state; each loss counts as a restart

    @property
    def configuration(self) -> Configuration:
        """The initial cluster membership."""
        return Configuration(self.voters or tuple(range(1, self.servers + 1)))

    @property
    def has_rounds(self) -> bool:
        """Whether leaders run heartbeat rounds to confirm their leadership, as reads and leases require."""
        return self.features.reads or self.features.leases

    @property
    def tracks_leader(self) -> bool:
        """Whether any rule of the model needs to know which leader a server follows."""
        features = self.features
        return features.pre_vote or features.leases or features.transfer


def describe_bounds(constants: Constants) -> str:
    """Return the restrictions that matter with the model's features, for its verdict."""
    features = constants.features
    applies = {
        "servers": True,
        "values": constants.max_log > 0,
        "max_term": True,
        "max_log": True,
        "max_messages": True,
        "max_copies": True,
        "max_restarts": features.restarts or bool(constants.forgetful),
        "max_losses": features.losses or features.duplicates,
        "max_requests": constants.has_rounds or features.membership or features.transfer or features.check_quorum,
        "max_writes": features.fsync,
        "max_rounds": constants.has_rounds,
        "max_drift": features.leases,
    }
    bounds = [f"{name}={value}" for name, value in constants._asdict().items() if applies.get(name)]
    if constants.standing:
        order = " in turn" if constants.in_turn else ""
        bounds.append(f"candidates {'/'.join(map(str, constants.standing))}{order}")
    if constants.links:
        bounds.append(f"leaders send {' '.join(f'{leader}>{follower}' for leader, follower in constants.links)}")
    if constants.forgetful:
        bounds.append(f"forgetful {'/'.join(map(str, constants.forgetful))}")
    if constants.prefix:
        bounds.append("after a fixed prefix")
    return ", ".join(bounds)
