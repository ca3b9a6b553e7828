"""Endpoints for users, chats, members and messages.

Each endpoint receives validated parameters, executes a command and converts the reply to a response body. It raises
``Problem`` for a rejection and lets ``NotDone`` and ``OutcomeUnknown`` propagate
(``telegraft.impl.api.error_mapping``).
"""

from bisect import bisect_right
from collections.abc import Sequence
from itertools import accumulate
from operator import attrgetter
from typing import Annotated

from telegraft.impl.api import costs, error_mapping, schemas
from telegraft.impl.api.endpoints.base import EndpointGroup, cut, expect, one_more
from telegraft.impl.api.parameters import (
    Around,
    Before,
    Caller,
    CallerForIds,
    ChatId,
    ConsistencyParameter,
    HeaderTxnId,
    IdPage,
    ListPage,
    MessageSeq,
    Page,
    PathTxnId,
    UserId,
    UserIds,
    Username,
)
from telegraft.impl.api.request_body import LONG_TEXT_ADVICE
from telegraft.impl.api.routing import Operation
from telegraft.impl.chat import commands
from telegraft.impl.chat.service import Outcome, execute_many
from telegraft.impl.http import header_formats, problems
from telegraft.impl.http.limits import BATCH_MAX_BYTES
from telegraft.impl.http.problems import Problem
from telegraft.impl.node import reasons
from telegraft.impl.node.service import Consistency, NotDone, OutcomeUnknown, detached
from telegraft.impl.runtime.event_loop import current_time
from telegraft.impl.runtime.steps import EntryPacer

ChatChange = schemas.MembershipChanged | schemas.MembershipUnchanged


