"""Translates the mentions and broadcasts of a payload, and makes sure that they notify.

Slack's ``<!channel>`` and ``<@ann>`` work anywhere outside code. The chat's ``@channel`` depends on its surroundings
(``telegraft.impl.chat.text``): italics, indentation, or a stray backtick in another field can hide it. So the names are
collected during the translation, and those that the finished messages do not mention are put on a line above them.
"""

import re
from typing import Final

from telegraft.impl.chat.store.derived_tables.mentions import BROADCAST_NAMES
from telegraft.impl.chat.text import MAX_MENTIONS, names_in
from telegraft.impl.http.limits import TEXT_MAX_CHARACTERS, USERNAME_MAX_CHARACTERS, USERNAME_PATTERN

MAX_MARGIN_CHARACTERS: Final = 16

_BROADCAST: Final = "|".join(sorted(BROADCAST_NAMES))
_CODE_OR_MENTION: Final = re.compile(
    rf"""
      (?P<fence>`{{3,8}}|^~~~(?=\w{{0,20}}\r?$)) (?s:.+?) (?P=fence)
    | `` [^\n]+? `` | ` [^`\n]+ `
    | < ! (?P<broadcast>{_BROADCAST}) (?:\|[^<>]*+)? >
    | < @ (?P<user>[^<>|\s]++) (?:\|@?(?P<label>[^<>]*+))? >
      # Discord and Mattermost have no brackets. In their Markdown, an indented line may be code.
    | ^ (?:[ ]{{4}}|\t) [^<`\n]*
    | (?<![^\s(*~|]) _{{0,3}} @ (?P<typed>{_BROADCAST}) (?![._-]*+[^\W_]|@)
    | [^<`@_\n]+ | (?s:.)  # a long search without a match would keep the GIL from the event loop
    """,
    re.VERBOSE | re.MULTILINE | re.IGNORECASE,
)
_TOUCHES_BEFORE: Final = re.compile(r"""(?<=[^\s(\[*_~>|"'])""")
_TOUCHES_AFTER: Final = re.compile(r"[._-]*+(?:[^\W_]|@|<[!@])")
_LINE_START: Final = re.compile(r"^[ \t>*+.0-9-]*\Z", re.MULTILINE)  # also within a quote or a list
_USERNAME: Final = re.compile(USERNAME_PATTERN)


class Mentions:
    """The names that one payload addresses."""

    def __init__(self) -> None:
        self.referenced: set[str] = set()  # as ``<@ann>``, ``<!here>`` or an element of rich text
        self.typed_broadcasts: set[str] = set()

    def add(self, name: str) -> None:
        name = name.lower()
        if len(name) <= USERNAME_MAX_CHARACTERS and _USERNAME.fullmatch(name):
            self.referenced.add(name)

    def keep_only(self, names: set[str]) -> None:
        self.referenced &= names
        self.typed_broadcasts &= names

    def translate(self, text: str) -> str:
        """Return a text with its mentions in the chat's form, and collect their names."""
        if "@" not in text and "<!" not in text:
            return text
        return _CODE_OR_MENTION.sub(self._translated, text)

    def _translated(self, match: re.Match[str]) -> str:
        if match["fence"] and "@" in match[0] and "\n" in match[0] and not _begins_line(match):
            return f"\n{match[0]}"  # otherwise the chat would not see code, and the names in it would notify
        if match["typed"]:
            self.typed_broadcasts.update(BROADCAST_NAMES & {match["typed"].lower()})  # the pattern folds more cases
        name = match["broadcast"] or match["label"] or match["user"]
        if not name:
            return match[0]

        self.add(name)
        before = " " if _TOUCHES_BEFORE.match(match.string, match.start()) else ""
        after = " " if _TOUCHES_AFTER.match(match.string, match.end()) else ""
        return f"{before}@{name}{after}"

    def completed(self, texts: list[str]) -> list[str]:
        """Return the texts of the messages, beginning with any names that none of them mentions."""
        names = self.referenced | self.typed_broadcasts
        if not names or not texts:
            return texts
        hidden = names.difference(*map(names_in, texts))
        if not hidden:
            return texts

        broadcasts_first = sorted(hidden, key=lambda name: (name not in BROADCAST_NAMES, name))
        line = " ".join(f"@{name}" for name in broadcasts_first[:MAX_MENTIONS])
        first = f"{line}\n\n{texts[0]}"
        if len(first) > TEXT_MAX_CHARACTERS or first.count("@") > MAX_MENTIONS:
            return [line, *texts]
        return [first, *texts[1:]]


def _begins_line(match: re.Match[str]) -> bool:
    start = match.start()
    return _LINE_START.search(match.string, max(start - MAX_MARGIN_CHARACTERS, 0), start) is not None
