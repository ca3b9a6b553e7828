"""Specification of full-text search: tokenization and matching.

A search finds the texts and replies that contain *all* words of the query, in any order, in chats of which the user is
currently a member. An edited text has the words of its last edit, and a deleted one has none.

Words are separated by spaces, punctuation and symbols. Matching ignores case, accents on Latin, Greek and Cyrillic
letters, and Unicode compatibility forms such as full-width letters. In scripts without spaces (Chinese, Japanese, Thai,
Lao, Khmer, Burmese) each character is a word, so a text matches any query made of its characters.

This module scans every message. The implementation uses an index and must return the same results.
"""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Iterator
from typing import NamedTuple

from spec import chat

ACCENTS = re.compile("[\u0300-\u036f]")

WITHOUT_SPACES = re.compile(
    "[\u0e00-\u0eff\u1000-\u109f\u1780-\u17ff\u3040-\u30ff\u3400-\u4dbf\u4e00-\u9fff\uf900-\ufaff\U00020000-\U0003ffff]"
)
"""Characters of scripts that put no spaces between words."""


class Hit(NamedTuple):
    """A message that matches a search, with its current text."""

    chat_id: int
    message_id: int
    text: str  # as last edited


def words_in(text: str) -> frozenset[str]:
    """Return the normalized words of a text."""
    plain = ACCENTS.sub("", unicodedata.normalize("NFKD", text))
    folded = unicodedata.normalize("NFC", ACCENTS.sub("", unicodedata.normalize("NFKD", plain.casefold())))
    spaced = WITHOUT_SPACES.sub(lambda found: f" {found[0]} ", folded)
    return frozenset("".join(c if is_part_of_a_word(c) else " " for c in spaced).split())


def is_part_of_a_word(character: str) -> bool:
    """Return whether the character is a letter, a digit or a combining mark, such as a Hindi vowel sign."""
    return character.isalnum() or unicodedata.category(character)[0] == "M"


def search(service: chat.State, actor: int, query: str) -> tuple[Hit, ...]:
    """Return all matching messages, newest first."""
    wanted = words_in(query)
    hits = (hit for c in service.chats if actor in c.members for hit in texts_of(c) if wanted <= words_in(hit.text))
    return tuple(sorted(hits, key=lambda hit: -hit.message_id)) if wanted else ()


def texts_of(subject: chat.Chat) -> Iterator[Hit]:
    """Return a ``Hit`` with the latest text for each undeleted text message and reply in a chat."""
    now: dict[int, str] = {}
    for message in subject.messages:
        number, _, remark = message.text.partition(" ")
        if message.kind == "text" and not chat.is_deleted(message):
            now[message.seq] = message.text
        elif message.kind == "reply" and not chat.is_deleted(message):
            now[message.seq] = remark
        elif message.kind == "edit" and int(number) in now:
            now[int(number)] = remark
        elif message.kind == "delete":
            now.pop(int(number), None)
    return (Hit(subject.chat_id, subject.messages[seq - 1].message_id, text) for seq, text in now.items())
