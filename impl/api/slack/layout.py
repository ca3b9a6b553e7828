"""Flattens the payload of a webhook, with its blocks and attachments, into Markdown.

The reader gets the payload's visible fields. It removes each value as it formats it, and then lists whatever is left,
except for settings. An exceeded limit thus only costs formatting. Rejecting the payload would lose an alert, because
senders do not retry a 4xx.

A ``fallback``, a ``summary``, or a ``text`` beside ``blocks`` stands for other content, and is left out if it adds no
word. So is a ``fallback`` that has the link of its attachment's title, if the attachment has a text or fields.
"""

import base64
import re
from collections.abc import Collection, Iterable, Iterator
from typing import Any, Final, TypeAlias

from telegraft.impl.api.slack import charsets, colors, mrkdwn
from telegraft.impl.api.slack.mentions import Mentions
from telegraft.impl.api.slack.visible_fields import visible_part

Element: TypeAlias = dict[str, Any]

MAX_ELEMENTS: Final = 2000
MAX_DEPTH: Final = 12
MAX_MARKERS: Final = 6000
"""These bound the formatting for one request. The markers are those of emphasis."""

MAX_INDENT: Final = 6

_SETTINGS_BY_TYPE: Final = {"button": ("style",), "rich_text_list": ("style", "offset")}
"""The settings of a block besides its type."""

_CHILDREN: Final = (
    *("title", "text", "description", "fields", "elements", "rows", "accessory"),
    *("body", "columns", "items", "actions"),
)
_STYLES: Final = {"italic": "_", "bold": "**", "strike": "~~"}
_NAMES: Final = {
    "emoji": ("name", ":{}:"),
    "usergroup": ("usergroup_id", "@{}"),
    "channel": ("channel_id", "#{}"),
    "date": ("fallback", "{}"),
}
"""The field and the format of each element of rich text that has no ``text``."""

_MENTIONS: Final = {"user": ("user_id", "<@{}>"), "broadcast": ("range", "<!{}>")}
"""The same for those that notify, as mrkdwn."""

_WORD: Final = re.compile(r"[^\W_]+|[^\x00-\x7f\s]")
_BLOCK_START: Final = re.compile(r"```|~~~|>|\s|(?:[-+*]|[0-9]+[.)]) ")


def message_text(payload: Element, mentions: Mentions) -> str:
    """Return the Markdown for a payload. The text is empty if there is nothing to show."""
    text = _Reader(mentions).message(visible_part(payload))
    return text if text.strip(f"{colors.SYMBOLS} \n") else ""


