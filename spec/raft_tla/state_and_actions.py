"""The constants, variables, messages and actions of raft.tla.

Each action takes one server and the messages in flight and returns both updated, or raises ``Disabled`` naming the
guard.

Receiving is as fine-grained as in the original: adopting a newer term (``UpdateTerm``), stepping down as a candidate,
removing a conflicting entry and appending an entry are separate steps. All of these leave the message in the bag; only
the step that answers or drops it removes it.
"""

from collections.abc import Callable, Iterator
from typing import NamedTuple, TypeAlias

from telegraft.spec.language import Disabled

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
    """A raft.tla action taken by ``server``, with its parameters. 0 stands for no server, peer or value."""

    name: str
    server: int = 0
    peer: int = 0  # the receiver of a request
    value: int = 0  # what a client wants in the log
    message: Message | None = None  # what is received, duplicated or dropped


# Operators


def last_term(log: tuple[Entry, ...]) -> int:
    return log[-1].term if log else 0


def is_quorum(c: Constants, servers: frozenset[int]) -> bool:
    return len(servers) * 2 > c.servers


def with_message(m: Message, messages: Messages) -> Messages:
    bag = dict(messages)
    bag[m] = bag.get(m, 0) + 1
    return tuple(sorted(bag.items()))


def without_message(m: Message, messages: Messages) -> Messages:
    bag = dict(messages)
    bag[m] -= 1
    return tuple((message, count) for message, count in bag.items() if count)


def reply(response: Message, request: Message, messages: Messages) -> Messages:
    return without_message(request, with_message(response, messages))


# Steps of a server by itself. Each: (constants, action, server, messages) -> (server, messages), as they are afterwards

After: TypeAlias = tuple[Server, Messages]


def restart(c: Constants, a: Action, s: Server, messages: Messages) -> After:
    """Restart from stable storage: the term, the vote and the log."""
    return (
        s._replace(
            state=FOLLOWER,
            votes_responded=frozenset(),
            votes_granted=frozenset(),
            next_index=(1,) * c.servers,
            match_index=(0,) * c.servers,
            commit_index=0,
        ),
        messages,
    )


def timeout(c: Constants, a: Action, s: Server, messages: Messages) -> After:
    """Start an election. As in raft.tla, the server must request even its own vote with a message."""
    if s.state == LEADER:
        raise Disabled("a leader does not wait for another one")
    return (
        s._replace(
            state=CANDIDATE,
            current_term=s.current_term + 1,
            voted_for=NIL,
            votes_responded=frozenset(),
            votes_granted=frozenset(),
        ),
        messages,
    )


def become_leader(c: Constants, a: Action, s: Server, messages: Messages) -> After:
    if s.state != CANDIDATE:
        raise Disabled("only a candidate becomes the leader")
    if not is_quorum(c, s.votes_granted):
        raise Disabled("a leader needs the votes of a quorum")
    return (
        s._replace(state=LEADER, next_index=(len(s.log) + 1,) * c.servers, match_index=(0,) * c.servers),
        messages,
    )


def client_request(c: Constants, a: Action, s: Server, messages: Messages) -> After:
    if s.state != LEADER:
        raise Disabled("only a leader takes requests")
    return s._replace(log=(*s.log, Entry(s.current_term, a.value))), messages


def advance_commit_index(c: Constants, a: Action, s: Server, messages: Messages) -> After:
    """Commit the entries that a quorum holds, but only if the last of them is of this term (section 3.6.2)."""
    if s.state != LEADER:
        raise Disabled("only a leader counts the servers that have an entry")

    def agree(index: int) -> frozenset[int]:
        return frozenset({a.server} | {k for k, match in enumerate(s.match_index, 1) if match >= index})

    agreed = max((index for index in range(1, len(s.log) + 1) if is_quorum(c, agree(index))), default=0)
    of_this_term = agreed > 0 and s.log[agreed - 1].term == s.current_term
    return (s._replace(commit_index=agreed) if of_this_term else s), messages


# Requests


def request_vote(c: Constants, a: Action, s: Server, messages: Messages) -> After:
    if s.state != CANDIDATE:
        raise Disabled("only a candidate asks for votes")
    if a.peer in s.votes_responded:
        raise Disabled("a server that has responded is not asked again")
    request = RequestVoteRequest(
        "RequestVoteRequest", s.current_term, last_term(s.log), len(s.log), msource=a.server, mdest=a.peer
    )
    return s, with_message(request, messages)


