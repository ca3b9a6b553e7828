"""Compares the notifications that a page has shown with ``telegraft.spec.chat.notifications``.

A page shows only the newest of the messages that arrive together. So each notification must be for
a message that notifies, and the newest such message of each chat must not go unnoticed.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping

from telegraft.dev.browser.model import Model, Violation
from telegraft.dev.browser.oracle import Notification, Observation
from telegraft.spec.chat.chats import bot_of


class Announcements:
    """The checks for one person."""

    def __init__(self, model: Model, user: str) -> None:
        self.count = 0
        self._model = model
        self._user = user
        self._shown: defaultdict[str, set[int]] = defaultdict(set)
        self._outdated: defaultdict[str, int] = defaultdict(int)  # by chat: up to here, nothing may be announced
        self._waived: defaultdict[str, int] = defaultdict(int)  # by chat: up to here, nothing need be announced
        self._former_levels: defaultdict[str, set[str]] = defaultdict(set)  # by chat, since the page last settled

    def forbid(self, chat: str, seq: int) -> None:
        """Note that the messages up to ``seq`` were read, or were there before the page."""
        self._outdated[chat] = max(self._outdated[chat], seq)

    def waive(self, chat: str, seq: int) -> None:
        """Note that the messages up to ``seq`` may have come before a reload or a new level."""
        self._waived[chat] = seq
        self._former_levels[chat].add(self._model.level(self._user, chat))

    def settle(self, markers: Mapping[str, int]) -> None:
        """Note that the page has caught up with these markers and the current levels."""
        self._former_levels.clear()
        for chat, marker in markers.items():
            self.forbid(chat, marker)

    def levels(self, chat: str) -> list[str]:
        """Return the levels by which the page may have acted since it last settled."""
        return sorted({self._model.level(self._user, chat), *self._former_levels[chat]})

    def check_shown(self, page: Observation) -> None:
        """Raise ``Violation`` if one of the page's new notifications is wrong."""
        chats = {str(chat_id): chat for chat, chat_id in self._model.chat_ids.items()}
        for notification in page.notifications[self.count :]:
            chat = chats[notification.chat_id]
            if fault := self._fault_of(chat, notification):
                raise Violation(f"{self._user} was notified of message {notification.seq} of {chat}, {fault}")
            self._shown[chat].add(notification.seq)
            self.count += 1

    def _fault_of(self, chat: str, notification: Notification) -> str:
        seq = notification.seq
        if seq in self._shown[chat]:
            return "for the second time"
        if seq <= self._outdated[chat]:
            return "which was read, or is older than the page"

        levels = self.levels(chat)
        if not any(self._model.notified_on_arrival(self._user, chat, seq, level) for level in levels):
            return f"which does not notify at the level {' or '.join(levels)}"

        subject = self._model.chat(chat)
        author = bot_of(subject, seq) or self._model.usernames[subject.messages[seq - 1].author]
        if author not in notification.title or chat not in notification.title:
            return f"by {author}, under the title {notification.title!r}"
        return ""

    def missing(self, markers: Mapping[str, int], page: Observation) -> Iterator[str]:
        """Yield a difference for each chat whose newest notifying message was neither announced nor seen."""
        for chat, marker in markers.items():
            summary = self._model.summary(self._user, chat, marker)
            last = summary.last_notification
            if last is None or last.seq <= self._waived[chat]:
                continue

            # A later message, which has been deleted since, may have taken its place.
            noticed = [seq for seq in (*self._shown[chat], *page.seen.get(chat, ())) if seq >= last.seq]
            if not any(self._model.notified_on_arrival(self._user, chat, seq, summary.notify) for seq in noticed):
                yield f"has shown no notification of message {last.seq} of {chat}, at the level {summary.notify}"
