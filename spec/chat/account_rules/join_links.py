"""The rules for join links, with which newcomers register into chosen chats, even while registration is closed.

A link lends its issuer's rights, and no more. It admits only to those of its chats of which the issuer is a member when
it is used. It ends when it expires, when an administrator revokes it, and for good when the issuer stops being an
administrator or loses all other sessions. An ended link is rejected exactly like one that never existed.

A user who is put out of a private chat may hold a link to it, and could return with a new account. A removal, a ban or
an administrator's closing of the account therefore takes that chat out of every link.

Links expire by *clock time*: the latest stamp, without the offset of the latest correction. Unlike log time, it counts
the days during which the cluster was switched off. A clock that jumps ahead thus ends links early, which is harmless.
"""

from telegraft.spec.chat import chats as chat
from telegraft.spec.chat.account_types import (
    CreateJoinLink,
    Done,
    FindJoinLink,
    JoinLink,
    JoinLinkCreated,
    JoinLinkRecord,
    JoinLinks,
    JoinOffer,
    LinkedChat,
    ListJoinLinks,
    Reply,
    RevokeJoinLink,
    State,
)
from telegraft.spec.chat.types import Chat, Rejected
from telegraft.spec.chat.user_views import Marker, username_of

MAX_JOIN_LINKS = 100
"""Maximum number of unexpired links in a cluster."""

MAX_LINK_CHATS = 20
"""Maximum number of chats of one link."""

MAX_LINK_MS = 30 * 24 * 60 * 60 * 1000
"""Maximum lifetime of a link."""


def create(state: State, command: CreateJoinLink) -> tuple[State, Reply]:
    """Store a link, and delete the expired ones. A retry, recognized by its secret, does not extend the link."""
    if command.actor not in state.administrators:
        return state, Rejected("not-an-administrator", 0)
    for link in state.join_links:
        if link.secret == command.secret:
            return state, JoinLinkCreated(link.link_id, link.ends_ms)
    rejection = reject_new_link(state, command)
    if rejection is not None:
        return state, rejection

    new_id = chat.next_id(state.chat, command.proposed_id)
    ends_ms = clock_ms(state) + command.lasts_ms
    link = JoinLinkRecord(new_id, command.actor, command.secret, command.label, command.chat_ids, ends_ms)
    state = state._replace(chat=state.chat._replace(last_id=new_id), join_links=(*unexpired(state), link))
    return state, JoinLinkCreated(new_id, ends_ms)


def reject_new_link(state: State, command: CreateJoinLink) -> Rejected | None:
    """Return a rejection unless the link is within the limits, and its issuer could invite to each of its chats."""
    if len(command.chat_ids) > MAX_LINK_CHATS or len(set(command.chat_ids)) < len(command.chat_ids):
        return Rejected("not-allowed", 0)
    if not 1 <= command.lasts_ms <= MAX_LINK_MS:
        return Rejected("not-allowed", 0)

    for chat_id in command.chat_ids:
        subject = chat.chat_of(state.chat, chat_id)
        if command.actor not in subject.members:
            return Rejected("not-a-member", 0)
        if chat.is_direct(subject):
            return Rejected("not-allowed", 0)

    if len(unexpired(state)) >= MAX_JOIN_LINKS:
        return Rejected("too-many-links", 0)
    return None


def revoke(state: State, command: RevokeJoinLink) -> tuple[State, Reply]:
    if command.actor not in state.administrators:
        return state, Rejected("not-an-administrator", 0)
    kept = tuple(link for link in state.join_links if link.link_id != command.link_id)
    return state._replace(join_links=kept), Done()


def admit(state: State, link: JoinLinkRecord, user_id: int) -> State:
    """Count a use of the link, and let the user who has just registered join its chats like an invited user.

    The user's read markers start at the joins. Otherwise no new message could be marked read before the whole history.
    """
    service = state.chat
    markers = list(state.personal.markers)
    for subject in chats_of(state, link):
        if user_id not in subject.banned:  # an id can be banned before it is assigned
            service = chat.with_chat(service, chat.with_guest(subject, user_id))
        join = chat.Join(user_id, subject.chat_id, txn_id="")
        service, reply = chat.write_on_chat(service, service.last_id + 1, join)
        if isinstance(reply, chat.Posted):
            markers.append(Marker(user_id, subject.chat_id, reply.seq))

    used = link._replace(uses=link.uses + 1)
    links = tuple(used if other == link else other for other in state.join_links)
    return state._replace(chat=service, personal=state.personal._replace(markers=tuple(markers)), join_links=links)


def without_private_chat(state: State, subject: Chat) -> State:
    """Take a chat out of every link, unless it is open, so that a new account could join it anyway."""
    if subject.guests is None:
        return state

    chat_id = subject.chat_id
    links = [
        link._replace(chat_ids=tuple(other for other in link.chat_ids if other != chat_id)) for link in state.join_links
    ]
    return state._replace(join_links=tuple(links))


def follow_correction(before: State, after: State) -> State:
    """If a correction has set clock time back, move the ends of links with it, so that none is extended or revived."""
    back_ms = max(clock_ms(before) - clock_ms(after), 0)
    return after._replace(join_links=tuple(link._replace(ends_ms=link.ends_ms - back_ms) for link in after.join_links))


# --- queries ---------------------------------------------------------------------------------------------------


def list_links(state: State, command: ListJoinLinks) -> JoinLinks | Rejected:
    if command.actor not in state.administrators:
        return Rejected("not-an-administrator", 0)
    items = [
        JoinLink(link.link_id, link.issuer, link.label, link.chat_ids, link.ends_ms, link.uses)
        for link in unexpired(state)
    ]
    return JoinLinks(tuple(items))


def find_offer(state: State, command: FindJoinLink) -> JoinOffer | Rejected:
    if command.secret in state.claims:
        return JoinOffer(invited_by="", chats=(), ends_ms=chat.ID_MAX)
    link = valid_link(state, command.secret)
    if link is None:
        return Rejected("invalid-join-link", 0)
    chats = tuple(LinkedChat(subject.chat_id, subject.name) for subject in chats_of(state, link))
    return JoinOffer(username_of(state.chat, link.issuer), chats, link.ends_ms)


# --- helpers ---------------------------------------------------------------------------------------------------


def clock_ms(state: State) -> int:
    corrections = state.chat.corrections
    return state.chat.stamp_ms - (corrections[-1].ahead_ms if corrections else 0)


def unexpired(state: State) -> list[JoinLinkRecord]:
    return [link for link in state.join_links if clock_ms(state) < link.ends_ms]


def valid_link(state: State, secret: str) -> JoinLinkRecord | None:
    return next((link for link in unexpired(state) if link.secret == secret), None)


def chats_of(state: State, link: JoinLinkRecord) -> list[Chat]:
    """Return the chats to which a link admits now, in the link's order."""
    named = [chat.chat_of(state.chat, chat_id) for chat_id in link.chat_ids]
    return [subject for subject in named if link.issuer in subject.members]