def append_entries(c: Constants, a: Action, s: Server, messages: Messages) -> After:
    """Send a follower an AppendEntries request with at most one entry; its commit index is capped at the last sent."""
    if s.state != LEADER:
        raise Disabled("only a leader sends entries")
    if a.peer == a.server:
        raise Disabled("a leader sends itself nothing")
    next_index = s.next_index[a.peer - 1]
    prev_log_index = next_index - 1
    last_entry = min(len(s.log), next_index)
    request = AppendEntriesRequest(
        "AppendEntriesRequest",
        s.current_term,
        mprev_log_index=prev_log_index,
        mprev_log_term=s.log[prev_log_index - 1].term if prev_log_index > 0 else 0,
        mentries=s.log[next_index - 1 : last_entry],
        mcommit_index=min(s.commit_index, last_entry),
        msource=a.server,
        mdest=a.peer,
    )
    return s, with_message(request, messages)


# Receiving. ``a.message`` is for ``a.server``


def received(a: Action) -> Message:
    assert a.message is not None, f"{a.name} is of a message"
    return a.message


def update_term(c: Constants, a: Action, s: Server, messages: Messages) -> After:
    """Adopt a message's newer term and become a follower. The message stays in flight for a later step."""
    m = received(a)
    if m.mterm <= s.current_term:
        raise Disabled("only a newer term is taken over")
    return s._replace(current_term=m.mterm, state=FOLLOWER, voted_for=NIL), messages


def handle_request_vote_request(c: Constants, a: Action, s: Server, messages: Messages) -> After:
    m = received(a)
    assert isinstance(m, RequestVoteRequest)
    if m.mterm > s.current_term:
        raise Disabled("a newer term is taken over first")
    log_ok = m.mlast_log_term > last_term(s.log) or (
        m.mlast_log_term == last_term(s.log) and m.mlast_log_index >= len(s.log)
    )
    grant = m.mterm == s.current_term and log_ok and s.voted_for in (NIL, m.msource)
    response = RequestVoteResponse("RequestVoteResponse", s.current_term, grant, msource=a.server, mdest=m.msource)
    return (s._replace(voted_for=m.msource) if grant else s), reply(response, m, messages)


def handle_request_vote_response(c: Constants, a: Action, s: Server, messages: Messages) -> After:
    """Record a vote response even if the server is not a candidate, which is harmless: only candidates count votes."""
    m = received(a)
    assert isinstance(m, RequestVoteResponse)
    if m.mterm != s.current_term:
        raise Disabled("only a response of the server's own term is handled")
    return (
        s._replace(
            votes_responded=s.votes_responded | {m.msource},
            votes_granted=s.votes_granted | {m.msource} if m.mvote_granted else s.votes_granted,
        ),
        without_message(m, messages),
    )


def handle_append_entries_request(c: Constants, a: Action, s: Server, messages: Messages) -> After:
    """Take one step on an append request: reject it, step down, acknowledge it, or remove or append one entry."""
    m = received(a)
    assert isinstance(m, AppendEntriesRequest)
    if m.mterm > s.current_term:
        raise Disabled("a newer term is taken over first")
    log_ok = m.mprev_log_index == 0 or (
        m.mprev_log_index <= len(s.log) and m.mprev_log_term == s.log[m.mprev_log_index - 1].term
    )
    if m.mterm < s.current_term:
        return s, reply(rejection(a, s, m), m, messages)
    if s.state == LEADER:
        raise Disabled("a term has one leader, which gets no entries")
    if s.state == CANDIDATE:
        return s._replace(state=FOLLOWER), messages
    if not log_ok:
        return s, reply(rejection(a, s, m), m, messages)

    index = m.mprev_log_index + 1
    has_entry_there = len(s.log) >= index
    if not m.mentries or (has_entry_there and s.log[index - 1].term == m.mentries[0].term):
        return acknowledge_entries(c, a, s, m, messages)
    if has_entry_there:
        return s._replace(log=s.log[:-1]), messages
    return s._replace(log=(*s.log, m.mentries[0])), messages


def rejection(a: Action, s: Server, m: AppendEntriesRequest) -> AppendEntriesResponse:
    return AppendEntriesResponse(
        "AppendEntriesResponse", s.current_term, False, mmatch_index=0, msource=a.server, mdest=m.msource
    )


