"""Many messages in few requests, and the outcome of each.

Theory of operation
-------------------
The answer to such a request has an outcome for each message, which is classified as the answer to a request for that
message alone (``impl.client.outcomes``). Messages that were not done, or whose outcome is unknown, are sent again
together, in their order and under their own transaction ids, until the time is up.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from typing import TypeAlias

import trio

from impl.chat.commands import Posted, Rejected, Send
from impl.chat.commands.replies import hides_first_answer
from impl.client import outcomes
from impl.client.errors import NotDone, OutcomeUnknown, RequestInvalid, RequestRejected
from impl.client.outcomes import Attempt, AttemptOutcome
from impl.client.requests import Request, request_of, requests_of_many

Sent: TypeAlias = Posted | RequestRejected | NotDone | OutcomeUnknown | RequestInvalid
"""The outcome of one message: what ``Client.send`` would return or raise."""

Run: TypeAlias = Callable[[Request, float], Awaitable[tuple[Attempt, int, int]]]
"""Makes attempts at one request for some seconds. Returns the last attempt, their number, and the id of the node that
answered. Raises ``NotDone``, ``OutcomeUnknown`` or ``RequestInvalid``."""

Pause: TypeAlias = Callable[[int, float], Awaitable[bool]]
"""Waits before another attempt. Takes the number of attempts so far and the deadline; returns False if there is no time
for another."""


async def send_many(sends: Sequence[Send], run: Run, pause: Pause, timeout_s: float) -> list[Sent]:
    """Send messages of one user. ``timeout_s`` is the time for each request. Raises ``Unsendable`` before anything is
    sent."""
    sent: list[Sent] = []
    for together, request in list(requests_of_many(sends)):
        sent += await _send_together(together, request, run, pause, trio.current_time() + timeout_s)
    return sent


async def _send_together(
    sends: Sequence[Send], request: Request, run: Run, pause: Pause, deadline: float
) -> list[Sent]:
    sent: dict[int, Sent] = {}
    waiting = list(range(len(sends)))
    rounds = 0
    while True:
        for place, now in zip(waiting, await _ask(request, sends[0], len(waiting), run, deadline), strict=True):
            if _is_final(now) or not isinstance(sent.get(place), OutcomeUnknown):
                sent[place] = now  # otherwise an earlier attempt may have been carried out
        waiting = [place for place in waiting if isinstance(sent[place], NotDone | OutcomeUnknown)]
        rounds += 1
        refused_for_longer = any(getattr(sent[place], "wait_s", 0) for place in waiting)
        if not waiting or refused_for_longer or not await pause(rounds, deadline):
            return [sent[place] for place in range(len(sends))]
        ((_, request),) = requests_of_many([sends[place] for place in waiting])


async def _ask(request: Request, like: Send, count: int, run: Run, deadline: float) -> list[Sent]:
    """The outcome of each message in one request; ``like`` is one of the messages."""
    try:
        attempt, attempts, node = await run(request, deadline - trio.current_time())
    except (NotDone, OutcomeUnknown, RequestInvalid) as error:
        return [error] * count
    if isinstance(attempt.value, Rejected):
        return [RequestRejected(attempt.value, attempts=attempts, node=node, detail=attempt.detail)] * count
    alone = request_of(like)
    return [_sent(outcomes.of_response(alone, *response), attempts, node) for response in attempt.value]


def _is_final(sent: Sent) -> bool:
    """Whether this is the outcome, whatever became of earlier attempts."""
    return isinstance(sent, Posted) or (isinstance(sent, RequestRejected) and not hides_first_answer(sent.reply))


def _sent(attempt: Attempt, attempts: int, node: int) -> Sent:
    match attempt.outcome:
        case AttemptOutcome.REPLY if isinstance(attempt.value, Rejected):
            return RequestRejected(attempt.value, attempts=attempts, node=node, detail=attempt.detail)
        case AttemptOutcome.REPLY:
            assert isinstance(attempt.value, Posted)
            return attempt.value
        case AttemptOutcome.INVALID:
            return RequestInvalid(attempt.status, attempt.problem or {}, attempts=attempts, node=node)
        case AttemptOutcome.NOT_DONE:
            return NotDone(attempt.reason, attempt.detail, attempts=attempts, node=node)
        case AttemptOutcome.UNKNOWN:
            return OutcomeUnknown(attempt.detail, attempts=attempts, node=node)
