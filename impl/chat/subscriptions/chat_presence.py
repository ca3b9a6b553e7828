"""Defines ``ChatPresence``. Clients use this module too, so it imports nothing of a node."""

import msgspec


class ChatPresence(msgspec.Struct, frozen=True):
    """A chat's online and typing members, as ascending user ids. ``here`` includes the subscriber's own user; it is
    empty if the chat was deleted or the user is no longer a member."""

    chat_id: int
    here: tuple[int, ...]
    typing: tuple[int, ...]
