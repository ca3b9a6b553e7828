"""The variables, messages and constants of raft.tla."""

from __future__ import annotations

from typing import NamedTuple, TypeAlias

FOLLOWER = "Follower"
CANDIDATE = "Candidate"
LEADER = "Leader"

NIL = None
"""The ``voted_for`` of a server that has not voted in its term."""


class Constants(NamedTuple):
    """The size of the cluster, and the bounds of the model."""

    servers: int = 3
    values: int = 1
    max_term: int = 2  # no server beyond this term
    max_log: int = 1  # no log longer than this
    max_messages: int = 1  # no more different messages in the bag than this
    monotonic_commit: bool = False  # off: as published


# Variables


class Entry(NamedTuple):
    term: int
    value: int  # 1 ... values


class Server(NamedTuple):
    """The variables of one server. ``next_index`` and ``match_index`` have one element per server, in order."""

    current_term: int
    state: str
    voted_for: int | None
    log: tuple[Entry, ...]  # its first entry has index 1
    commit_index: int
    votes_responded: frozenset[int]
    votes_granted: frozenset[int]
    next_index: tuple[int, ...]
    match_index: tuple[int, ...]


class RequestVoteRequest(NamedTuple):
    mtype: str
    mterm: int
    mlast_log_term: int
    mlast_log_index: int
    msource: int
    mdest: int


class RequestVoteResponse(NamedTuple):
    mtype: str
    mterm: int
    mvote_granted: bool
    msource: int
    mdest: int


class AppendEntriesRequest(NamedTuple):
    mtype: str
    mterm: int
    mprev_log_index: int
    mprev_log_term: int
    mentries: tuple[Entry, ...]  # one or none
    mcommit_index: int
    msource: int
    mdest: int


class AppendEntriesResponse(NamedTuple):
    mtype: str
    mterm: int
    msuccess: bool
    mmatch_index: int
    msource: int
    mdest: int


Message: TypeAlias = RequestVoteRequest | RequestVoteResponse | AppendEntriesRequest | AppendEntriesResponse

Messages: TypeAlias = tuple[tuple[Message, int], ...]
"""A bag: each message with the number of its copies, sorted."""


class State(NamedTuple):
    servers: tuple[Server, ...]  # server 1 first
    messages: Messages


class Action(NamedTuple):
    """A step of ``server`` with its nondeterministic choices. 0 means no server, peer or value."""

    name: str
    server: int = 0
    peer: int = 0  # the receiver of a request
    value: int = 0  # what a client wants in the log
    message: Message | None = None  # what is received, duplicated or dropped
