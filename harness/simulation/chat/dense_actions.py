"""Defines operator actions that are cheap enough to repeat many times, that are wrong, or that stop halfway.

Their requests are judged by ``checks.membership`` and ``checks.operator_responses``. That nothing stays stuck afterward
is judged by the end of the run, in which every machine must become a member, and every node idle.
"""

import math
from collections.abc import Awaitable, Callable
from contextlib import suppress
from copy import copy
from functools import partial
from random import Random
from typing import Any

import httpx2
import trio

from telegraft.harness.simulation.chat.operators import OPERATOR_ACTIONS, Actions, Operator, note_action
from telegraft.harness.simulation.cluster.machines import MAX_MACHINES
from telegraft.harness.simulation.faults.injection import Injection
from telegraft.harness.simulation.runtime.scheduler import wait_out
from telegraft.impl.client.http.connections import open_http
from telegraft.impl.client.operator import REQUEST_TIMEOUT_S, Json, OperatorError

CHANGES = "/v1/cluster/changes"

MISTAKES = (
    "a voter that is not a member",
    "a member twice",
    "a voter twice",
    "another incarnation of a voter",
    "a malformed incarnation",
    "a voter that was never a learner",
    "an earlier index",
    "another term",
)
"""What can be wrong with a change. An action chooses by its seed, so consecutive seeds make every mistake."""

ABANDONED = ("replace-disk", "change-role", "transfer", "inspect")
"""The actions that an operator gives up, also chosen by the seed."""

MOVE_RETRY_S = 0.1
MOVE_ATTEMPT_S = 1.0

STRANGER = MAX_MACHINES + 1
"""The id of no machine."""


def _unchanged(operator: Operator) -> Json:
    """Return a request for the committed members and voters. Asking a node for them would take a heartbeat."""
    configuration = operator.responses.configuration
    index, term = operator.responses.configuration_entry
    members = [
        {"node_id": member.node_id, "incarnation": str(member.incarnation), "peer": member.peer, "url": member.url}
        for member in configuration.members
    ]
    return {"expected_index": index, "expected_term": term, "members": members, "voters": list(configuration.voters)}


async def _post_once(injection: Injection, operator: Operator, path: str, body: Json) -> bool:
    """Send a request to a running member without retries, and return whether it succeeds."""
    api = operator.admin(injection).api
    api.leader_timeout_s = 0.0
    with suppress(OperatorError):
        await api.post(path, body)
        return True
    return False


async def _change_voters(injection: Injection, operator: Operator) -> None:
    """Request other voters. Sometimes send the request twice, or undo it at once."""
    random = injection.random
    request = _unchanged(operator)
    ids = [member["node_id"] for member in request["members"]]
    voters_before = request["voters"]
    request["voters"] = sorted(random.sample(ids, random.randint(min(2, len(ids)), len(ids))))
    if random.random() < 0.7:
        request["expected_term"] = 0  # any leader accepts this, also after a snapshot
    request["force"] = random.random() < 0.5

    note_action(injection, f"{'forces' if request['force'] else 'requests'} the voters {request['voters']}")
    injection.count()
    async with trio.open_nursery() as nursery:
        if random.random() < 0.2:
            nursery.start_soon(_post_once, injection, operator, CHANGES, request)
        is_done = await _post_once(injection, operator, CHANGES, request)

    if is_done and random.random() < 0.3:
        note_action(injection, f"requests the voters {voters_before} again")
        await _post_once(injection, operator, CHANGES, _unchanged(operator) | {"voters": voters_before})


async def _request_transfer(injection: Injection, operator: Operator) -> None:
    """Request a transfer to any node, even to the leader, a learner or one that is down."""
    target = injection.random.choice((0, *injection.cluster.machines))
    note_action(injection, f"requests a transfer to {f'node {target}' if target else 'any node'}")
    injection.count()
    await _post_once(injection, operator, "/v1/cluster/transfer", {"target": target})


def _with_mistake(request: Json, mistake: str) -> Json:
    members = request["members"]
    voters = request["voters"]
    voter = next(member for member in members if member["node_id"] == voters[0])
    others = [member for member in members if member is not voter]
    stranger = {"node_id": STRANGER, "incarnation": "2", "peer": "", "url": ""}
    changes: dict[str, Json] = {
        "a voter that is not a member": {"voters": [*voters, STRANGER]},
        "a member twice": {"members": [*members, voter]},
        "a voter twice": {"voters": [*voters, voters[0]]},
        "another incarnation of a voter": {"members": [*others, voter | {"incarnation": "2"}]},
        "a malformed incarnation": {"members": [*others, voter | {"incarnation": str(2**63)}]},
        "a voter that was never a learner": {"members": [*members, stranger], "voters": [*voters, STRANGER]},
        "an earlier index": {"expected_index": request["expected_index"] - 1},
        "another term": {"expected_term": request["expected_term"] + 1},
    }
    return request | {"expected_term": 0} | changes[mistake]


async def _request_wrong_change(injection: Injection, operator: Operator) -> None:
    mistake = MISTAKES[injection.fault.seed % len(MISTAKES)]
    request = _with_mistake(_unchanged(operator), mistake) | {"force": injection.random.random() < 0.3}
    note_action(injection, f"requests a change with {mistake}")
    injection.count()
    if await _post_once(injection, operator, CHANGES, request):
        injection.journal.fail("operator-response", f"a change with {mistake} is reported as done")