class _Reader:
    """Reads one payload. A value that it cannot format stays in place for ``_rest``."""

    def __init__(self, mentions: Mentions) -> None:
        self._mentions = mentions
        self._elements_left = MAX_ELEMENTS
        self._markers_left = MAX_MARKERS
        self._lead_words: set[str] = set()  # of the text above the attachments

    def message(self, payload: Element) -> str:
        _drop_copied_fallback(payload)
        settings = _take_settings(payload, ("mrkdwn",))
        symbol = _take_color(payload) or _take_severity(payload)
        lead = self._card(payload, is_plain=settings.get("mrkdwn") is False)
        self._lead_words = _words(lead)
        attachments = self._elements(payload, "attachments", "embeds", "sections", "files")
        paragraphs = [lead, *map(self._attachment, attachments)]
        return _marked(symbol, _joined("\n\n", [*paragraphs, self._rest(payload)]))

    def _attachment(self, attachment: Element) -> str:
        symbol = _take_color(attachment)
        return _marked(symbol, _joined("\n", [self._file(attachment), self._card(attachment), self._rest(attachment)]))

    def _card(self, card: Element, *, is_plain: bool = False) -> str:
        """Translate the fields that a payload shares with its attachments."""
        url = _take(card, "title_link", "url")
        head = [
            self._mrkdwn(_take(card, "pretext")),
            self._link(_take(card, "author_name"), _take(card, "author_link")),
            self._styled(self._link(_take(card, "title", "activityTitle"), url), "**"),
        ]
        text = _take(card, "text")
        text = self._escaped(mrkdwn.decode_entities(self._mentions.translate(text))) if is_plain else self._mrkdwn(text)
        bodies = [self._markdown(_take(card, key)) for key in ("message", "body", "content", "description")]
        fields = [*map(self._field, self._elements(card, "fields", "facts"))]
        blocks = self._children(card, ("blocks", "content"))
        main = _joined("\n", [*head, self._unless_repeated(text, blocks), *bodies, *fields, blocks])

        fallback = self._mentions.translate(_take(card, "fallback", "summary"))  # they count even if it is left out
        if (
            (text or fields) and "://" in url and url in fallback
        ):  # Alertmanager and GitLab reword the card around its link
            fallback = ""
        foot = [
            self._link("", _take(card, "image_url")),
            self._children(card, ("actions",)),
            self._mrkdwn(_take(card, "footer")) or self._children(card, ("footer",)),
        ]
        return _joined("\n", [main, self._unless_repeated(self._mrkdwn(fallback), main), *foot])

    def _unless_repeated(self, summary: str, content: str) -> str:
        """Return a summary, or nothing if the content that it stands for and the leading text have all of its words."""
        if not summary or not content:
            return summary
        words = _words(summary)
        return "" if words and words - _words(content) <= self._lead_words else summary

    def _field(self, field: Element) -> str:
        title = self._styled(self._plain(_take(field, "title", "name")), "**")
        value = self._mrkdwn(_take(field, "value", "text"))
        return _joined("\n", [_joined(":\n" if "\n" in value else ": ", [title, value]), self._rest(field)])

    def _file(self, file: Element) -> str:
        """Show an attached file as code, or only its name if it is binary. A webhook's token cannot upload."""
        if "filename" not in file:
            return ""
        try:
            data = base64.b64decode(file["base64"], validate=True)
        except KeyError, TypeError, ValueError:
            return ""

        _take_settings(file, ("base64",))
        name = self._plain(_take(file, "filename"))
        text = charsets.text_of_file(data)
        if text is None:
            return f"{name} ({len(data):,} bytes, not posted: webhooks take only text)"
        return f"{name}\n{mrkdwn.code_block(text.rstrip())}"

    # --- blocks ------------------------------------------------------------------------------------------------------

    def _children(self, parent: Element, keys: Iterable[str], depth: int = 0) -> str:
        return _joined("\n", [self._block(parent.pop(key), depth + 1) for key in keys if key in parent])

    def _block(self, block: Any, depth: int) -> str:
        """Translate all of a block, of any part of one, or of a list of them."""
        if depth > MAX_DEPTH or not isinstance(block, dict | list):
            return self._rest(block)
        if isinstance(block, list):
            count = self._allowance(len(block))
            return _joined("\n", [*(self._block(item, depth + 1) for item in block[:count]), self._rest(block[count:])])
        if not self._allowance(1) or _is_broadcast(block):
            return self._rest(block)

        kind = _take(block, "type")
        symbol = _take_color(block)
        text = self._content(kind, block, depth)
        _take_settings(block, ("type", *_SETTINGS_BY_TYPE.get(kind, ())))
        return _marked(symbol, _joined("\n", [text, self._rest(block)]))

    def _content(self, kind: str, block: Element, depth: int) -> str:
        match kind:
            case "mrkdwn":
                return self._mrkdwn(_take(block, "text"))
            case "markdown" | "TextBlock":
                return self._mentions.translate(_take(block, "text"))
            case "header":
                return self._styled(self._children(block, _CHILDREN, depth), "**")
            case "image":
                title = self._children(block, ("title",), depth)
                return _joined("\n", [title, self._link(_take(block, "alt_text"), _take(block, "image_url"))])
            case "FactSet":
                return _joined("\n", map(self._field, self._elements(block, "facts")))
            case "rich_text_section":
                return self._spans(block)
            case "rich_text_quote":
                return "> " + self._spans(block).rstrip("\n").replace("\n", "\n> ")
            case "rich_text_list":
                return self._list(block)
            case "rich_text_preformatted":
                return mrkdwn.code_block("".join(map(_code_span, self._elements(block, "elements"))))
        return mrkdwn.link(self._children(block, _CHILDREN, depth), _take(block, "url"))

    def _list(self, block: Element) -> str:
        items = map(self._spans, self._elements(block, "elements"))
        if block.get("style") != "ordered":
            return "\n".join(f"- {item}" for item in items)
        offset = block.get("offset")
        first = offset + 1 if isinstance(offset, int) and 0 < offset < MAX_ELEMENTS else 1
        return "\n".join(f"{number}. {item}" for number, item in enumerate(items, first))

    def _spans(self, section: Element) -> str:
        _take_settings(section, ("type",))
        return self._mentions.translate("".join(map(self._span, self._elements(section, "elements"))))

    def _span(self, span: Element) -> str:
        """Translate one element of rich text: a name, or a text with its link and styles."""
        kind = _take(span, "type")
        styles = _take_styles(span)
        if kind in _MENTIONS:
            field, template = _MENTIONS[kind]
            name = _take(span, field)
            if styles.get("code"):
                return f"`@{name}`"
            self._mentions.add(name)  # backticks in the neighboring elements do not make it code
            return template.format(name)
        if kind in _NAMES:
            field, template = _NAMES[kind]
            return template.format(_take(span, field))

        text = _take(span, "text")
        is_code = styles.get("code") and text and "`" not in text
        label = f"`{text}`" if is_code else self._escaped(text)

        text = mrkdwn.link(label, _take(span, "url"))
        for key, marker in _STYLES.items():
            if styles.get(key):
                text = self._styled(text, marker)
        return text

    # --- values ------------------------------------------------------------------------------------------------------

    def _rest(self, value: Any) -> str:
        """List everything that is left in a value, and remove it."""
        lines = _outline(value)
        if isinstance(value, dict):
            value.clear()
        return self._plain("\n".join(lines)) if lines else ""

    def _link(self, label: str, url: str) -> str:
        return mrkdwn.link(self._plain(label).strip(), url)

    def _mrkdwn(self, text: str) -> str:
        return mrkdwn.from_mrkdwn(self._mentions.translate(text)) if self._admit_markers(text) else self._plain(text)

    def _markdown(self, text: str) -> str:
        return mrkdwn.with_links(self._mentions.translate(text))

    def _plain(self, text: str) -> str:
        return self._escaped(mrkdwn.decode_entities(self._markdown(text)))

    def _escaped(self, text: str) -> str:
        return mrkdwn.from_plain_text(text) if self._admit_markers(text) else text

    def _styled(self, text: str, marker: str) -> str:
        return mrkdwn.styled(text, marker) if self._admit_markers(text) else text

    # --- limits ------------------------------------------------------------------------------------------------------

    def _admit_markers(self, text: str) -> bool:
        """Count a text's markers against ``MAX_MARKERS``, and return whether to translate its emphasis."""
        markers = mrkdwn.count_markers(text)
        if not text or markers > self._markers_left:
            return False
        self._markers_left -= markers
        return True

    def _allowance(self, elements: int) -> int:
        """Count elements against ``MAX_ELEMENTS``, and return how many of them may be formatted."""
        allowed = min(elements, self._elements_left)
        self._elements_left -= allowed
        return allowed

    def _elements(self, parent: Element, *keys: str) -> Iterator[Element]:
        """Yield the objects in the lists under these keys, within the limit. They stay in their lists."""
        for key in keys:
            items = parent.get(key)
            if isinstance(items, list):
                yield from (item for item in items[: self._allowance(len(items))] if isinstance(item, dict))


