"""Caches the items of timelines, because all readers of a chat ask for its newest page again and again.

A new message changes no earlier item unless it is an edit, a reaction or a deletion. ``TableCache`` reports those,
clears this cache whenever a text is erased, and bounds its size.
"""

from __future__ import annotations

from collections.abc import Iterable

import msgspec

from impl.chat.commands import CHANGES, TimelineItem
from impl.chat.store.change_log import MessageRow


class _ChatItems(msgspec.Struct):
    """The cached items of one chat, by sequence number."""

    shared: dict[int, TimelineItem] = {}
    by_reader: dict[int, dict[int, TimelineItem]] = {}  # those with reactions, which say what the reader gives
    quoted: set[int] = set()


class TimelineCache:
    def __init__(self) -> None:
        self.chats: dict[int, _ChatItems] = {}

    def find(self, chat_id: int, reader: int, seqs: Iterable[int]) -> dict[int, TimelineItem]:
        """Return those of the items ``seqs`` that are cached for this reader."""
        items = {}
        if chat := self.chats.get(chat_id):
            for seq in seqs:
                if seq in chat.shared:
                    items[seq] = chat.shared[seq]
                elif reader in chat.by_reader.get(seq, ()):
                    items[seq] = chat.by_reader[seq][reader]
        return items

    def add(self, chat_id: int, reader: int, items: Iterable[TimelineItem]) -> None:
        chat = self.chats.setdefault(chat_id, _ChatItems())
        for item in items:
            if item.reactions:
                chat.by_reader.setdefault(item.seq, {})[reader] = item
            else:
                chat.shared[item.seq] = item
            if item.quote is not None:
                chat.quoted.add(item.quote.seq)

    def forget_changed(self, messages: Iterable[MessageRow]) -> None:
        """Discard the items that these new messages change."""
        for _, chat_id, _, kind, _, _, text in messages:
            chat = self.chats.get(chat_id)
            if chat is None or kind not in CHANGES:
                continue
            target = int(text.partition(" ")[0])
            chat.shared.pop(target, None)
            chat.by_reader.pop(target, None)
            if kind == "edit" and target in chat.quoted:  # too rare to keep a list of its replies
                del self.chats[chat_id]
