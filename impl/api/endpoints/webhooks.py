"""The endpoint of incoming webhooks. A webhook is an API token that can only send texts to one chat."""

from __future__ import annotations

from typing import Final

import trio

from impl.api import costs
from impl.api.endpoints.base import EndpointGroup
from impl.api.parameters import HeaderTxnId, Webhook
from impl.api.routing import Operation
from impl.api.slack.layout import message_text
from impl.api.slack.payload import SlackPayload, strict_json
from impl.chat import commands
from impl.http import problems
from impl.http.limits import BATCH_MAX_BYTES
from impl.node import reasons
from impl.node.service import NotDone

MARKERS_PER_UNIT: Final = 4
"""The emphasis markers whose translation costs one unit."""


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

        The JSON may also be the field `payload` of a URL-encoded form. A long message is truncated.
        """
        text = await self._translate(body)
        if not text:
            raise problems.invalid([("text", "the message is empty: send text, blocks or attachments")])
        markers = sum(map(text.count, "*_~"))
        self._turn.raise_to(costs.text_cost(text) + markers // MARKERS_PER_UNIT)

        actor, chat = webhook
        await self._execute(commands.Send(actor, chat, txn_id, text), commands.Posted)
        return b"ok"  # senders compare it with Slack's response

    async def _translate(self, payload: SlackPayload) -> str:
        """Convert a Slack payload to a message text, and deduct the time taken from the request's timeout.

        This runs on a thread, because dense markup takes tens of milliseconds. Raises ``NotDone`` on timeout.
        """
        began_s = trio.current_time()
        with trio.move_on_after(self._request_timeout_s):
            text: str = await self._context.markdown_thread(message_text, payload)
            self._request_timeout_s -= trio.current_time() - began_s
            if self._request_timeout_s > 0:
                return text
        raise NotDone(reasons.OVERLOADED, "the node is busy formatting other texts")
