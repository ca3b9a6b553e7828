"""Selects the fields of a payload that Slack, Mattermost, Discord, Teams or Apprise would display.

Those services ignore all other fields, so senders put their context there, secrets included. A name is visible only in
its place: ``value`` is the text of an attachment's field, but the private data of a button.
"""

from typing import Any, Final, TypeAlias

from telegraft.impl.api.slack import colors
from telegraft.impl.api.slack.field_names import has_content

Fields: TypeAlias = dict[str, str]
"""The visible keys of an object, each with the kind of its value. A list may stand for any value."""


def _fields(**keys_by_kind: str) -> Fields:
    return {key: kind for kind, keys in keys_by_kind.items() for key in keys.split()}


_FIELDS: Final[dict[str, Fields]] = {
    "text": {},
    "label": _fields(text="text"),
    "message": _fields(
        text="text pretext fallback title title_link footer message summary thread_name mrkdwn",
        hidden="Message",  # Amazon SNS has it, beside other text
        block="blocks",
        field="fields",
        attachment="attachments",
        file="files",
        props="props",
        embed="embeds",
        component="components",
        poll="poll",
        section="sections",
        action="potentialAction",
    ),
    "field": _fields(label="title name text", text="value"),
    "file": {},
    # Slack and Mattermost
    "attachment": _fields(
        text="color title_link author_name author_link image_url fallback",
        label="pretext title text footer",
        field="fields",
        block="blocks actions",
        card="content",
    ),
    "block": _fields(
        text="type url",
        block="title subtitle text description fields elements rows accessory",
        style="style",
    ),
    "style": _fields(text="bold italic strike code"),
    "props": _fields(text="card", attachment="attachments"),
    # Discord
    "embed": _fields(
        text="color title url description timestamp",
        label="footer",
        field="fields",
        link="author provider image thumbnail video",
    ),
    "link": _fields(text="name url"),
    "component": _fields(text="content label description url", component="components accessory", media="items media"),
    "media": _fields(text="description url", media="media"),
    "poll": _fields(label="question poll_media", poll="answers"),
    # Teams
    "section": _fields(
        text="title text activityTitle activitySubtitle activityText",
        field="facts",
        image="images heroImage",
        action="potentialAction",
    ),
    "image": _fields(text="title image"),
    "action": _fields(text="name uri", action="targets actions"),
    "card": _fields(
        text="type color title subtitle text label altText codeSnippet",
        card="body columns items rows cells inlines actions buttons selectAction card",
        link="images",
        field="facts",
        section="sections",
        action="potentialAction",
    ),
}
"""By kind of object. They include the few settings that affect the formatting."""

_FIELDS_BY_TYPE: Final[dict[tuple[str, str], Fields]] = {
    ("message", "AdaptiveCard"): _fields(card="body actions"),
    ("block", "image"): _fields(text="alt_text image_url", link="slack_file"),
    ("block", "video"): _fields(text="alt_text title_url video_url author_name provider_name"),
    ("block", "card"): _fields(block="body hero_image actions"),
    ("block", "plan"): _fields(block="tasks"),
    ("block", "task_card"): _fields(block="details output sources", text="status"),
    ("block", "input"): _fields(label="label hint"),
    ("block", "checkboxes"): _fields(block="options"),
    ("block", "radio_buttons"): _fields(block="options"),
    ("block", "rich_text_list"): _fields(text="style offset"),
    ("block", "emoji"): _fields(text="name"),
    ("block", "user"): _fields(text="user_id"),
    ("block", "usergroup"): _fields(text="usergroup_id"),
    ("block", "channel"): _fields(text="channel_id"),
    ("block", "broadcast"): _fields(text="range"),
    ("block", "date"): _fields(text="fallback"),
    ("action", "ViewAction"): _fields(text="target"),
    ("card", "Image"): _fields(text="url"),
    ("card", "Action.OpenUrl"): _fields(text="url"),
    ("card", "openUrl"): _fields(text="value"),
    ("card", "messageBack"): _fields(hidden="text"),
    ("card", "Action.Http"): _fields(hidden="body"),
}
"""Further fields, by kind of object and its ``type`` or ``@type``."""

_FILE_FIELDS: Final = _fields(text="filename base64")

_TEXT_KINDS: Final = frozenset({"text", "label", "block", "card"})
"""The kinds for which a string or a number is visible."""


def visible_part(payload: dict[str, Any]) -> dict[str, Any]:
    """Return a copy of a payload with only its visible fields."""
    visible: dict[str, Any] = _select(payload, "message")
    if _has_only_foreign_fields(payload, visible):
        return {}
    for key in ("color", "themeColor"):
        if colors.symbol_of(payload.get(key)):
            visible[key] = payload[key]
    if colors.symbol_of_name(payload.get("type")):
        visible["type"] = payload["type"]
    return visible


def _has_only_foreign_fields(payload: dict[str, Any], visible: dict[str, Any]) -> bool:
    """Return whether ``fields`` is all that a payload shows, and none is Slack's. Forms are reported that way."""
    keys = [key for key in visible if key.rstrip().lower() == "fields"]
    if not keys or has_content(visible | dict.fromkeys(keys)):
        return False
    return not any(_has_slack_field(payload[key]) for key in keys)


def _has_slack_field(value: Any) -> bool:
    """Return whether a value has a field with a title, or with no label at all."""
    if isinstance(value, list):
        return any(map(_has_slack_field, value))
    if not isinstance(value, dict):
        return False
    keys = {key.lower() for key in value}
    return "title" in keys or keys - {"short"} == {"value"}


def _select(value: Any, kind: str) -> Any:
    """Return the visible part of a value of this kind, or None. The parser has limited the depth."""
    if isinstance(value, list):
        return [_select(item, kind) for item in value]
    if not isinstance(value, dict):
        return value if kind in _TEXT_KINDS else None

    fields = _fields_of(value, kind)
    visible = {}
    for key, item in value.items():
        name = key.rstrip()  # the parser appends a space to a repeated key
        uncapitalized = name[:1].lower() + name[1:]  # programs in Go and PowerShell capitalize their keys
        item_kind = fields.get(name) or fields.get(uncapitalized, "hidden")
        if item_kind != "hidden":
            visible[key] = _select(item, item_kind)
    return visible


def _fields_of(element: dict[str, Any], kind: str) -> Fields:
    fields = _FIELDS[kind]
    if kind in ("attachment", "file") and "filename" in element and "base64" in element:
        return fields | _FILE_FIELDS
    if kind == "component" and not isinstance(element.get("type") or element.get("Type"), int):  # not one of Discord's
        return {}

    # No format shows these beside Slack's text.
    if kind == "message" and not (element.get("text") or element.get("blocks")):
        fields = fields | _fields(text="body content")
        if element.get("title") and not element.get("attachments"):
            fields = fields | _fields(text="description")

    name = element.get("type") or element.get("@type")
    if isinstance(name, str) and (kind, name) in _FIELDS_BY_TYPE:
        return fields | _FIELDS_BY_TYPE[kind, name]
    return fields
