"""Translates Slack's text formats, mrkdwn and plain text, into the Markdown of ``telegraft.impl.chat.markdown``."""

import re
from collections.abc import Collection, Iterator, Mapping
from itertools import pairwise
from typing import Final
from urllib.parse import quote

from telegraft.impl.chat import emphasis
from telegraft.impl.chat.markdown import EMPHASIS, SAFE_URL

_ENTITIES: Final = {"&amp;": "&", "&lt;": "<", "&gt;": ">"}  # Slack decodes no others
_ENTITY: Final = re.compile("|".join(_ENTITIES))
_CODE_BLOCK: Final = re.compile(r"\n?```\n?(.+?)\n?```[ ]*\n?", re.DOTALL)
_CODE_OR_REFERENCE: Final = re.compile(
    r"""
      `[^`\n]+`
      # Templates leave spaces around the parts of a link, and do not escape a comparison or an arrow in its label.
    | < [ ]* (?P<url>(?i:https?://|mailto:)[^<>|\n]*)
      (?: \| (?P<caption>(?: [^<>] | <(?==?[ ]?\d) | (?<=[ ])>(?==?[ ]?\d) | (?<=[ ]-)>(?=[ ]) )*) )? >
    | < (?P<target>[^<>|\n]+) (?:\|(?P<label>[^<>]*))? >
    | [<`]  # each match lets the event loop's thread run
    """,
    re.VERBOSE,
)
_CODE_URL_OR_RUN: Final = re.compile(
    rf"`[^`\n]+`|://[^\s<>\[\]`]*[^\s<>\[\]`*_~.,;:!?)]|(?P<run>{emphasis.RUN.pattern})"
    r"|[^`:*_~\\]+|(?s:.)"  # a long search without a match would keep the GIL from the event loop
)
_URL_DELIMITER: Final = re.compile(r"[\s()<>`\\]|&[lg]t;")
_LINK: Final = re.compile(rf"(?:\]\(|<)(?:{SAFE_URL.pattern})", re.IGNORECASE)
_LABEL: Final = re.compile(r"(?:[^\[\]\n]|\[[^\[\]\n]*\])+(?<!\\)")  # what can stand between a link's brackets


def from_mrkdwn(text: str) -> str:
    pieces = []
    for at, piece in enumerate(_CODE_BLOCK.split(text)):
        if at % 2:  # ``split`` puts the code between the other pieces
            pieces.append(code_block(piece))
        elif piece:
            pieces.append(_with_double_markers(_CODE_OR_REFERENCE.sub(_reference, piece)))
    return decode_entities("\n".join(pieces))


def from_plain_text(text: str) -> str:
    """Escape the markers that would be read as emphasis."""
    openers = (opener for opener, _ in _pairs(text, EMPHASIS))
    return _inserted(text, {opener.start(): "\\" for opener in openers})


def with_links(text: str) -> str:
    """Translate only the links, which senders also put where Slack expects plain text."""
    return _CODE_OR_REFERENCE.sub(_link_reference, text)


def count_markers(text: str) -> int:
    return sum(map(text.count, "*_~"))


def decode_entities(text: str) -> str:
    return _ENTITY.sub(lambda entity: _ENTITIES[entity[0]], text)


def code_block(code: str) -> str:
    longest = max(map(len, re.findall("`+", code)), default=0)
    fence = "`" * max(longest + 1, 3)
    return f"{fence}\n{code}\n{fence}"


def link(label: str, url: str) -> str:
    """Return a Markdown link; the label or the URL may be empty. A URL that clients would not open stays text."""
    url = url.strip()
    if not SAFE_URL.match(url):
        if label and url:
            return f"{label} ({url})"
        return label or url

    target = _URL_DELIMITER.sub(lambda delimiter: quote(decode_entities(delimiter[0])), url)
    if _LABEL.fullmatch(label) and not _LINK.search(label):  # links do not nest
        return f"[{label}]({target})"
    return f"{label} <{target}>" if label else f"<{target}>"


def styled(text: str, marker: str) -> str:
    """Enclose a text in emphasis markers, unless they would be displayed or would break a code block."""
    if "\n```" in text:
        return text
    core = text.strip()
    marked = f"{marker}{core}{marker}"
    spans = [(opener.start(), closer.end()) for opener, closer in _pairs(marked, [marker])]
    if spans != [(0, len(marked))]:
        return text
    return text.replace(core, marked, 1)


def _reference(reference: re.Match[str]) -> str:
    """Translate ``<target|label>``. Code, and angle brackets that the sender forgot to escape, stay as they are."""
    if reference["url"]:
        return _link_reference(reference)

    target = reference["target"] or ""
    label = reference["label"] or ""
    if " " in target and not target.startswith("!date^"):  # words, not an id that the label could replace
        return reference[0]
    if target.startswith("#"):
        return "#" + (label or target).removeprefix("#")
    if target.startswith("!") and label:  # a date or a group
        return label
    return reference[0]


def _link_reference(reference: re.Match[str]) -> str:
    """Translate ``<url|caption>``, and leave any other reference as it is."""
    if not reference["url"]:
        return reference[0]
    caption = (reference["caption"] or "").strip()
    # Directly after "!" a link would be read as an image, and after a backslash it would be escaped.
    needs_space = reference.string.endswith(("!", "\\"), 0, reference.start())
    return (" " if needs_space else "") + link(caption, reference["url"])


def _with_double_markers(text: str) -> str:
    """Slack's bold and strikethrough have one marker where Markdown has two."""
    return _inserted(text, {run.start(): run[0] for pair in _pairs(text, ("*", "~")) for run in pair})


def _pairs(text: str, markers: Collection[str]) -> Iterator[tuple[emphasis.Run, emphasis.Run]]:
    runs = (match for match in _CODE_URL_OR_RUN.finditer(text) if match["run"])
    return ((opener, closer) for opener, closer in emphasis.pairs(runs, markers) if not emphasis.is_escaped(opener))


def _inserted(text: str, insertions: Mapping[int, str]) -> str:
    bounds = pairwise([0, *sorted(insertions), len(text)])
    return "".join(text[start:end] + insertions.get(end, "") for start, end in bounds)
