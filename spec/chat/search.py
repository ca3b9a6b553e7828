"""Search in one's own chats: what the words of a text are, and which messages a search finds.

Theory of operation
-------------------
A search finds the texts and replies that have *all* words of the question, in any order, in chats of which the searcher
is a member at that moment. A text that was edited has the words of its last edit, and one that was deleted has none.

*Words* are what stands between spaces, punctuation and symbols. Capitals do not matter, nor do accents on Latin, Greek
and Cyrillic letters, nor do forms that Unicode has for compatibility alone, full-width letters say. Some scripts put no
spaces between words: Chinese, Japanese, Thai, Lao, Khmer, Burmese. There each character counts as a word. So any part
of such a text finds it, and so does another text that has the same characters.

This is a plain search that reads everything. The implementation has an index, and has to find the same.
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
    """A message that was found."""

    chat_id: int
    message_id: int
    text: str  # as last edited


def words_in(text: str) -> frozenset[str]:
    """The words of a text, each in the one form in which it is compared."""
    plain = ACCENTS.sub("", unicodedata.normalize("NFKD", text))
    folded = unicodedata.normalize("NFC", ACCENTS.sub("", unicodedata.normalize("NFKD", plain.casefold())))
    spaced = WITHOUT_SPACES.sub(lambda found: f" {found[0]} ", folded)
    return frozenset("".join(c if is_part_of_a_word(c) else " " for c in spaced).split())


def is_part_of_a_word(character: str) -> bool:
    """Letters, digits, and the signs that are written around letters, as vowels in Hindi."""
    return character.isalnum() or unicodedata.category(character)[0] == "M"


def search(service: chat.State, actor: int, question: str) -> tuple[Hit, ...]:
    """All messages that the question finds, the newest first."""
    wanted = words_in(question)
    hits = (hit for c in service.chats if actor in c.members for hit in texts_of(c) if wanted <= words_in(hit.text))
    return tuple(sorted(hits, key=lambda hit: -hit.message_id)) if wanted else ()


def texts_of(subject: chat.Chat) -> Iterator[Hit]:
    """The texts and replies of a chat as they are now."""
    now: dict[int, str] = {}
    for message in subject.messages:
        number, _, remark = message.text.partition(" ")
        if message.kind == "text":
            now[message.seq] = message.text
        elif message.kind == "reply":
            now[message.seq] = remark
        elif message.kind == "edit" and int(number) in now:
            now[int(number)] = remark
        elif message.kind == "delete":
            now.pop(int(number), None)
    return (Hit(subject.chat_id, subject.messages[seq - 1].message_id, text) for seq, text in now.items())
