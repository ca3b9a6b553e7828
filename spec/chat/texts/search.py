"""Specification of full-text search: tokenization and matching.

A search finds the texts and replies that contain *all* words of the query, in any order, in chats of which the user is
currently a member. A message has the words of its last edit and of its files' names. A deleted one has none.

Words are separated by spaces, punctuation, symbols and all characters that Unicode 14.0 lacks, so the result does not
depend on the interpreter's Unicode version. Matching ignores case, accents, strokes, Hebrew and Arabic vowel points,
and compatibility forms such as full-width letters. In scripts without spaces, such as Chinese, Japanese and Thai, each
character is a word, so a text matches any query made of its characters. A Korean word is also found by its beginning,
and a Hebrew or Arabic word without its attached conjunction, preposition or article.

This module scans every message. The implementation uses an index and must return the same results.
"""

import re
import unicodedata
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from telegraft.spec.chat import chats as chat
from telegraft.spec.chat.file_types import FileRecord
from telegraft.spec.chat.texts.unicode_14 import WORD_CHARACTERS

IGNORED = re.compile(
    "[\u00ad\u034f\u061c\u115f\u1160\u17b4\u17b5\u180b-\u180f\u200d-\u200f\u202a-\u202e\u2060-\u206f\u3164\ufe00-\ufe0d"
    "\ufeff\uffa0\ufff0-\ufffb\U0001bca0-\U0001bca3\U0001d173-\U0001d17a\U000e0000-\U000e0fff]"
)
"""Invisible characters that do not end a word."""

SIGN = re.compile(
    "[\u00bc-\u00be\u20a8\u2100\u2101\u2103\u2105\u2106\u2109\u2116\u2120-\u2122\u2139\u213b\u2150-\u215f\u2460-\u249b"
    "\u3200-\u33ff\U0001f14a-\U0001f14f\U0001f16a-\U0001f16c\U0001f190]|.(?=\ufe0f)"
)
"""A sign such as "trade mark", or an emoji. The letters that it stands for are not part of an adjacent word."""

SEPARATOR = f"[^{WORD_CHARACTERS}]|[\u02b9\u02bb\u02bc\u20d0-\u20f0\ufe0e\ufe0f]"
"""Includes the letters that serve as apostrophes, and the marks that belong to symbols."""

ACCENTS = re.compile(
    "[\u0300-\u036f\u0483-\u0489\u0591-\u05bd\u05bf\u05c1\u05c2\u05c4\u05c5\u05c7\u0610-\u061a\u0640\u064b-\u065f\u0670"
    "\u06d6-\u06ed\u0730-\u074a\u1ab0-\u1aff\u1dc0-\u1dff\ufe20-\ufe2f]"
)

PLAIN_LETTERS = (
    dict(zip("łøđðħıŧŋƀǥɨʉɓɗƙƴəǝɛɔæœþ", [*"loddhitnbgiubdkyeeeo", "ae", "oe", "th"], strict=True))
    | {"\u0671": "\u0627", "\u0649": "\u064a", "\u06cc": "\u064a", "\u06a9": "\u0643", "\u0629": "\u0647"}
    | {chr(zero + digit): str(digit) for zero in (0x660, 0x6F0, 0x966, 0x9E6) for digit in range(10)}
)
"""Latin and Arabic letters, and Arabic, Persian, Devanagari and Bengali digits, that match plainer ones."""

OWN_WORD = re.compile(
    "[\u0e00-\u0eff\u1000-\u109f\u1780-\u17ff\u1950-\u19df\u1a20-\u1aaf\u1b00-\u1b7f\u3005-\u3007\u3040-\u312f"
    "\u31f0-\u31ff\u3400-\u4dbf\u4e00-\u9fff\ua000-\ua48f\ua980-\ua9df\uf900-\ufaff\U00020000-\U0003ffff]"
    "|[\uac00-\ud7a3]+|[\u05d0-\u05ea]+|[\u0620-\u064a\u066e-\u06d5]+"
)
"""A character of a script that puts no spaces between words, or a run of Korean, Hebrew or Arabic letters."""

MAX_KOREAN_STEM = 12
"""Maximum syllables at the beginning of a Korean word by which it is found."""

