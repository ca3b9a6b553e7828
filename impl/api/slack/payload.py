"""The body of a request to a webhook. Senders cannot be changed, so it is read more leniently than other bodies."""

from __future__ import annotations

import json
import re
from typing import Any, Final
from urllib.parse import unquote_to_bytes

from pydantic import ConfigDict, Field

from impl.api.schemas import Body

_FORM_FIELD: Final = re.compile(rb"(?:^|&)payload=([^&]*)")


class SlackPayload(Body):
    """A message in the format of Slack's incoming webhooks. Other fields are ignored."""

    model_config = ConfigDict(extra="ignore")

    text: str | None = Field(None, description="In Slack's mrkdwn. Not shown if `blocks` has text.")
    mrkdwn: Any = Field(None, description="`false` if `text` is plain text.")
    blocks: list[Any] | None = Field(None, description="Block Kit blocks.")
    attachments: list[Any] | None = Field(None, description="Slack's secondary attachments, not files.")


def strict_json(body: bytes) -> bytes:
    """Return the JSON in a body or in its form field ``payload``, without the flaws of JSON that a script has pasted
    together: raw line breaks, repeated keys and halves of surrogate pairs.

    The content decides, not ``Content-Type``, because ``curl -d`` declares any body a form.
    """
    if not body.lstrip().startswith(b"{") and (field := _FORM_FIELD.search(body)):
        body = unquote_to_bytes(field[1].replace(b"+", b" "))
    try:
        return json.dumps(json.loads(body, strict=False), ensure_ascii=False).encode(errors="replace")
    except (ValueError, RecursionError):
        return body  # the strict parser says what is wrong
