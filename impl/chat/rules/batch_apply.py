"""Short ways for plain messages, which are nearly all that a log holds.

Theory of operation
-------------------
The rules are made for commands of all kinds: they check the caller, look at the user's standing in the chat, find the
transaction id, and choose a method. For a new message of a user who is known to be a member, the result is certain
beforehand, and finding it costs as much as the message itself. So such a message is carried out here in one piece.

Many messages of one request share an entry of the log. For a hundred of them all of this would give the same result a
hundred times. So it is done once, if it must give the same result: all commands are plain messages of one user and one
session to one chat, the user is known to be a member, and none of the transactions was answered before. Nothing that
the first of them changes can then concern another one.

All other entries are left to the rules, and the tests compare both ways.
"""

from __future__ import annotations

from collections.abc import Sequence

from impl.chat.commands import Posted, Send, Write, WriteInSession, encode_reply, in_session
from impl.chat.rules.chats import body_of_send
from impl.chat.rules.plugin import CustomRules
from impl.chat.snowflake import ID_MAX
from impl.chat.store.applied_progress import Progress


class SeveralMessages(CustomRules):
    """The complete rules, with a shorter way for many messages."""

    def _send_one(self, progress: Progress, command: Write, scope: bytes, proposed_id: int) -> Posted | None:
        """Carry out a single command if it is a plain message of a known member, and new; else None, without effect."""
        session_id, send = in_session(command)
        if type(send) is not Send or not self._known.is_new(scope):
            return None
        length = self._known.length_for(send.chat_id, send.actor)
        if not length or self.refuse_caller(progress.time_ms, session_id, send) is not None:
            return None
        if session_id:
            self.note_use(progress.time_ms, session_id)
        progress.last_id = new_id = progress.next_id(proposed_id)
        reply = Posted(length + 1, new_id, length + 1)
        self._known.add_message((new_id, send.chat_id, length + 1, "text", send.actor, send.txn_id, send.text))
        self._known.add_new_answer(scope, body_of_send(send.text), encode_reply(reply), progress.time_ms)
        return reply

    def _send_all(
        self, progress: Progress, commands: Sequence[Write], scopes: Sequence[bytes], proposed_id: int
    ) -> tuple[Posted, ...] | None:
        """Carry out the commands of one entry, of which there is at least one, and return their replies.

        None, without any effect, if the rules have to look at each of them.
        """
        session_id, first = in_session(commands[0])
        sends = alike(commands, session_id)
        if sends is None or not self._known.are_new(scopes):
            return None
        actor, chat_id = sends[0].actor, sends[0].chat_id
        length = self._known.length_for(chat_id, actor)
        first_id = progress.next_id(proposed_id)
        last_id = first_id + len(sends) - 1
        if not length or last_id > ID_MAX or self.refuse_caller(progress.time_ms, session_id, first) is not None:
            return None
        if session_id:
            self.note_use(progress.time_ms, session_id)

        replies = tuple(
            [Posted(seq, new_id, seq) for seq, new_id in enumerate(range(first_id, last_id + 1), length + 1)]
        )
        self._known.add_messages(
            [
                (reply.message_id, chat_id, reply.seq, "text", actor, send.txn_id, send.text)
                for reply, send in zip(replies, sends, strict=True)
            ]
        )
        bodies = [body_of_send(send.text) for send in sends]
        self._known.add_new_answers(scopes, bodies, [encode_reply(reply) for reply in replies], progress.time_ms)
        progress.last_id = last_id
        return replies


def alike(commands: Sequence[Write], session_id: int) -> list[Send] | None:
    """The messages, if all commands are messages of one user to one chat in this session (0: in none)."""
    sends: list[Send] = []
    for command in commands:
        asked: object = command
        if session_id:
            if type(command) is not WriteInSession or command.session_id != session_id:
                return None
            asked = command.command
        if type(asked) is not Send:
            return None
        if sends and (asked.chat_id != sends[0].chat_id or asked.actor != sends[0].actor):
            return None
        sends.append(asked)
    return sends