class _Interrupting(httpx2.AsyncBaseTransport):
    """Ends the operator's command during one of its first requests, or loses the response to that request."""

    def __init__(self, inner: httpx2.AsyncBaseTransport, random: Random) -> None:
        self.scope = trio.CancelScope()
        self.has_struck = False
        self._inner = inner
        self._remaining = random.choice((1, 2, 2, 2, 3, 4, 5, 6, 8))
        self._lifetime_s = random.choice((None, None, 0.002, 0.02, 0.1))

    async def handle_async_request(self, request: httpx2.Request) -> httpx2.Response:
        self._remaining -= 1
        if self._remaining != 0:
            return await self._inner.handle_async_request(request)

        self.has_struck = True
        if self._lifetime_s is None:
            await self._inner.handle_async_request(request)
            raise httpx2.ReadError("the response is lost")
        self.scope.relative_deadline = self._lifetime_s
        return await self._inner.handle_async_request(request)


async def _abandon(injection: Injection, operator: Operator) -> None:
    """Interrupt an action. If that leaves its target outside of the cluster, run the commands that add it again."""
    kind = ABANDONED[injection.fault.seed % len(ABANDONED)]
    transport = _Interrupting(operator.responses, injection.random)
    interrupted = copy(operator)
    interrupted.http = open_http(REQUEST_TIMEOUT_S, transport)
    interrupted.http.headers = operator.http.headers
    with transport.scope, suppress(OperatorError):
        await OPERATOR_ACTIONS[kind](injection, interrupted)

    if transport.has_struck:
        note_action(injection, f"has been interrupted in its {kind}")
        injection.count()
    if not operator.is_member(injection.target):
        await operator.enroll(injection.target, injection)


async def _add_dead_node(injection: Injection, operator: Operator) -> None:
    """Give a learner a new disk, add it before it runs, and try to promote it. It starts when the action ends."""
    configuration = operator.responses.configuration
    voters = (*configuration.voters, *configuration.outgoing)
    machines = [machine for machine in injection.cluster.machines.values() if machine.node_id not in voters]
    if not machines:
        return

    machine = injection.random.choice(machines)
    if configuration.member(machine.node_id):
        note_action(injection, f"removes node {machine.node_id}")
        await operator.admin(injection).remove(machine.node_id)
    if operator.responses.configuration.member(machine.node_id):
        return  # another action has added it again

    with injection.supervisor.holding(machine):
        machine.kill()
        machine.format(joins=True)
        request: dict[str, Any] = _unchanged(operator) | {"expected_term": 0}
        address = {"peer": machine.config().reply_to, "url": machine.url}
        request["members"].append({"node_id": machine.node_id, "incarnation": str(machine.incarnation), **address})
        note_action(injection, f"adds node {machine.node_id} with a new disk, but does not start it")
        injection.count()
        if await _post_once(injection, operator, CHANGES, request):
            request = _unchanged(operator) | {"expected_term": 0, "force": injection.random.random() < 0.5}
            request["voters"] = sorted({*request["voters"], machine.node_id})
            await _post_once(injection, operator, CHANGES, request)
        await trio.sleep(injection.fault.duration_s)

    if not operator.is_member(machine):
        await operator.enroll(machine, injection)


async def _move(injection: Injection, operator: Operator) -> None:
    """Restart a member at another peer address, once the cluster can spare it, and tell the cluster."""
    machine = injection.target
    model = injection.cluster.fault_model
    await wait_out(lambda: not model.can_spare(machine), math.inf)
    if not operator.is_member(machine):
        return

    with injection.supervisor.holding(machine):
        machine.kill()
        machine.moves += 1
        note_action(injection, f"moves {injection.target_name} to {machine.peer_address}")
    injection.count()

    async def announce() -> None:
        while model.is_moving(machine):
            await trio.sleep(MOVE_RETRY_S)
            with suppress(OperatorError), trio.move_on_after(MOVE_ATTEMPT_S):
                await operator.admin().add(machine.url, learner=True)

    injection.cluster.nursery.start_soon(announce)  # the end of the faults does not cancel it


async def _in_turn(
    action: Callable[[Injection, Operator], Awaitable[None]], injection: Injection, operator: Operator
) -> None:
    """Run an action after the earlier ones have ended, or now and then in a race with them."""
    if injection.random.random() < 0.15:
        await action(injection, operator)
        return
    async with operator.turn:
        await action(injection, operator)


DENSE_ACTIONS: Actions = {
    "change-voters": partial(_in_turn, _change_voters),
    "request-transfer": _request_transfer,
    "wrong-change": partial(_in_turn, _request_wrong_change),
    "abandoned-action": _abandon,
    "dead-joiner": _add_dead_node,
    "move": _move,
}

# A dead joiner needs a learner, and only some cycles have a move.
COVERAGE = tuple(f"operator: {kind}" for kind in DENSE_ACTIONS if kind not in ("dead-joiner", "move"))

ALL_ACTIONS: Actions = OPERATOR_ACTIONS | DENSE_ACTIONS
"""All actions that a plan can name. General plans draw only ``OPERATOR_ACTIONS``."""