PARTICLES = re.compile(
    "\u05d5?\u05db?\u05e9?[\u05d1\u05db\u05dc\u05de]?\u05d4?"
    "[\u0648\u0641]?(?:\u0644\u0644|[\u0628\u0643\u0644]?(?:\u0627\u0644)?)"
)
"""The conjunction, preposition and article with which a Hebrew or an Arabic word may begin."""


class Hit(NamedTuple):
    """A message that matches a search, with its current text."""

    chat_id: int
    message_id: int
    text: str  # as last edited


def words_in(text: str) -> frozenset[str]:
    """Return the normalized words of a text."""
    # Remove separators before normalizing. They include all characters that Unicode 14.0 lacks, which only a newer
    # interpreter might decompose.
    text = IGNORED.sub("", text)
    text = SIGN.sub(r" \g<0> ", text)
    text = re.sub(SEPARATOR, " ", text)

    # Two passes are needed: decomposition can produce capitals, and case folding can produce accents.
    text = ACCENTS.sub("", unicodedata.normalize("NFKD", text))
    text = ACCENTS.sub("", unicodedata.normalize("NFKD", text.casefold()))
    text = "".join(PLAIN_LETTERS.get(character, character) for character in text)

    # Decomposition can also produce separators, and has taken Korean syllables apart.
    text = re.sub(SEPARATOR, " ", text)
    text = unicodedata.normalize("NFC", text)
    text = OWN_WORD.sub(r" \g<0> ", text)
    return frozenset(text.split(" ")) - {""}


def terms_in(text: str) -> frozenset[str]:
    """Return all query words that match a text: its words and their stems, with or without Persian half spaces."""
    words = words_in(text) | words_in(text.replace("\u200c", ""))
    return frozenset(term for word in words for term in (word, *stems_of(word)))


def stems_of(word: str) -> list[str]:
    """Return the forms of a word, without its grammatical particles, by which a search also finds it.

    Korean attaches particles at the end, so the stems are prefixes. Hebrew and Arabic attach them at the beginning, so
    the stems are suffixes, of at least two letters.
    """
    is_korean = "\uac00" <= word[0] <= "\ud7a3"
    if is_korean:
        return [word[:end] for end in range(1, MAX_KOREAN_STEM + 1)]

    particles = PARTICLES.match(word)
    assert particles is not None  # the pattern matches the empty string
    return [word[begin:] for begin in range(particles.end() + 1) if len(word) - begin >= 2]


def search(service: chat.State, files: Sequence[FileRecord], actor: int, query: str) -> tuple[Hit, ...]:
    """Return the messages in the actor's chats that contain every word of ``query``, newest first."""
    words = words_in(query)
    if not words:
        return ()

    hits: list[Hit] = []
    for subject in service.chats:
        if actor in subject.members:
            hits += [hit for hit in texts_of(subject) if words <= terms_of(hit, files)]
    return tuple(sorted(hits, key=lambda hit: hit.message_id, reverse=True))


def terms_of(hit: Hit, files: Sequence[FileRecord]) -> frozenset[str]:
    """Return all query words that match a message: those of its text, and those of its files' names."""
    names = [file.name for file in files if file.message_id == hit.message_id]
    return terms_in(" ".join([hit.text, *names]))


def texts_of(subject: chat.Chat) -> Iterator[Hit]:
    """Return a ``Hit`` with the latest text for each undeleted text message and reply in a chat."""
    texts: dict[int, str] = {}
    for message in subject.messages:
        # The text of a reply, edit or deletion begins with the number of the message to which it refers.
        target_seq, _, content = message.text.partition(" ")
        if message.kind == "text" and not chat.is_deleted(message):
            texts[message.seq] = message.text
        elif message.kind == "reply" and not chat.is_deleted(message):
            texts[message.seq] = content
        elif message.kind == "edit" and int(target_seq) in texts:
            texts[int(target_seq)] = content
        elif message.kind == "delete":
            texts.pop(int(target_seq), None)
    return (Hit(subject.chat_id, subject.messages[seq - 1].message_id, text) for seq, text in texts.items())