def _take(element: Element, *keys: str) -> str:
    """Remove and return the first string or number under one of these keys. The caller must show it."""
    for key in keys:
        if isinstance(element.get(key), str | int | float):
            return str(element.pop(key))
    return ""


def _take_settings(element: Element, names: Collection[str]) -> Element:
    """Remove and return the settings with these names. A value with a structure is not a setting."""
    keys = [key for key, value in element.items() if key.rstrip() in names and _is_flat(value)]
    return {key: element.pop(key) for key in keys}


def _take_styles(span: Element) -> Element:
    """Remove the settings of an element of rich text, and return its styles."""
    _take_settings(span, ("type", "style"))
    styles = span.get("style")
    return _take_settings(styles, ("code", *_STYLES)) if isinstance(styles, dict) else {}


def _take_color(element: Element) -> str:
    """Remove a color that has a symbol, and return the symbol."""
    for key in ("color", "themeColor"):
        if symbol := colors.symbol_of(element.get(key)):
            del element[key]
            return symbol
    return ""


def _take_severity(payload: Element) -> str:
    """Remove the type of Apprise's notification, and return its symbol, if any."""
    symbol = colors.symbol_of_name(payload.get("type"))
    if symbol:
        del payload["type"]
    return symbol


def _drop_copied_fallback(payload: Element) -> None:
    """Remove a payload's ``fallback`` if its first attachment has the same one."""
    match payload:
        case {"fallback": fallback, "attachments": [{"fallback": copy}, *_]} if fallback == copy:
            del payload["fallback"]


def _code_span(span: Element) -> str:
    _take_styles(span)
    return _take(span, "text", "url")


def _is_broadcast(element: Element) -> bool:
    return element.get("type") == "broadcast" and isinstance(element.get("range"), str)


def _is_flat(value: Any) -> bool:
    items = value if isinstance(value, list) else [value]
    return {dict, list}.isdisjoint(map(type, items))


def _outline(value: Any, indent: int = 0) -> list[str]:
    """Return non-empty values as lines of ``key: value``. The parser has limited the depth."""
    margin = " " * min(indent, MAX_INDENT)
    if _is_flat(value):
        items = value if isinstance(value, list) else [value]
        line = _joined(", ", (str(item) for item in items if item is not None))
        return [margin + line] if line else []
    if isinstance(value, list):
        return [line for item in value if item not in ({}, []) for line in _outline(item, indent)]

    lines = []
    if _is_broadcast(value):
        del value["type"]
        lines.append(f"{margin}<!{value.pop('range')}>")
    for key, item in value.items():
        label = key.strip()
        if _is_flat(item):
            lines += [margin + _joined(": ", [label, line]) for line in _outline(item)]
        elif nested := _outline(item, indent + 2):
            lines += [f"{margin}{label}:", *nested]
    return lines


def _words(text: str) -> set[str]:
    return {word[0] for word in _WORD.finditer(text.casefold())}


def _marked(symbol: str, text: str) -> str:
    """Put the symbol of a color before a text. A quote, a list or a code block must still begin its line."""
    return _joined("\n" if _BLOCK_START.match(text) else " ", [symbol, text])


def _joined(separator: str, pieces: Iterable[str]) -> str:
    return separator.join(piece.strip("\n") for piece in pieces if piece.strip())
