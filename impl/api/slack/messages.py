"""Converts a payload into the texts of messages, which notify those whom it addresses and nobody else.

Whether ``@ann`` notifies depends on the finished message, in which the fields are joined, shortened and split. So a
payload that silences names is translated a second time without them. The names that this translation mentions are
meant, and all others are escaped in the real one.
"""

from functools import partial
from typing import Any

from telegraft.impl.api.slack.field_names import describe_fields
from telegraft.impl.api.slack.layout import message_text
from telegraft.impl.api.slack.mentions import Mentions
from telegraft.impl.api.slack.silencing import Silencing
from telegraft.impl.api.slack.splitting import split
from telegraft.impl.chat.text import escape_mentions, names_in


def texts_of(payload: dict[str, Any]) -> list[str]:
    """Return the texts for a payload. There are none if it is empty."""
    mentions = Mentions()
    text = message_text(payload, mentions)
    if not text:
        return split(describe_fields(payload))
    if "@" not in text and not mentions.referenced and not mentions.typed_broadcasts:
        return split(text)

    silencing = Silencing(payload)
    if silencing.says_nothing:
        return mentions.completed(split(text))

    meant = _meant_names(silencing)
    mentions.keep_only(meant)
    return mentions.completed(split(text, partial(escape_mentions, kept=meant)))


def _meant_names(silencing: Silencing) -> set[str]:
    mentions = Mentions()
    texts = split(message_text(silencing.meant, mentions))

    # A sender's ``text`` often repeats a block that is ``verbatim``, and is then left out. It adds no broadcast.
    typed = mentions.typed_broadcasts - silencing.quoted_words
    names = mentions.referenced.union(typed, *map(names_in, texts))
    return set(filter(silencing.allows, names))
