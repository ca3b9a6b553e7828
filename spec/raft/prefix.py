"""Runs the script that leads to the first state of a directed model (``Constants.prefix``).

Some situations lie too deep for an exhaustive search from empty logs. A directed model takes ordinary steps of the
specification to a state near one, and explores every behavior from there. Steps are separated by semicolons:

    Timeout 1                an action: its name, its server and its arguments
    AppendEntries 1 2 0 1
    1>2                      server 2 receives the first message from server 1
    1>2>1                    the same, and then server 1 receives the first message from server 2
    1x3                      the first message from server 1 to server 3 is lost

In a script any server may stand for election, any message may be lost, and no bound applies.
"""

from ast import literal_eval
from collections.abc import Iterator
from itertools import pairwise

from telegraft.spec.language import Disabled
from telegraft.spec.raft.cluster_steps import cluster_step
from telegraft.spec.raft.constants import Constants
from telegraft.spec.raft.server_actions import new_server
from telegraft.spec.raft.state import NOBODY, Action, Command, History, Message, State


def empty_cluster(constants: Constants) -> State:
    """Return the state in which all servers are followers with empty logs."""
    clocks = (0,) * constants.servers if constants.features.leases else ()
    return State((new_server(constants),) * constants.servers, (), History(clocks=clocks))


def after_prefix(constants: Constants) -> State:
    """Return the state at the end of the prefix. Its faults and requests do not count toward the bounds."""
    state = prefix_steps(constants)[-1][2]
    return state._replace(history=state.history._replace(restarts=0, losses=0, requests=0))


def prefix_steps(constants: Constants) -> list[tuple[State, Action, State]]:
    """Return each step of the prefix as (before, action, after). Raise ``Disabled`` if one cannot be taken."""
    unrestricted = constants._replace(standing=(), features=constants.features._replace(losses=True))
    state = empty_cluster(constants)
    steps = []
    for number, text in enumerate(_single_steps(constants.prefix), 1):
        try:
            action = _action(constants, text, state)
            after = cluster_step(unrestricted, state, action)
        except Disabled as guard:
            raise Disabled(f"step {number} of the prefix, {text}, is not enabled: {guard}") from None
        steps.append((state, action, after))
        state = after
    return steps


def _single_steps(script: str) -> Iterator[str]:
    for text in map(str.strip, script.split(";")):
        if ">" in text:
            yield from map(">".join, pairwise(text.split(">")))
        elif text:
            yield text


def _action(constants: Constants, text: str, state: State) -> Action:
    if ">" in text:
        message = _first_message(state, *text.split(">"))
        return Action("Receive", message.dest, (message,))
    if text[0].isdigit():
        return Action("DropMessage", NOBODY, (_first_message(state, *text.split("x")),))
    name, server, *arguments = text.split()
    values = tuple(map(literal_eval, arguments))
    if name == "ClientRequest" and constants.features.sessions:
        values = tuple(Command(1, number) for number in values)
    return Action(name, int(server), values)


def _first_message(state: State, source: str, dest: str) -> Message:
    for message in state.messages:
        if (message.source, message.dest) == (int(source), int(dest)):
            return message
    raise Disabled(f"no message is in flight from {source} to {dest}")