def acknowledge_entries(c: Constants, a: Action, s: Server, m: AppendEntriesRequest, messages: Messages) -> After:
    """Acknowledge a request whose entries the log already holds, and adopt its commit index.

    As published, an old request can decrease the commit index, which the original notes is harmless: committed entries
    stay committed. With ``monotonic_commit`` it never decreases.
    """
    commit_index = max(s.commit_index, m.mcommit_index) if c.monotonic_commit else m.mcommit_index
    response = AppendEntriesResponse(
        "AppendEntriesResponse",
        s.current_term,
        True,
        mmatch_index=m.mprev_log_index + len(m.mentries),
        msource=a.server,
        mdest=m.msource,
    )
    return s._replace(commit_index=commit_index), reply(response, m, messages)


def handle_append_entries_response(c: Constants, a: Action, s: Server, messages: Messages) -> After:
    m = received(a)
    assert isinstance(m, AppendEntriesResponse)
    if m.mterm != s.current_term:
        raise Disabled("only a response of the server's own term is handled")
    if m.msuccess:
        s = s._replace(
            next_index=with_item(s.next_index, m.msource, m.mmatch_index + 1),
            match_index=with_item(s.match_index, m.msource, m.mmatch_index),
        )
    else:
        s = s._replace(next_index=with_item(s.next_index, m.msource, max(s.next_index[m.msource - 1] - 1, 1)))
    return s, without_message(m, messages)


def with_item(vector: tuple[int, ...], server: int, number: int) -> tuple[int, ...]:
    return (*vector[: server - 1], number, *vector[server:])


def drop_stale_response(c: Constants, a: Action, s: Server, messages: Messages) -> After:
    m = received(a)
    if m.mterm >= s.current_term:
        raise Disabled("only a response of an older term is dropped")
    return s, without_message(m, messages)


# Actions by name

SERVER_ACTIONS: dict[str, Callable[[Constants, Action, Server, Messages], After]] = {
    "Restart": restart,
    "Timeout": timeout,
    "RequestVote": request_vote,
    "BecomeLeader": become_leader,
    "ClientRequest": client_request,
    "AdvanceCommitIndex": advance_commit_index,
    "AppendEntries": append_entries,
    "UpdateTerm": update_term,
    "HandleRequestVoteRequest": handle_request_vote_request,
    "HandleRequestVoteResponse": handle_request_vote_response,
    "HandleAppendEntriesRequest": handle_append_entries_request,
    "HandleAppendEntriesResponse": handle_append_entries_response,
    "DropStaleResponse": drop_stale_response,
}

NETWORK_ACTIONS: dict[str, Callable[[Message, Messages], Messages]] = {
    "DuplicateMessage": with_message,
    "DropMessage": without_message,
}

RECEIVE: dict[str, tuple[str, ...]] = {
    "RequestVoteRequest": ("UpdateTerm", "HandleRequestVoteRequest"),
    "RequestVoteResponse": ("UpdateTerm", "DropStaleResponse", "HandleRequestVoteResponse"),
    "AppendEntriesRequest": ("UpdateTerm", "HandleAppendEntriesRequest"),
    "AppendEntriesResponse": ("UpdateTerm", "DropStaleResponse", "HandleAppendEntriesResponse"),
}
"""The actions that may handle a message, by its kind."""

ACTION_NAMES = (*SERVER_ACTIONS, *NETWORK_ACTIONS)


# Candidate actions


def candidate_actions(c: Constants, state: State) -> Iterator[Action]:
    for i in range(1, c.servers + 1):
        yield from local_candidates(c, i)
        yield from messaging_candidates(c, i, state.messages)
    yield from network_candidates(state.messages)


def local_candidates(c: Constants, i: int) -> Iterator[Action]:
    yield Action("Restart", i)
    yield Action("Timeout", i)
    yield Action("BecomeLeader", i)
    for value in range(1, c.values + 1):
        yield Action("ClientRequest", i, value=value)
    yield Action("AdvanceCommitIndex", i)


def messaging_candidates(c: Constants, i: int, messages: Messages) -> Iterator[Action]:
    for j in range(1, c.servers + 1):
        yield Action("RequestVote", i, peer=j)
        yield Action("AppendEntries", i, peer=j)
    for message, _ in messages:
        if message.mdest == i:
            for name in RECEIVE[message.mtype]:
                yield Action(name, i, message=message)


def network_candidates(messages: Messages) -> Iterator[Action]:
    for message, _ in messages:
        yield Action("DuplicateMessage", message=message)
        yield Action("DropMessage", message=message)
