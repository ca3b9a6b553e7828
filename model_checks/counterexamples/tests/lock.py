"""A small specification for testing traces: servers that ask each other for a lock, with injected bugs.

Theory of operation
-------------------
Server 1 has the token. A server that wants it asks another one; a server that has it and does not use it gives it away
with its count of uses, and who uses it writes the count into its log. The network may lose and double messages.

Bugs, as constants: ``keeps_token`` (who gives the token away keeps it, so two servers hold the lock at once) and
``forgets_log`` (an entry of the log is overwritten).
"""

from collections.abc import Iterator, Sequence
from enum import Enum
from typing import NamedTuple

from telegraft.spec.language import (
    Always,
    Disabled,
    EachPair,
    EachServer,
    EachServerStep,
    EachStep,
    Eventually,
    Property,
    Sometimes,
)


class Constants(NamedTuple):
    servers: int = 2
    max_uses: int = 2
    lossy: bool = False
    keeps_token: bool = False
    forgets_log: bool = False


class Role(Enum):
    IDLE = 1
    WAITING = 2
    HOLDING = 3


class Entry(NamedTuple):
    use: int
    by: int


class Server(NamedTuple):
    role: Role
    uses: int | None  # the token's count of uses; None without the token
    asked: frozenset[int]
    log: tuple[Entry, ...]


class Request(NamedTuple):
    source: int
    dest: int


class Token(NamedTuple):
    source: int
    dest: int
    uses: int


class State(NamedTuple):
    servers: tuple[Server, ...]
    messages: tuple[Request | Token, ...]


class Ask(NamedTuple):
    server: int
    other: int


class Give(NamedTuple):
    server: int
    message: Request


class Take(NamedTuple):
    message: Token


class Use(NamedTuple):
    server: int


class Leave(NamedTuple):
    server: int


class Drop(NamedTuple):
    message: Request


class Duplicate(NamedTuple):
    message: Request


Action = Ask | Give | Take | Use | Leave | Drop | Duplicate


def initial(constants: Constants) -> Iterator[State]:
    without = Server(Role.IDLE, None, frozenset(), ())
    yield State((without._replace(uses=0), *[without] * (constants.servers - 1)), ())


def actions(constants: Constants, state: State) -> Iterator[Action]:
    for action in candidates(constants, state):
        try:
            step(constants, state, action)
        except Disabled:
            continue
        yield action


def candidates(constants: Constants, state: State) -> Iterator[Action]:
    ids = range(1, constants.servers + 1)
    yield from (Ask(server, other) for server in ids for other in ids if other != server)
    yield from (Use(server) for server in ids)
    yield from (Leave(server) for server in ids)
    for message in sorted(set(state.messages), key=repr):
        if isinstance(message, Token):
            yield Take(message)
            continue
        yield from (Give(server, message) for server in ids)
        if constants.lossy:
            yield Drop(message)
            yield Duplicate(message)


def step(constants: Constants, state: State, action: Action) -> State:
    match action:
        case Ask(server, other):
            me = _server(state, server)
            if me.uses is not None:
                raise Disabled("server has no token yet")
            if other in me.asked:
                raise Disabled("server has not asked the other one yet")
            waiting = me._replace(role=Role.WAITING, asked=me.asked | {other})
            return _sent(_with(state, server, waiting), Request(server, other))
        case Give(server, message):
            me = _server(state, server)
            _in_flight(state, message)
            if message.dest != server:
                raise Disabled("the request is for this server")
            if me.uses is None:
                raise Disabled("server has the token")
            if me.role is Role.HOLDING:
                raise Disabled("server does not use the token")
            kept = me.uses if constants.keeps_token else None
            return _sent(
                _with(_taken(state, message), server, me._replace(uses=kept)),
                Token(server, message.source, me.uses),
            )
        case Take(token):
            _in_flight(state, token)
            me = _server(state, token.dest)
            return _with(_taken(state, token), token.dest, me._replace(uses=token.uses, asked=frozenset()))
        case Use(server):
            me = _server(state, server)
            if me.uses is None:
                raise Disabled("server has the token")
            if me.role is Role.HOLDING:
                raise Disabled("server does not use the token yet")
            entry = Entry(me.uses + 1, server)
            log = (entry,) if constants.forgets_log else (*me.log, entry)
            return _with(state, server, me._replace(role=Role.HOLDING, uses=me.uses + 1, log=log))
        case Leave(server):
            me = _server(state, server)
            if me.role is not Role.HOLDING:
                raise Disabled("server uses the token")
            return _with(state, server, me._replace(role=Role.IDLE))
        case Drop(message):
            _in_flight(state, message)
            source = _server(state, message.source)
            lost = _taken(state, message)
            return _with(lost, message.source, source._replace(asked=source.asked - {message.dest}))
        case Duplicate(message):
            _in_flight(state, message)
            if state.messages.count(message) > 1:
                raise Disabled("the message is there once")
            return _sent(state, message)


def properties(constants: Constants) -> Sequence[Property]:
    return (
        EachPair("MutualExclusion", "Dijkstra 1965", _one_holds),
        Always("OneToken", "this specification", _one_token),
        EachServer("HolderHasToken", "this specification", _holder_has_token),
        EachServerStep("LogOnlyGrows", "this specification", _log_grows),
        EachStep("OneWritesAtATime", "this specification", _one_writes),
        Sometimes("Server2Holds", "this specification", lambda _, s: s.servers[1].role is Role.HOLDING),
        Eventually("WaitingIsServed", "this specification", _somebody_waits, _nobody_waits, _fair),
    )


def within(constants: Constants, state: State) -> str | None:
    return "max_uses" if max((s.uses or 0) for s in state.servers) > constants.max_uses else None


def _one_holds(constants: Constants, id_: int, one: Server, other_id: int, other: Server) -> bool:
    return not (one.role is Role.HOLDING and other.role is Role.HOLDING)


def _one_token(constants: Constants, state: State) -> bool:
    held = sum(server.uses is not None for server in state.servers)
    return held + sum(isinstance(message, Token) for message in state.messages) == 1


def _holder_has_token(constants: Constants, id_: int, server: Server) -> bool:
    return server.role is not Role.HOLDING or server.uses is not None


def _log_grows(constants: Constants, id_: int, before: Server, action: Action, after: Server) -> bool:
    return after.log[: len(before.log)] == before.log


def _one_writes(constants: Constants, before: State, action: Action, after: State) -> bool:
    return sum(old.log != new.log for old, new in zip(before.servers, after.servers, strict=True)) <= 1


def _somebody_waits(constants: Constants, state: State) -> bool:
    return any(server.role is Role.WAITING for server in state.servers)


def _nobody_waits(constants: Constants, state: State) -> bool:
    return not _somebody_waits(constants, state)


def _fair(constants: Constants, action: Action) -> str | None:
    return type(action).__name__ if isinstance(action, Give | Take | Leave) else None


def _server(state: State, id_: int) -> Server:
    if not 1 <= id_ <= len(state.servers):
        raise Disabled(f"there is a server {id_}")
    return state.servers[id_ - 1]


def _with(state: State, id_: int, server: Server) -> State:
    return state._replace(servers=(*state.servers[: id_ - 1], server, *state.servers[id_:]))


def _in_flight(state: State, message: Request | Token) -> None:
    if message not in state.messages:
        raise Disabled("the message is in flight")


def _sent(state: State, message: Request | Token) -> State:
    return state._replace(messages=tuple(sorted((*state.messages, message), key=repr)))


def _taken(state: State, message: Request | Token) -> State:
    rest = list(state.messages)
    rest.remove(message)
    return state._replace(messages=tuple(rest))
