"""Describes a payload without visible text by the names of its fields, so that an alert is not lost.

Any value may be a secret. That includes the keys of a nested object, which are often ids, addresses or tokens.
"""

import re
from typing import Any, Final

MAX_NAMES: Final = 30
MAX_NAME_CHARACTERS: Final = 30

SETTINGS: Final = frozenset(
    {"channel", "username", "as_user", "thread_ts", "ts", "callback_id", "response_type", "attachment_type", "tts"}
    | {"icon", "icon_emoji", "icon_url", "avatar_url", "author_icon", "footer_icon", "thumb_url", "activityImage"}
    | {"mrkdwn", "mrkdwn_in", "markdown", "parse", "link_names", "unfurl_links", "unfurl_media", "color", "themeColor"}
    | {"replace_original", "delete_original", "reply_broadcast", "@type", "@context", "contentType"}
)
"""A payload that has only these is an empty message in a known format, and no alert."""

_PLAIN_NAME: Final = re.compile(r"\w[\w .-]*")
"""It cannot end a code span, notify anyone, or be a URL or an email address."""


def describe_fields(payload: dict[str, Any]) -> str:
    """Return the Markdown that stands for a payload, or an empty string if the payload is empty."""
    if not has_content(payload):
        return ""

    # A form spells the nested field ``{"env": {"KEY": ...}}`` as ``env[KEY]``.
    names = dict.fromkeys(key.partition("[")[0].strip() for key, value in payload.items() if has_content(value))
    plain = [name for name in names if len(name) <= MAX_NAME_CHARACTERS and _PLAIN_NAME.fullmatch(name)]
    listed = [f"`{name}`" for name in plain[:MAX_NAMES]]
    if unlisted := len(names) - len(listed):
        listed.append(f"{unlisted:,} not listed")
    return (
        f"This webhook received a request without visible text. Its fields: {', '.join(listed)}.\n"
        "Their values are not posted, because they may be secret. Look up the event in the tool that sent it, and set "
        "that tool to Slack's format, or to a template with the field `text`."
    )


def has_content(value: Any) -> bool:
    """Return whether a value holds more than settings and blanks. The parser has limited the depth."""
    if isinstance(value, dict):
        return any(has_content(item) for key, item in value.items() if key.rstrip() not in SETTINGS)
    if isinstance(value, list):
        return any(map(has_content, value))
    # A bare secret in Base64 reads as a form, with the secret as a name and its padding as the value.
    return value is not None and str(value).strip() not in ("", "=")
