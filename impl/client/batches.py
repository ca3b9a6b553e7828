"""Sends many messages in few requests, and tracks the outcome of each.

A batch response holds an outcome for each message, which is classified like the response to a single send
(``impl.client.outcomes``). Messages that failed or have an unknown outcome are retried together, in order and with
their original transaction ids, until the deadline.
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
"""Retries one request until a timeout, and returns the last attempt, the number of attempts and the responding node's
id. Raises ``NotDone``, ``OutcomeUnknown`` or ``RequestInvalid``."""

Pause: TypeAlias = Callable[[int, float], Awaitable[bool]]
"""Backs off, given the number of attempts so far and the deadline. Returns False if there is no time for another
attempt."""


async def send_many(sends: Sequence[Send], run: Run, pause: Pause, timeout_s: float) -> list[Sent]:
    """Send one user's messages, with ``timeout_s`` per request. Raises ``Unsendable`` before anything is sent."""
    sent: list[Sent] = []
    for batch, request in list(requests_of_many(sends)):
        sent += await _send_batch(batch, request, run, pause, trio.current_time() + timeout_s)
    return sent


async def _send_batch(sends: Sequence[Send], request: Request, run: Run, pause: Pause, deadline: float) -> list[Sent]:
    sent: dict[int, Sent] = {}
    waiting = list(range(len(sends)))
    rounds = 0
    while True:
        for index, now in zip(waiting, await _ask(request, sends[0], len(waiting), run, deadline), strict=True):
            if _is_final(now) or not isinstance(sent.get(index), OutcomeUnknown):
                sent[index] = now  # otherwise an earlier attempt may have been applied
        waiting = [index for index in waiting if isinstance(sent[index], NotDone | OutcomeUnknown)]
        rounds += 1
        rate_limited = any(getattr(sent[index], "wait_s", 0) for index in waiting)
        if not waiting or rate_limited or not await pause(rounds, deadline):
            return [sent[index] for index in range(len(sends))]
        ((_, request),) = requests_of_many([sends[index] for index in waiting])


async def _ask(request: Request, sample: Send, count: int, run: Run, deadline: float) -> list[Sent]:
    """Send one batch request and return the outcome of each message. ``sample`` is any one of the messages."""
    try:
        attempt, attempts, node = await run(request, deadline - trio.current_time())
    except (NotDone, OutcomeUnknown, RequestInvalid) as error:
        return [error] * count
    if isinstance(attempt.value, Rejected):
        return [RequestRejected(attempt.value, attempts=attempts, node=node, detail=attempt.detail)] * count
    single = request_of(sample)
    return [_outcome_of(outcomes.of_response(single, *response), attempts, node) for response in attempt.value]


def _is_final(sent: Sent) -> bool:
    """Return whether this outcome holds regardless of earlier attempts."""
    return isinstance(sent, Posted) or (isinstance(sent, RequestRejected) and not hides_first_answer(sent.reply))


def _outcome_of(attempt: Attempt, attempts: int, node: int) -> Sent:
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
