"""Specification of the reactions to a message.

A user *gives* a spelling of a reaction if an odd number of the user's undeleted entries have it, so repeating a
reaction takes it back. Spellings that differ only in variation selectors, as keyboards do, count as one reaction.
"""

import re
import unicodedata
from collections import Counter
from collections.abc import Iterable
from typing import NamedTuple

from telegraft.spec.chat import chats as chat
from telegraft.spec.chat.texts.unicode_14 import WORD_CHARACTERS

MAX_CHARACTERS = 32
"""Maximum length of a spelling."""

MAX_USERS = 10
"""Maximum number of users that are listed for one reaction."""

MAX_OWN_SPELLINGS = 4
"""Maximum number of the reader's own spellings that are listed for one reaction."""

LINE_BREAKS = "[\t-\r\x85\u2028\u2029]+"
REGIONAL_FLAG = "\U0001f3f4[\U000e0030-\U000e0039\U000e0061-\U000e007a]{3,7}\U000e007f"
INVISIBLE = (
    "[\0-\x1f\x7f-\x9f\u00ad\u034f\u061c\u115f\u1160\u17b4\u17b5\u200b\u200e\u200f\u202a-\u202e\u2060-\u206f\u2800"
    "\u3164\ufeff\uffa0\ufff0-\ufffb\U0001bca0-\U0001bca3\U0001d173-\U0001d17a\U000e0000-\U000e00ff"
    "\U000e01f0-\U000e0fff]"
)
JOINER = "[\u180b-\u180f\u200c\u200d\ufe00-\ufe0f\U000e0100-\U000e01ef]"
AT_START_OR_AFTER_LATIN = "(?<![^\0-\u00a8\u00af-\u024f])"
KEYCAP = "\ufe0f\u20e3"
COMPOSABLE = f"[{WORD_CHARACTERS}<=>\u2190-\u22ff]+"


class Reaction(NamedTuple):
    """A reaction that at least one user gives."""

    text: str
    count: int  # type: ignore[assignment]  # of users
    users: tuple[int, ...]  # the lowest ids
    own: tuple[str, ...]  # the spellings that the reader gives, sorted


class ReactionEntry(NamedTuple):
    """An undeleted entry of the chat's log that gave a reaction or took it back."""

    seq: int
    author: int
    text: str  # as in ``Reaction``
    active: bool  # its author gives its spelling now


def reactions_in(changes: Iterable[chat.Message], reader: int) -> list[Reaction]:
    """Return a message's current reactions as ``reader`` sees them, in the order in which they first appeared.

    ``changes`` are the log entries that refer to the message. A reaction that everyone has taken back is omitted.
    """
    reactions = []
    for entries in grouped(changes):
        active = given_in(entries)
        users = sorted({user for user, _ in active})
        own_spellings = sorted(spelling for user, spelling in active if user == reader)
        if users:
            text = displayed_spelling(entries)
            reactions.append(
                Reaction(text, len(users), tuple(users[:MAX_USERS]), tuple(own_spellings[:MAX_OWN_SPELLINGS]))
            )
    return reactions


def entries_in(changes: Iterable[chat.Message]) -> dict[int, ReactionEntry]:
    """Return the reaction entries among the changes of one message, by sequence number."""
    listed = {}
    for entries in grouped(changes):
        active = given_in(entries)
        text = displayed_spelling(entries)
        for entry in entries:
            listed[entry.seq] = ReactionEntry(entry.seq, entry.author, text, (entry.author, entry.text) in active)
    return listed


def grouped(changes: Iterable[chat.Message]) -> list[list[chat.Message]]:
    """Group the undeleted reaction entries among ``changes`` by reaction, and normalize their texts.

    Texts that differ only in Unicode variation selectors belong to the same group.
    """
    groups: dict[str, list[chat.Message]] = {}
    for change in changes:
        if change.kind != "react":
            continue
        spelling = spelling_of(chat.content_of(change))
        if spelling:
            without_selectors = re.sub("[\ufe0e\ufe0f]", "", spelling)
            groups.setdefault(without_selectors, []).append(change._replace(text=spelling))
    return list(groups.values())


def given_in(entries: list[chat.Message]) -> set[tuple[int, str]]:
    """Return the (user, spelling) pairs in effect. Repeating a reaction takes it back, so their counts are odd."""
    counts = Counter((entry.author, entry.text) for entry in entries)
    return {pair for pair, count in counts.items() if count % 2}


def displayed_spelling(entries: list[chat.Message]) -> str:
    """Return the spelling with the most emoji presentation selectors (U+FE0F). The oldest wins a tie."""
    return max(entries, key=lambda entry: entry.text.count("\ufe0f")).text


def spelling_of(text: str) -> str:
    """Return a reaction's text as ``docs/chat/text.md`` requires it. Earlier releases stored any text."""
    composed = re.sub(COMPOSABLE, lambda run: unicodedata.normalize("NFC", run[0]), cleaned(text))
    spelling = cleaned(composed).strip(" ")
    if len(spelling) > MAX_CHARACTERS:
        return spelling[: MAX_CHARACTERS - 1] + "\N{HORIZONTAL ELLIPSIS}"
    return spelling


def cleaned(text: str) -> str:
    """Return a text on one line, without invisible characters and the joiners that shape nothing."""
    text = re.sub(LINE_BREAKS, " ", text)
    text = re.sub(f"({REGIONAL_FLAG})|{INVISIBLE}", r"\1", text)  # a flag needs its invisible tags
    text = re.sub(f"{AT_START_OR_AFTER_LATIN}(?!{KEYCAP}){JOINER}+", "", text)
    return re.sub(f"({JOINER}{{2}}){JOINER}+", r"\1", text)  # at most two in a row
