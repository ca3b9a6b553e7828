"""The rules for the messages of webhooks, which appear under their token's label as a *bot's*.

The token's creator is the author, with an author's rights, but the message is not the creator's *own*: it is unread,
mentions and notifies like anyone else's. The label is recorded with the message, so revoking the token changes nothing.
It is a user's text, so it is erased with the message.

A webhook ends for good when its creator leaves its chat or is removed from it.

A ``Message`` does not hold its label. Wherever it appears, also as a quote, it is shown with ``chats.bot_of``.
"""

from telegraft.spec.chat import chats as chat
from telegraft.spec.chat.account_types import Reply, Session, State
from telegraft.spec.chat.types import Chat, Rejected, Send, SendAsBot

DEFAULT_LABEL = "webhook"
"""Stands for a blank or erased label."""


def send_as_bot(state: State, command: SendAsBot, token: Session | None) -> tuple[State, Reply]:
    """Send a text under the token's label. For retries, it is the ``Send`` with the same fields."""
    if token is None:  # the caller has already checked the scope of a session
        return state, Rejected("out-of-scope", 0)

    service, reply = chat.transact(state.chat, Send(*command), chat.execute)
    if service.last_id > state.chat.last_id:  # neither a rejection nor a retry
        subject = chat.chat_of(service, command.chat_id)
        label = token.label if token.label.strip() else DEFAULT_LABEL
        service = chat.with_chat(service, subject._replace(bots=(*subject.bots, (subject.as_of, label))))
    return state._replace(chat=service), reply


def without_ended_webhooks(state: State, chat_id: int, user_id: int) -> State:
    """Drop the user's webhooks for a chat that are older than the user's last departure from it."""
    messages = chat.chat_of(state.chat, chat_id).messages
    departure_id = max((each.message_id for each in messages if chat.departing_user(each) == user_id), default=0)

    def has_ended(token: Session) -> bool:
        is_own_webhook = (token.scope, token.user_id, token.only_chat) == ("webhook", user_id, chat_id)
        return is_own_webhook and token.session_id < departure_id

    return state._replace(sessions=tuple(session for session in state.sessions if not has_ended(session)))


def without_erased_labels(service: chat.State) -> chat.State:
    """Drop the labels of messages that are erased or gone. ``spec/chat/service.py`` does this in every command."""
    for subject in service.chats:
        if subject.bots:
            service = chat.with_chat(service, subject._replace(bots=remaining_labels(subject)))
    return service


def remaining_labels(subject: Chat) -> tuple[tuple[int, str], ...]:
    return tuple(
        (seq, DEFAULT_LABEL if chat.is_deleted(subject.messages[seq - 1]) else label)
        for seq, label in subject.bots
        if seq <= subject.as_of
    )
