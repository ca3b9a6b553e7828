"""Flattens a Slack message, with its blocks and attachments, into the text of one chat message.

Blocks are read by their fields rather than their types, so that an unknown type keeps its text. What exceeds a limit is
cut off with a notice. Rejecting it would lose an alert, because senders do not retry a 4xx.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any, Final, TypeAlias

from impl.api.slack import mrkdwn
from impl.api.slack.payload import SlackPayload
from impl.http.limits import TEXT_MAX_CHARACTERS

Element: TypeAlias = dict[str, Any]

MAX_ELEMENTS: Final = 1000
MAX_DEPTH: Final = 8
MAX_READ_CHARACTERS: Final = 3 * TEXT_MAX_CHARACTERS
"""These bound the work for one request. Entities make a text longer than its translation."""

MAX_WORD_CHARACTERS: Final = 500
"""The longest word that is dropped whole at the cut, since a part of a number or a URL would be a wrong one."""

TRUNCATED: Final = "\n[truncated]"

_CHILDREN: Final = ("title", "text", "description", "fields", "elements", "rows", "accessory")
_STYLES: Final = {"italic": "_", "bold": "**", "strike": "~~"}
_NAMES: Final = {
    "emoji": ("name", ":{}:"),
    "user": ("user_id", "@{}"),
    "usergroup": ("usergroup_id", "@{}"),
    "channel": ("channel_id", "#{}"),
    "broadcast": ("range", "@{}"),
    "date": ("fallback", "{}"),
}
"""The field and the format of each element of rich text that has no ``text``."""


def message_text(payload: SlackPayload) -> str:
    """Return the Markdown for a payload; empty if it has nothing to show."""
    reader = _Reader()
    text = reader.message(payload)
    if len(text) <= TEXT_MAX_CHARACTERS and not reader.has_skipped:
        return text
    return _cut(text, TEXT_MAX_CHARACTERS - len(TRUNCATED)) + TRUNCATED


def _cut(text: str, limit: int) -> str:
    """Shorten a text to at most ``limit`` characters, between two words unless the last one is very long."""
    if len(text) <= limit:
        return text
    space = max(text.rfind(separator, 0, limit + 1) for separator in " \n")
    if limit - space > MAX_WORD_CHARACTERS:
        return text[:limit]
    return text[: max(space, 0)]


def _joined(separator: str, pieces: Iterable[str]) -> str:
    return separator.join(piece.strip("\n") for piece in pieces if piece.strip())


class _Reader:
    """Reads one payload within the limits. A value of an unexpected type counts as absent."""

    def __init__(self) -> None:
        self.has_skipped = False
        self._elements_left = MAX_ELEMENTS
        self._characters_left = MAX_READ_CHARACTERS

    def message(self, payload: SlackPayload) -> str:
        translate = self._plain if payload.mrkdwn is False else self._mrkdwn
        main = self._block(payload.blocks) or translate(payload.text)
        return _joined("\n\n", [main, *map(self._attachment, self._elements(payload.attachments))])

    def _attachment(self, attachment: Element) -> str:
        """Translate a Slack attachment to Markdown. Its ``fallback`` is used only if it has no other main content."""
        get = attachment.get
        head = [self._mrkdwn(get("pretext")), self._link(get("author_name"), get("author_link"))]
        content = [
            mrkdwn.styled(self._link(get("title"), get("title_link")), "**"),
            self._mrkdwn(get("text")),
            *map(self._field, self._elements(get("fields"))),
            self._block(get("blocks")),
        ]
        main = _joined("\n", content) or self._mrkdwn(get("fallback"))
        foot = [self._link(None, get("image_url")), self._block(get("actions")), self._mrkdwn(get("footer"))]
        return _joined("\n", [*head, main, *foot])

    def _field(self, field: Element) -> str:
        title = mrkdwn.styled(self._plain(field.get("title")), "**")
        value = self._mrkdwn(field.get("value"))
        return _joined(":\n" if "\n" in value else ": ", [title, value])

    def _block(self, block: Any, depth: int = 0) -> str:
        """Translate a block, any part of one, or a list of them."""
        if depth > MAX_DEPTH:
            self.has_skipped = True
            return ""
        if isinstance(block, list):
            return _joined("\n", (self._block(item, depth + 1) for item in self._items(block)))
        if not isinstance(block, dict):
            return self._plain(block)

        match block.get("type"):
            case "mrkdwn":
                return self._mrkdwn(block.get("text"))
            case "markdown":
                return self._string(block.get("text"))
            case "image":
                return self._link(block.get("alt_text"), block.get("image_url"))
            case "rich_text_section":
                return self._spans(block)
            case "rich_text_quote":
                return "> " + self._spans(block).rstrip("\n").replace("\n", "\n> ")
            case "rich_text_list":
                return self._list(block)
            case "rich_text_preformatted":
                spans = self._elements(block.get("elements"))
                code = "".join(self._string(span.get("text") or span.get("url")) for span in spans)
                return mrkdwn.code_block(code)
        return self._container(block, depth)

    def _container(self, block: Element, depth: int) -> str:
        """Translate a block of any other type by the fields that may hold text."""
        children = self._items([block[name] for name in _CHILDREN if name in block])
        text = _joined("\n", (self._block(child, depth + 1) for child in children))
        if block.get("type") == "header":
            return mrkdwn.styled(text, "**")
        return mrkdwn.link(text, self._string(block.get("url")))

    def _list(self, block: Element) -> str:
        items = map(self._spans, self._elements(block.get("elements")))
        if block.get("style") != "ordered":
            return "\n".join(f"- {item}" for item in items)
        offset = block.get("offset")
        first = offset + 1 if isinstance(offset, int) and 0 < offset < MAX_ELEMENTS else 1
        return "\n".join(f"{number}. {item}" for number, item in enumerate(items, first))

    def _spans(self, section: Element) -> str:
        return "".join(map(self._span, self._elements(section.get("elements"))))

    def _span(self, span: Element) -> str:
        """Translate one element of rich text: a name, or a text with its link and styles."""
        if name := _NAMES.get(str(span.get("type"))):
            field, template = name
            return template.format(self._string(span.get(field)))

        style = span["style"] if isinstance(span.get("style"), dict) else {}
        text = self._string(span.get("text"))
        is_code = style.get("code") and text and "`" not in text
        label = f"`{text}`" if is_code else mrkdwn.from_plain_text(text)

        text = mrkdwn.link(label, self._string(span.get("url")))
        for key, marker in _STYLES.items():
            if style.get(key):
                text = mrkdwn.styled(text, marker)
        return text

    # --- values ------------------------------------------------------------------------------------------------------

    def _link(self, label: Any, url: Any) -> str:
        return mrkdwn.link(self._plain(label).strip(), self._string(url))

    def _mrkdwn(self, value: Any) -> str:
        return mrkdwn.from_mrkdwn(self._string(value))

    def _plain(self, value: Any) -> str:
        return mrkdwn.from_plain_text(mrkdwn.decode_entities(self._string(value)))

    def _string(self, value: Any) -> str:
        """Return a value as text, cut to the characters that may still be read."""
        whole = str(value) if isinstance(value, str | int | float) else ""
        text = _cut(whole, self._characters_left)
        self._characters_left = max(self._characters_left - len(whole), 0)
        if text != whole:
            self.has_skipped = True
        return text

    def _elements(self, value: Any) -> Iterator[Element]:
        return (item for item in self._items(value) if isinstance(item, dict))

    def _items(self, value: Any) -> Iterator[Any]:
        """Yield the items of a list, until ``MAX_ELEMENTS`` have been read from the payload."""
        if not isinstance(value, list):
            return
        for item in value:
            if not self._elements_left:
                self.has_skipped = True
                return
            self._elements_left -= 1
            yield item
