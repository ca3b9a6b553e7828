"""The endpoint of incoming webhooks. A webhook is an API token that can only send texts to one chat."""

import hashlib
import re
from typing import Annotated, Final

import trio

from telegraft.impl.api import costs
from telegraft.impl.api.endpoints.base import EndpointGroup
from telegraft.impl.api.parameters import HeaderTxnId, RequestHead, Webhook
from telegraft.impl.api.routing import Operation
from telegraft.impl.api.slack.messages import texts_of
from telegraft.impl.api.slack.mrkdwn import count_markers
from telegraft.impl.api.slack.payload import SlackPayload, parse_payload
from telegraft.impl.chat import commands
from telegraft.impl.http import problems
from telegraft.impl.http.limits import BATCH_MAX_BYTES
from telegraft.impl.http.parser import Head
from telegraft.impl.node import reasons
from telegraft.impl.node.service import NotDone, OutcomeUnknown

MARKERS_PER_UNIT: Final = 4
"""The emphasis markers or lines whose translation costs one unit."""

WEBHOOK_ALIAS: Final = re.compile(r"/v1/webhooks/(?:hooks|notify)/(?P<token>[^/]+)")
"""The clients of Mattermost and of Apprise's API insert a segment before the token."""


def webhook_token(segment: str, head: Head) -> str:
    """Return the token, given the last segment of the path. Version 2 of Apprise's API moves it to a header."""
    return head.value_of("X-Apprise-Config-ID", "") if segment == "notify" else segment


class WebhookEndpoints(EndpointGroup):
    @Operation(
        "POST",
        "/v1/webhooks/{token}",
        problems=(problems.NOT_A_MEMBER, problems.UNKNOWN_CHAT),
        media_type="text/plain",
        body_max_bytes=BATCH_MAX_BYTES,
        is_webhook=True,
        cost=costs.WEBHOOK,
    )
    async def post_to_webhook(
        self, webhook: Webhook, txn_id: HeaderTxnId, head: RequestHead, body: Annotated[bytes, SlackPayload]
    ) -> bytes:
        """Post a message in Slack's format to a webhook's chat, under the webhook's label. The response is `ok`.

        The body may also be a form, with the fields or with the JSON in `payload`. A long text becomes several
        messages. For a body without visible text, only the names of its fields are posted.
        """
        texts = await self._translate(head, body)
        if not texts:
            raise problems.invalid([("text", "the message is empty: send text, blocks or attachments")])
        markers = sum(count_markers(text) + text.count("\n") for text in texts)
        self._turn.raise_to(costs.batch_cost(texts) + markers // MARKERS_PER_UNIT)

        actor, chat = webhook
        first, *rest = (commands.Send(actor, chat, _part_txn_id(txn_id, at), text) for at, text in enumerate(texts))
        await self._execute(first, commands.Posted)
        try:
            for send in rest:  # a batch would go on after the part that reveals a reused transaction id
                await self._execute(send, commands.Posted)
        except NotDone as error:
            raise OutcomeUnknown(f"only a part of the text is posted; repeat the request ({error})") from error
        return b"ok"  # senders compare it with Slack's response

    async def _translate(self, head: Head, body: bytes) -> list[str]:
        """Convert a body to the texts of messages, and deduct the time taken from the request's timeout.

        This runs on a thread, because a dense body takes tens of milliseconds. Raises ``Problem`` (400 or 422), and
        ``NotDone`` on timeout.
        """
        began_s = trio.current_time()
        with trio.move_on_after(self._request_timeout_s):
            texts: list[str] = await self._context.markdown_thread(_texts_of, head, body)
            self._request_timeout_s -= trio.current_time() - began_s
            if self._request_timeout_s > 0:
                return texts
        raise NotDone(reasons.OVERLOADED, "the node is busy formatting other texts")


def _texts_of(head: Head, body: bytes) -> list[str]:
    return texts_of(parse_payload(head, body))


def _part_txn_id(txn_id: str, number: int) -> str:
    """Return the transaction id of a part of a text. The request's own id may be too long for a suffix."""
    if number == 0:
        return txn_id
    return f"{hashlib.sha256(txn_id.encode()).hexdigest()}.{number}"