class ChatEndpoints(EndpointGroup):
    @Operation("GET", "/v1/users")
    async def users(
        self, caller: CallerForIds, consistency: ConsistencyParameter, ids: UserIds, username: Username
    ) -> Annotated[bytes, schemas.UserList]:
        """Look up users by id (authenticated), or one user by name.

        Send either `ids` or `username`. A lookup by name needs no caller id, so that a client can recover its own.
        """
        query: commands.LookUpUsers | commands.FindUser
        if caller is not None and ids is not None:
            query = commands.LookUpUsers(caller, ids)
        elif username is not None and ids is None:
            query = commands.FindUser(username)
        else:
            raise problems.invalid([("ids", "send either ids or username")])
        reply = await self._execute(query, commands.Users, consistency)
        return schemas.user_list(reply)

    @Operation("GET", "/v1/users/me")
    async def me(self, actor: Caller, consistency: ConsistencyParameter) -> schemas.User:
        """Look up the caller."""
        user = await self.user(actor, actor, consistency)
        return schemas.Caller(**dict(user))

    @Operation("GET", "/v1/users/{user}")
    async def user(self, actor: Caller, user_id: UserId, consistency: ConsistencyParameter) -> schemas.User:
        """Look up a user by id."""
        reply = await self._execute(commands.LookUpUsers(actor, (user_id,)), commands.Users, consistency)
        if not reply.items:
            raise problems.no_such_user(str(user_id))
        return schemas.User(**dict(schemas.user_item(reply.items[0])), as_of=reply.as_of)

    @Operation("GET", "/v1/users/me/chats")
    async def chats(
        self, actor: Caller, page: ListPage, consistency: ConsistencyParameter
    ) -> Annotated[bytes, schemas.ChatList, schemas.ChatPage]:
        """List the caller's chats. Paginated responses include unread counts."""
        if page is None:
            listed = await self._execute(commands.ListChats(actor), commands.Chats, consistency)
            empty = schemas.ChatList(items=(), as_of=listed.as_of)
            return await self._encode_list(empty, listed.items, schemas.listed_chat)

        extended = commands.Page(page.after, page.limit + 1)
        reply = await self._execute(commands.ListOwnChats(actor, extended), commands.OwnChats, consistency)
        cursor = str(reply.items[page.limit - 1].chat_id) if len(reply.items) > page.limit else None
        return schemas.own_chat_page(reply.items[: page.limit], reply.as_of, cursor)

    @Operation(
        "POST", "/v1/chats", status=201, problems=(problems.NOT_A_MEMBER, problems.NOT_ALLOWED, problems.UNKNOWN_CHAT)
    )
    async def create_chat(self, actor: Caller, txn_id: HeaderTxnId, body: schemas.NewChat) -> schemas.Chat:
        """Create a chat; the caller becomes its first member."""
        command = commands.CreateChat(actor, txn_id, body.name, private=body.private)
        created = await self._execute(command, commands.ChatCreated)
        as_of = created.as_of
        # A private chat begins with two messages. If it has one, this is the stored reply to an earlier attempt, in
        # which a node of an earlier release created the chat as public.
        if body.private and as_of == 1:
            try:
                as_of = (await self._change(commands.MakePrivate(actor, created.chat_id, txn_id))).as_of
            except NotDone as error:
                detail = f"The chat {created.chat_id} was created and is not private yet: {error}"
                raise OutcomeUnknown(detail) from error
        return schemas.Chat(chat_id=str(created.chat_id), name=body.name, as_of=as_of)

    @Operation("PUT", "/v1/users/{user}/chat")
    async def open_direct(self, actor: Caller, user_id: UserId, txn_id: HeaderTxnId) -> schemas.DirectChat:
        """Get or create the direct chat between the caller and a user."""
        command = commands.OpenDirect(actor, txn_id, user_id)
        reply = await self._run(command)
        if isinstance(reply, commands.ChatFound):
            return schemas.DirectChat(chat_id=str(reply.chat_id), created=False, as_of=reply.as_of)
        chat = expect(command, reply, commands.ChatCreated)
        return schemas.DirectChat(chat_id=str(chat.chat_id), created=True, as_of=chat.as_of)

    @Operation("PUT", "/v1/chats/{chat}/name", problems=(problems.NOT_A_MEMBER, problems.NOT_ALLOWED))
    async def rename(self, actor: Caller, chat: ChatId, txn_id: HeaderTxnId, body: schemas.NewName) -> ChatChange:
        """Rename a chat. Owner and moderators only."""
        return await self._change_chat(commands.Describe(actor, chat, txn_id, "name", body.name))

    @Operation("PUT", "/v1/chats/{chat}/topic", problems=(problems.NOT_A_MEMBER, problems.NOT_ALLOWED))
    async def set_topic(self, actor: Caller, chat: ChatId, txn_id: HeaderTxnId, body: schemas.NewTopic) -> ChatChange:
        """Set a chat's topic. Owner and moderators only."""
        return await self._change_chat(commands.Describe(actor, chat, txn_id, "topic", body.topic))

    @Operation("PUT", "/v1/chats/{chat}/private", problems=(problems.NOT_A_MEMBER, problems.NOT_ALLOWED))
    async def make_private(self, actor: Caller, chat: ChatId, txn_id: HeaderTxnId) -> ChatChange:
        """Make a chat invitation-only. Owner and moderators only."""
        return await self._change_chat(commands.MakePrivate(actor, chat, txn_id))

    @Operation(
        "PUT",
        "/v1/chats/{chat}/invitations/{user}",
        problems=(problems.NOT_A_MEMBER, problems.NOT_ALLOWED, problems.BANNED),
    )
    async def invite(
        self, actor: Caller, chat: ChatId, user_id: UserId, txn_id: HeaderTxnId
    ) -> Annotated[bytes, schemas.Sent]:
        """Invite a user to a chat."""
        return schemas.sent(await self._execute(commands.Invite(actor, chat, txn_id, user_id), commands.Posted))

    @Operation("DELETE", "/v1/chats/{chat}/invitations/{user}", problems=(problems.NOT_A_MEMBER, problems.NOT_ALLOWED))
    async def uninvite(self, actor: Caller, chat: ChatId, user_id: UserId, txn_id: HeaderTxnId) -> ChatChange:
        """Revoke an unused invitation. Owner and moderators only."""
        return await self._change_chat(commands.Manage(actor, chat, txn_id, "uninvite", user_id))

    @Operation("GET", "/v1/users/me/invitations", cost=costs.LIST)
    async def invitations(
        self, actor: Caller, page: IdPage, consistency: ConsistencyParameter
    ) -> schemas.InvitationPage:
        """List a page of the caller's pending invitations. To accept one, join its chat."""
        query = commands.ListInvitations(actor, commands.Page(page.after, page.limit + 1))
        reply = await self._execute(query, commands.Invitations, consistency)
        shown, cursor = cut(reply.items, page, attrgetter("chat_id"))
        items = tuple(map(schemas.invitation, shown))
        return schemas.InvitationPage(items=items, as_of=reply.as_of, next=str(cursor) if cursor else None)

    @Operation("DELETE", "/v1/users/me/invitations/{chat}")
    async def decline(self, actor: Caller, chat: ChatId, txn_id: HeaderTxnId) -> ChatChange:
        """Decline a pending invitation. Joining a private chat then takes a new one."""
        return await self._change_chat(commands.Decline(actor, chat, txn_id))

    @Operation("PUT", "/v1/chats/{chat}/bans/{user}", problems=(problems.NOT_A_MEMBER, problems.NOT_ALLOWED))
    async def ban(self, actor: Caller, chat: ChatId, user_id: UserId, txn_id: HeaderTxnId) -> ChatChange:
        """Remove a user, and keep them from joining or being invited. Owner and moderators only."""
        return await self._change_chat(commands.Manage(actor, chat, txn_id, "ban", user_id))

    @Operation("DELETE", "/v1/chats/{chat}/bans/{user}", problems=(problems.NOT_A_MEMBER, problems.NOT_ALLOWED))
    async def unban(self, actor: Caller, chat: ChatId, user_id: UserId, txn_id: HeaderTxnId) -> ChatChange:
        """Lift a ban. The user still needs an invitation to a private chat. Owner and moderators only."""
        return await self._change_chat(commands.Manage(actor, chat, txn_id, "unban", user_id))

    @Operation("GET", "/v1/chats/{chat}/bans", problems=(problems.NOT_A_MEMBER,), cost=costs.LIST)
    async def bans(
        self, actor: Caller, chat: ChatId, page: IdPage, consistency: ConsistencyParameter
    ) -> schemas.MemberPage:
        """List a page of the users who are banned from a chat."""
        return await self._user_page(commands.ListBans, actor, chat, page, consistency)

    @Operation("GET", "/v1/chats/{chat}/invitations", problems=(problems.NOT_A_MEMBER,), cost=costs.LIST)
    async def invited(
        self, actor: Caller, chat: ChatId, page: IdPage, consistency: ConsistencyParameter
    ) -> schemas.MemberPage:
        """List a page of the users with a pending invitation to a chat."""
        return await self._user_page(commands.ListInvited, actor, chat, page, consistency)

    async def _user_page(
        self,
        kind: type[commands.ListBans | commands.ListInvited],
        actor: int,
        chat: int,
        page: commands.Page,
        consistency: Consistency,
    ) -> schemas.MemberPage:
        """Return one page of the ids of a chat's banned or invited users, depending on ``kind``."""
        # Ask for one extra item, which shows whether another page follows.
        query = kind(actor, chat, commands.Page(page.after, page.limit + 1))
        reply = await self._execute(query, commands.Members, consistency)
        shown, cursor = cut(reply.user_ids, page, int)
        return schemas.MemberPage(items=tuple(map(str, shown)), as_of=reply.as_of, next=str(cursor) if cursor else None)

    @Operation("GET", "/v1/chats/{chat}/members", problems=(problems.NOT_A_MEMBER,))
    async def members(
        self, actor: Caller, chat: ChatId, page: ListPage, consistency: ConsistencyParameter
    ) -> Annotated[bytes, schemas.MemberList, schemas.MemberPage]:
        """List the members of a chat."""
        reply = await self._execute(commands.ListMembers(actor, chat, one_more(page)), commands.Members, consistency)
        user_ids = reply.user_ids
        empty = schemas.MemberList(items=(), as_of=reply.as_of)
        if page is not None:
            user_ids = user_ids[: page.limit]
            cursor = str(user_ids[-1]) if len(reply.user_ids) > page.limit else None
            empty = schemas.MemberPage(**dict(empty), next=cursor)
        return await self._encode_list(empty, user_ids, schemas.listed_id)

    @Operation("PUT", "/v1/chats/{chat}/members/me", problems=(problems.NOT_INVITED, problems.BANNED))
    async def join(self, actor: Caller, chat: ChatId, txn_id: HeaderTxnId) -> ChatChange:
        """Join a chat."""
        return await self._change_chat(commands.Join(actor, chat, txn_id))

    @Operation("DELETE", "/v1/chats/{chat}/members/me", problems=(problems.NOT_ALLOWED,))
    async def leave(self, actor: Caller, chat: ChatId, txn_id: HeaderTxnId) -> ChatChange:
        """Leave a chat.

        This ends the caller's webhooks for it. Only the owner can return to a private chat without a new invitation.
        """
        return await self._change_chat(commands.Leave(actor, chat, txn_id))

    @Operation("DELETE", "/v1/chats/{chat}/members/{user}", problems=(problems.NOT_A_MEMBER, problems.NOT_ALLOWED))
    async def remove(self, actor: Caller, chat: ChatId, user_id: UserId, txn_id: HeaderTxnId) -> ChatChange:
        """Remove a user, who then needs a new invitation to join a private chat. Owner and moderators only.

        Like a ban, this withdraws the invitations that the user sent, and takes a private chat out of all join links.
        This also applies to a user who has already left, or is only invited.
        """
        return await self._change_chat(commands.Manage(actor, chat, txn_id, "remove", user_id))

    @Operation(
        "PUT",
        "/v1/chats/{chat}/members/{user}/role",
        problems=(problems.NOT_A_MEMBER, problems.NOT_ALLOWED, problems.NO_SUCH_MEMBER),
    )
    async def give_role(
        self, actor: Caller, chat: ChatId, user_id: UserId, txn_id: HeaderTxnId, body: schemas.NewRole
    ) -> ChatChange:
        """Change a member's role. Owner only; an owner who transfers ownership becomes a regular member."""
        return await self._change_chat(commands.Manage(actor, chat, txn_id, body.role, user_id))

    async def _change_chat(self, command: commands.WriteOnChat) -> ChatChange:
        """Execute a write on a chat, and return a response that says whether it changed anything."""
        posted = await self._change(command)
        if isinstance(posted, commands.Unchanged):
            return schemas.MembershipUnchanged(as_of=posted.as_of)
        message_id = str(posted.message_id)
        return schemas.MembershipChanged(
            chat_id=str(command.chat_id), seq=posted.seq, message_id=message_id, as_of=posted.as_of
        )

    @Operation(
        "GET",
        "/v1/chats/{chat}/messages",
        problems=(problems.NOT_A_MEMBER,),
        cost=costs.MESSAGE_PAGE,
        is_weighed_by_limit=True,
    )
    async def read(
        self,
        actor: Caller,
        chat: ChatId,
        page: Page,
        consistency: ConsistencyParameter,
        before: Before = None,
        around: Around = None,
    ) -> Annotated[bytes, schemas.MessagePage]:
        """Read the messages after, before or around a sequence number, oldest first.

        Send at most one of `after`, `before` and `around`; without any, the page begins at the first message. `next`
        always leads forward. To page backward, send the first item's `seq` as `before`, until that is 1.
        """
        if around is not None:
            nearest = commands.ReadAround(actor, chat, around, page.limit)
            return await schemas.message_page(await self._execute(nearest, commands.Messages, consistency))
        if before is not None:
            return await schemas.message_page(await self._read_before(actor, chat, before, page.limit, consistency))
        query = commands.ReadMessages(actor, chat, page.after, page.limit)
        reply = await self._service.execute(query, timeout_s=self._request_timeout_s, consistency=consistency)
        return await schemas.message_page(expect(query, reply, commands.Messages))

    async def _read_before(
        self, actor: int, chat: int, before: int, limit: int, consistency: Consistency
    ) -> commands.Messages:
        """Return the last ``limit`` messages with sequence numbers below ``before``. The numbers have no gaps, so one
        read suffices, unless the chat ends earlier: then a second read uses the length that the first reported."""
        end = before - 1
        while True:
            begin = max(end - limit, 0)
            query = commands.ReadMessages(actor, chat, begin, end - begin)
            reply = await self._execute(query, commands.Messages, consistency)
            if reply.as_of >= end or begin == 0:
                return reply
            end = reply.as_of

    # Every path below /messages/ names a transaction, because its id may contain slashes.
    @Operation(
        "DELETE",
        "/v1/chats/{chat}/messages-by-seq/{seq}",
        problems=(problems.NOT_A_MEMBER, problems.NOT_ALLOWED, problems.NO_SUCH_MESSAGE),
    )
    async def delete_message(
        self, actor: Caller, chat: ChatId, seq: MessageSeq, txn_id: HeaderTxnId
    ) -> Annotated[bytes, schemas.Sent]:
        """Delete a message or a reaction by its sequence number. Its author and higher roles only.

        The message keeps its position, but its text and that of its edits are erased. The response describes the new
        entry that records the deletion.
        """
        command = commands.SendAbout(actor, chat, txn_id, "delete", seq, "")
        return schemas.sent(await self._execute(command, commands.Posted))

    @Operation(
        "PUT",
        "/v1/chats/{chat}/messages/{txn_id:path}",
        status=201,
        problems=(
            problems.NOT_A_MEMBER,
            problems.NOT_THE_AUTHOR,
            problems.NO_SUCH_MESSAGE,
            problems.NO_SUCH_FILE,
            problems.INCOMPLETE_FILE,
        ),
        too_large_advice=LONG_TEXT_ADVICE,
        cost=costs.MESSAGE,
    )
    async def send(
        self, actor: Caller, chat: ChatId, txn_id: PathTxnId, body: schemas.NewMessage
    ) -> Annotated[bytes, schemas.Sent]:
        """Send a message. A retry with the same transaction id has no effect and returns the same response."""
        needs_about = body.kind != "text"
        has_about = body.about is not None
        if needs_about != has_about:
            rule = "is required for the kinds reply, edit and react, and not allowed otherwise"
            raise problems.invalid([("about", rule)])

        cost = costs.text_cost(body.text)
        if cost > self._turn.units:
            self._turn.raise_to(cost)

        command: commands.Send | commands.SendAbout | commands.SendFiles
        if body.files:
            command = commands.SendFiles(actor, chat, txn_id, body.text, _attached_ids(body), body.about or 0)
            self._turn.raise_to(cost + len(body.files))
        elif not body.text:
            raise problems.invalid([("text", "missing or empty: send at least 1 character, or files")])
        elif body.about is None:
            command = commands.Send(actor, chat, txn_id, body.text)
        else:
            try:
                remark = schemas.checked_reaction(body.text) if body.kind == "react" else body.text
            except ValueError as error:
                raise problems.invalid([("text", str(error))]) from error
            command = commands.SendAbout(actor, chat, txn_id, body.kind, body.about, remark)

        reply = await self._service.execute(command, timeout_s=self._request_timeout_s)  # always one step
        return schemas.sent(expect(command, reply, commands.Posted))

    @Operation("POST", "/v1/messages", body_max_bytes=BATCH_MAX_BYTES, is_batch=True)
    async def send_many(self, actor: Caller, body: schemas.NewMessages) -> Annotated[bytes, schemas.SentBatch]:
        """Send a batch of messages, each with its own transaction id and outcome; 503 if none was executed."""
        chats = list(map(int, map(attrgetter("chat_id"), body.messages)))
        if max(chats) > header_formats.ID_MAX:
            field = f"messages.{chats.index(max(chats))}.chat_id"
            raise problems.invalid([(field, "too large for a chat id")])

        sends = [
            commands.Send(actor, chat, message.txn_id, message.text)
            for chat, message in zip(chats, body.messages, strict=True)
        ]

        cost = costs.batch_cost(list(map(attrgetter("text"), sends)))
        if cost > self._turn.units:
            self._turn.raise_to(cost)
        if cost <= self._context.quotas.max_entry_cost:
            outcomes = await execute_many(self._service, sends, timeout_s=self._request_timeout_s)
        else:
            outcomes = await self._execute_in_slices(sends)

        if isinstance(outcomes[0], NotDone) and all(isinstance(outcome, NotDone) for outcome in outcomes):
            raise detached(outcomes[0])  # cheaper under overload than encoding each error
        return schemas.sent_batch(map(_outcome, sends, outcomes))

    async def _execute_in_slices(self, sends: Sequence[commands.Send]) -> list[Outcome]:
        """Execute a batch as several log entries of bounded cost, and return the outcome of each message.

        Splitting the batch lets other users' writes run in between.
        """
        quotas = self._context.quotas
        began_s = current_time() - self._turn.waited_s
        # ``cost_before[i]`` is the total cost of ``sends[:i]``.
        cost_before = list(accumulate([costs.text_cost(send.text) for send in sends], initial=0))
        outcomes: list[Outcome] = []
        timeout_s = self._request_timeout_s
        pacer = EntryPacer()

        while len(outcomes) < len(sends):
            begin = len(outcomes)
            affordable_end = bisect_right(cost_before, cost_before[begin] + quotas.max_entry_cost) - 1
            end = max(affordable_end, begin + 1)  # a single message may exceed the limit
            proposed_s = current_time()
            outcomes += await execute_many(self._service, sends[begin:end], timeout_s=timeout_s)
            if end == len(sends):
                break
            await pacer.pause(current_time() - proposed_s)

            # Give up after a failure, because later messages must not overtake one that may still commit. Also give up
            # when time is short, so that the client learns of the progress before it times out.
            taken_s = current_time() - began_s
            timeout_s = self._context.request_timeout_s - taken_s
            failure = next((outcome for outcome in outcomes[begin:] if isinstance(outcome, Exception)), None)
            if failure is not None or taken_s > quotas.wait_s:
                if not isinstance(failure, NotDone):
                    failure = NotDone(
                        reasons.OVERLOADED, "earlier messages of the batch took too long; send this one again"
                    )
                outcomes += [failure] * (len(sends) - end)
        return outcomes

    async def _change(self, command: commands.WriteOnChat) -> commands.Posted | commands.Unchanged:
        reply = await self._run(command)
        if isinstance(reply, commands.Unchanged):
            return reply
        return expect(command, reply, commands.Posted)


def _attached_ids(message: schemas.NewMessage) -> tuple[int, ...]:
    """Return the ids of a message's files. Raises ``Problem`` (422)."""
    if message.kind not in ("text", "reply"):
        raise problems.invalid(
            [("files", "only a text or a reply has files, and an edit keeps them; remove the field")]
        )
    file_ids = tuple(map(int, message.files))
    if max(file_ids) > header_formats.ID_MAX:
        raise problems.invalid([(f"files.{file_ids.index(max(file_ids))}", "too large for a file id")])
    return file_ids


def _outcome(send: commands.Send, outcome: Outcome) -> bytes:
    """Encode the outcome of one message in a batch as JSON."""
    if type(outcome) is commands.Posted:
        return schemas.sent_batch_item(outcome)
    if isinstance(outcome, Exception):
        return error_mapping.problem_of(outcome).body()
    try:
        return schemas.sent_batch_item(expect(send, outcome, commands.Posted))
    except Problem as rejection:
        return rejection.body()
