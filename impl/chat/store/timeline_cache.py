"""Caches the items of timelines, because all readers of a chat ask for its newest page again and again.

A new message changes no earlier item unless it is an edit, a reaction or a deletion. ``TableCache`` reports new
messages, clears this cache whenever a text is erased, and bounds its size.
"""

from bisect import bisect_right
from collections.abc import Iterable
from typing import Final

import msgspec

from telegraft.impl.chat.commands import CHANGES, TimelineItem
from telegraft.impl.chat.store.change_log import MessageRow

MAX_NEWEST: Final = 256
"""The most sequence numbers in ``_ChatItems.newest``: a full page, and the item before it."""


class _ChatItems(msgspec.Struct):
    """The cached items of one chat, by sequence number."""

    shared: dict[int, TimelineItem] = {}
    by_reader: dict[int, dict[int, TimelineItem]] = {}  # those with reactions, which say what the reader gives
    quoted: set[int] = set()
    newest: list[int] = []  # the numbers of all items from some item on, whether cached or not; empty if unknown
    last_id: int = 0  # of the chat's last message; 0 if unknown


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

    def near(self, chat_id: int, seq: int, older: int, newer: int) -> tuple[list[int], list[int]] | None:
        """Return the numbers of the last ``older`` items up to ``seq`` and of the next ``newer``; None if unknown."""
        chat = self.chats.get(chat_id)
        if chat is None or not chat.newest:
            return None
        split = bisect_right(chat.newest, seq)
        if split < older and chat.newest[0] > 1:
            return None
        return chat.newest[max(split - older, 0) : split], chat.newest[split : split + newer]

    def set_newest(self, chat_id: int, seqs: list[int]) -> None:
        """Keep the numbers of a chat's last items, if some of its items are cached and no more numbers are known."""
        chat = self.chats.get(chat_id)
        if chat is not None and len(seqs) > len(chat.newest):
            chat.newest = seqs[-MAX_NEWEST:]

    def last_id(self, chat_id: int) -> int:
        """Return the id of the chat's last message; 0 if unknown."""
        return self.chats[chat_id].last_id if chat_id in self.chats else 0

    def add(self, chat_id: int, reader: int, items: Iterable[TimelineItem]) -> None:
        chat = self.chats.setdefault(chat_id, _ChatItems())
        for item in items:
            if item.reactions:
                chat.by_reader.setdefault(item.seq, {})[reader] = item
            else:
                chat.shared[item.seq] = item
            if item.quote is not None:
                chat.quoted.add(item.quote.seq)

    def follow(self, messages: Iterable[MessageRow]) -> None:
        """Note the items that these new messages add, and discard those that they change."""
        for message_id, chat_id, seq, kind, _, _, text in messages:
            chat = self.chats.get(chat_id)
            if chat is None:
                continue
            chat.last_id = message_id
            if kind not in CHANGES:
                chat.newest.append(seq)
                del chat.newest[:-MAX_NEWEST]
                continue

            target = int(text.partition(" ")[0])
            chat.shared.pop(target, None)
            chat.by_reader.pop(target, None)
            if kind == "edit" and target in chat.quoted:  # too rare to keep a list of its replies
                del self.chats[chat_id]
