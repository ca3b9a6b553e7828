"""The endpoint of incoming webhooks. A webhook is an API token that can only send texts to one chat."""

from __future__ import annotations

import hashlib
import re
from typing import Final

import trio

from impl.api import costs
from impl.api.endpoints.base import EndpointGroup, expect
from impl.api.parameters import HeaderTxnId, Webhook
from impl.api.routing import Operation
from impl.api.slack.layout import message_text
from impl.api.slack.mrkdwn import count_markers
from impl.api.slack.payload import SlackPayload, strict_json
from impl.api.slack.splitting import split
from impl.chat import commands
from impl.http import problems
from impl.http.limits import BATCH_MAX_BYTES
from impl.node import reasons
from impl.node.service import NotDone, OutcomeUnknown

MARKERS_PER_UNIT: Final = 4
"""The emphasis markers or lines whose translation costs one unit."""

WEBHOOK_ALIAS: Final = re.compile(r"/v1/webhooks/(?:hooks|notify)/(?P<token>[^/]+)")
"""The clients of Mattermost and of Apprise's API insert a segment before the token."""


class WebhookEndpoints(EndpointGroup):
    @Operation(
        "POST",
        "/v1/webhooks/{token}",
        problems=(problems.NOT_A_MEMBER, problems.UNKNOWN_CHAT),
        media_type="text/plain",
        body_max_bytes=BATCH_MAX_BYTES,
        to_json=strict_json,
        is_webhook=True,
        cost=costs.WEBHOOK,
    )
    async def post_to_webhook(self, webhook: Webhook, txn_id: HeaderTxnId, body: SlackPayload) -> bytes:
        """Post a message in Slack's format to a webhook's chat. The response is `ok`.

        The body may also be a form, with the fields or with the JSON in `payload`. A long text becomes several
        messages.
        """
        texts = await self._translate(body)
        if not texts:
            raise problems.invalid([("text", "the message is empty: send text, blocks or attachments")])
        markers = sum(count_markers(text) + text.count("\n") for text in texts)
        self._turn.raise_to(costs.batch_cost(texts) + markers // MARKERS_PER_UNIT)

        actor, chat = webhook
        sends = [commands.Send(actor, chat, _part_txn_id(txn_id, number), text) for number, text in enumerate(texts)]
        if len(sends) == 1:
            await self._execute(sends[0], commands.Posted)
        else:
            await self._post_parts(sends)
        return b"ok"  # senders compare it with Slack's response

    async def _post_parts(self, sends: list[commands.Send]) -> None:
        """Post the parts of a long text as a batch. Raises the first failure unless all are posted."""
        outcomes = await self._execute_in_slices(sends)
        for send, outcome in zip(sends, outcomes, strict=True):
            if isinstance(outcome, NotDone) and not all(isinstance(other, NotDone) for other in outcomes):
                raise OutcomeUnknown(f"only a part of the text is posted; repeat the request ({outcome})")
            if isinstance(outcome, Exception):
                raise outcome
            expect(send, outcome, commands.Posted)

    async def _translate(self, payload: SlackPayload) -> list[str]:
        """Convert a payload to the texts of messages, and deduct the time taken from the request's timeout.

        This runs on a thread, because dense markup takes tens of milliseconds. Raises ``NotDone`` on timeout.
        """
        began_s = trio.current_time()
        with trio.move_on_after(self._request_timeout_s):
            texts: list[str] = await self._context.markdown_thread(_texts_of, payload)
            self._request_timeout_s -= trio.current_time() - began_s
            if self._request_timeout_s > 0:
                return texts
        raise NotDone(reasons.OVERLOADED, "the node is busy formatting other texts")


def _texts_of(payload: SlackPayload) -> list[str]:
    fields = vars(payload) | (payload.model_extra or {})  # ``dict(payload)`` would call a field named "keys"
    return split(message_text(fields))


def _part_txn_id(txn_id: str, number: int) -> str:
    """Return the transaction id of a part of a text. The request's own id may be too long for a suffix."""
    if number == 0:
        return txn_id
    return f"{hashlib.sha256(txn_id.encode()).hexdigest()}.{number}"
