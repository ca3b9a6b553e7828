"""Scenarios for the rules that need a particular sequence of commands, which a random walk seldom produces."""

from itertools import product
from typing import Any

from telegraft.model_checks.conformance.chat_rules import plugin, steps
from telegraft.model_checks.conformance.chat_rules.arguments import UNKNOWN_ID, Values, all_requests
from telegraft.model_checks.conformance.chat_rules.driver import Driver
from telegraft.model_checks.conformance.chat_rules.steps import Event
from telegraft.spec import chat
from telegraft.spec.chat import account_types as account
from telegraft.spec.chat import timeline, user_views
from telegraft.spec.chat.account_types import InSession
from telegraft.spec.chat.plugin import MAX_REPLY_BYTES


def retries(driver: Driver) -> None:
    """Repeat every command as a retry and as a new transaction, and reuse its transaction id for every other one."""
    ann, bob = driver.register("ann", "bob")
    chat_id = driver.create_chat(ann, bob)
    values = {"actor": [ann], "user_id": [bob], "chat_id": [chat_id], "seq": [driver.send(ann, chat_id)]}
    requests: list[Any] = list(all_requests(driver, values))
    transactions = [request for request in requests if "txn_id" in request._fields]
    for request in requests:
        with driver.trial():
            driver.do(request)
            driver.do(request)
            if "txn_id" in request._fields:
                driver.do(request._replace(txn_id=driver.unique()))
                for other in transactions:
                    driver.do(other._replace(txn_id=request.txn_id))


def batches(driver: Driver) -> None:
    """Send each pair of messages that differ in their user, chat or session, or in none of these."""
    ann, bob = driver.register("ann", "bob")
    tea = driver.create_chat(ann, bob)
    coffee = driver.create_chat(ann)
    senders = [(0, ann, tea), (0, bob, tea), (0, ann, coffee), (0, bob, coffee)]
    senders += [(driver.log_in(ann), ann, tea), (driver.make_token(ann, may_write=False), ann, tea)]
    webhook = driver.make_token(ann, only_chat=tea, scope="webhook")
    senders += [(webhook, ann, tea), (webhook, ann, coffee), (driver.make_token(ann, scope="post"), ann, tea)]
    for pair in product(senders, repeat=2):
        writes: list[account.Command] = []
        for session, actor, chat_id in pair:
            send = chat.Send(actor, chat_id, driver.unique(), "@bob")
            writes.append(InSession(session, send) if session else send)
        for _ in ("first attempt", "retry"):
            driver.take(steps.Batch(tuple(writes), driver.stamp()))

    send = chat.Send(ann, tea, driver.unique(), "hello")
    driver.take(steps.Batch((send, send, send._replace(text="other")), driver.stamp()))
    large = tuple(send._replace(txn_id=driver.unique()) for _ in range(70))  # needs several SQL statements
    for _ in ("first attempt", "retry"):
        driver.take(steps.Batch(large, driver.stamp()))
    driver.do(user_views.ListMentions(bob, chat.ID_MAX, 100))


def mixed_entries(driver: Driver) -> None:
    """Let the writes of one entry refer to messages and markers that are stored, buffered, or of that entry."""
    ann, bob = driver.register("ann", "bob")
    session = driver.log_in(bob)
    driver.wait(1000)
    chats = [driver.create_chat(ann, bob) for _ in range(2)]

    def about(chat_id: int, seq: int) -> list[account.Command]:
        return [
            chat.Send(ann, chat_id, driver.unique(), "@bob"),
            InSession(session, user_views.MoveMarker(bob, chat_id, seq)),
            InSession(session, user_views.MoveMarker(bob, chat_id, seq - 1)),
            *(
                InSession(session, chat.SendAbout(bob, chat_id, driver.unique(), kind, seq, "@ann"))
                for kind in ("react", "reply", "edit")
            ),
            chat.SendAbout(ann, chat_id, driver.unique(), "edit", seq, "milk"),
        ]

    for place in ("same entry", "buffer", "table"):
        seq = chat.chat_of(driver.state.chat, chats[0]).as_of + 1
        if place != "same entry":
            for chat_id in chats:
                driver.send(ann, chat_id)
        if place == "table":
            driver.take(Event.RESTART)
        alternating = [write for pair in zip(*(about(each, seq) for each in chats), strict=True) for write in pair]
        driver.take(steps.Batch((*alternating, alternating[0]), driver.stamp()))
        if place == "buffer":
            driver.do(account.CorrectClock(100))
        driver.do(chat.ReadMessages(ann, chats[0], 0, 100))
        driver.do(user_views.FindOwnChat(bob, chats[1]))

    # A deletion outdates what was loaded for the entries that are applied with it.
    deletion = chat.SendAbout(ann, chats[0], driver.unique(), "delete", seq, "")
    driver.write(deletion, *about(chats[0], seq))
    driver.write(user_views.MoveMarker(bob, chats[1], seq + 1), account.CloseAccount(ann, bob, ""))


def stale_caches(driver: Driver) -> None:
    """Use each right just before it is withdrawn, so that it is cached, and again just after."""
    (ann,) = driver.register("ann")
    root = driver.log_in(ann)
    driver.do(account.SetAdministrator(ann, ann, True))
    driver.do(InSession(root, account.SetRegistration(ann, is_open=True)))
    for kind in (
        chat.Leave,
        chat.Manage,
        account.DeleteChat,
        account.SetAdministrator,
        account.EndSession,
        account.EndOtherSessions,
        account.SetPassword,
        account.ResetPassword,
        account.CloseAccount,
    ):
        (bob,) = driver.register(driver.unique())
        session = driver.log_in(bob)
        chat_id = driver.do(InSession(root, chat.CreateChat(ann, driver.unique(), "tea"))).chat_id
        driver.do(InSession(session, chat.Join(bob, chat_id, driver.unique())))
        driver.do(InSession(root, account.SetAdministrator(ann, bob, True)))

        actor = ann if "user_id" in kind._fields else bob
        caller = driver.log_in(actor)
        values = {"actor": [actor], "user_id": [bob], "chat_id": [chat_id], "session_id": [session]}
        for withdrawal in all_requests(driver, values, [kind]):
            for _ in ("before", "after"):
                driver.do(InSession(session, account.MayOperate(bob)))
                driver.do(InSession(session, chat.Send(bob, chat_id, driver.unique(), "hello")))
                driver.do(InSession(caller, withdrawal))
        if chat.user_exists(driver.state.chat, bob):
            driver.do(InSession(root, account.SetAdministrator(ann, bob, False)))
        driver.do(InSession(root, account.SetAdministrator(ann, ann, False)))


def stale_results(driver: Driver) -> None:
    """Have two users read a timeline and the users, so that these are cached, before and after each kind of change."""
    ann, bob, cat = driver.register("ann", "bob", "cat")
    sessions = {user: driver.log_in(user) for user in (ann, bob, cat)}
    driver.do(account.UseSession(sessions[ann]))  # adopts the newest rules, which would later clear the cached users
    chat_id = driver.create_chat(ann, bob)
    seq = driver.send(ann, chat_id)
    changes: list[Any] = [
        user_views.SetProfile(bob, "Bob", ""),
        chat.SendAbout(ann, chat_id, driver.unique(), "edit", seq, "tea"),
        chat.SendAbout(bob, chat_id, driver.unique(), "reply", seq, "yes"),
        chat.SendAbout(bob, chat_id, driver.unique(), "react", seq, "+1"),
        chat.SendAbout(ann, chat_id, driver.unique(), "react", seq, "+1"),
        chat.SendAbout(ann, chat_id, driver.unique(), "edit", seq, "milk"),
        chat.SendAbout(bob, chat_id, driver.unique(), "delete", seq + 3, ""),
        account.ForgetTexts(ann, ann, 0),
        user_views.SetProfile(bob, "Robert", ""),
        account.SetAdministrator(ann, ann, True),
        account.CloseAccount(ann, cat, ""),
    ]
    for change in changes:
        driver.do(InSession(sessions[change.actor], change))
        for reader in (ann, bob):
            driver.do(InSession(sessions[reader], timeline.ReadTimeline(reader, chat_id, "after", 0, 100)))
            driver.do(InSession(sessions[reader], chat.ReadMessages(reader, chat_id, 0, 100)))
            driver.do(InSession(sessions[reader], chat.LookUpUsers(reader, (cat, ann, bob))))


def succession(driver: Driver) -> None:
    """Pass on the chats of an absent owner with several candidates, and with a deletion that takes several steps."""
    owner, ann, bob, cat = driver.create_users("owner", "ann", "bob", "cat")
    chats = [driver.create_chat(owner, cat, bob, ann) for _ in range(2)]
    seq = driver.send(ann, chats[0])
    for user in (cat, bob):
        driver.do(chat.SendAbout(ann, chats[0], driver.unique(), "edit", seq, "edited"))
        driver.do(chat.Manage(owner, chats[0], driver.unique(), "moderator", user))
    for actor, user in ((owner, ann), (ann, owner)):  # an owner by transfer is stored differently from a creator
        driver.do(chat.Manage(actor, chats[0], driver.unique(), "owner", user))
    for chat_id in chats:
        driver.do(chat.Leave(owner, chat_id, driver.unique()))
        driver.do(user_views.MoveMarker(ann, chat_id, 1))
    driver.do(account.CloseAccount(owner, owner, ""))

    values = {"actor": [ann, bob], "chat_id": chats, "seq": [seq]}
    kinds = [user_views.ListRoles, chat.SendAbout, chat.BeginUpload, chat.SendFiles, account.DeleteChat]
    for rules_version, step_limit in product((0, chat.RULES_V6, chat.RULES_V7, chat.RULES_V10, chat.RULES_V11), (0, 1)):
        driver.rules_version = rules_version
        driver.step_limit = step_limit
        driver.try_each(all_requests(driver, values, kinds))


def rules_versions(driver: Driver) -> None:
    """Try the commands whose rules have changed under each version, by and about each kind of user."""
    owner, member, guest, banned = users = driver.create_users("owner", "member", "guest", "banned")
    chat_id = driver.create_chat(*users)
    seq = driver.send(owner, chat_id)
    reaction = driver.do(chat.SendAbout(member, chat_id, driver.unique(), "react", seq, "+")).seq
    driver.do(chat.MakePrivate(owner, chat_id, driver.unique()))
    driver.do(chat.Leave(guest, chat_id, driver.unique()))
    driver.do(chat.Manage(owner, chat_id, driver.unique(), "ban", banned))

    values: Values = {
        "actor": [owner, member, guest, UNKNOWN_ID],
        "user_id": [member, guest, banned, chat.ID_MAX + 1],
        "chat_id": [chat_id],
        "seq": [1, seq, reaction],
        "Manage.kind": ["remove", "ban"],
        "SendAbout.kind": ["delete"],
    }
    kinds = [chat.Invite, chat.Manage, chat.SendAbout, account.DeleteChat, account.ForgetTexts, account.IssueResetCode]
    for rules_version in (0, chat.RULES_V6, chat.RULES_V7, chat.RULES_V10, chat.RULES_V11):
        driver.rules_version = rules_version
        driver.try_each(all_requests(driver, values, kinds))
        driver.do(InSession(UNKNOWN_ID, chat.Leave(member, chat_id, driver.unique())))


def departures(driver: Driver) -> None:
    """Let users lose access in every way, twice, and ask what they may still learn while the chat grows."""
    owner, *users = driver.create_users("owner", "leaves", "declines", "removed", "banned")
    leaves, declines, removed, banned = users
    chat_id = driver.create_chat(owner)
    driver.take(Event.SMALL_LIMITS)
    writes: list[chat.WriteOnChat] = [
        *(chat.Invite(owner, chat_id, "", user) for user in users),
        *(chat.Join(user, chat_id, "") for user in (leaves, removed, banned)),
        chat.Leave(leaves, chat_id, ""),
        chat.Decline(declines, chat_id, ""),
        chat.Manage(owner, chat_id, "", "remove", removed),
        chat.Manage(owner, chat_id, "", "ban", banned),
        chat.Manage(owner, chat_id, "", "unban", banned),
    ]
    for number, write in enumerate(writes * 2):
        driver.do(write._replace(txn_id=driver.unique()))
        for user in users:
            for attempt in (number, number - 1):  # a retry must not reveal what has happened since
                driver.do(chat.MakePrivate(user, chat_id, f"attempt {attempt}"))
            driver.do(chat.ListMembers(user, chat_id))
            driver.take(steps.CatchUp(user, position=0, limit=2))

    other_chat = driver.create_chat(owner)
    for write in writes:
        driver.do(write._replace(chat_id=other_chat, txn_id=driver.unique()))
    for user, position in product(users, range(driver.stamp())):
        driver.take(steps.CatchUp(user, position, limit=2))


def restored_cluster(driver: Driver) -> None:
    """Catch up from positions before a backup, from the history that the restore abandoned, and from the new one."""
    (ann,) = driver.create_users("ann")
    chat_id = driver.create_chat(ann)
    driver.send(ann, chat_id)
    driver.take(steps.Restore(driver.stamp() + 3))
    driver.send(ann, chat_id)
    for position in (*range(driver.stamp() + 2), chat.ID_MAX):
        driver.take(steps.CatchUp(ann, position, limit=100))


def mentions(driver: Driver) -> None:
    """Mention a name in every kind of message, before it is registered and after."""
    (ann,) = driver.create_users("ann")
    chat_id = driver.create_chat(ann)
    driver.send(ann, chat_id, "@bob")
    (bob,) = driver.create_users("bob")
    driver.do(chat.Join(bob, chat_id, driver.unique()))
    seq = driver.send(ann, chat_id, "@bob")
    values: Values = {"actor": [ann, bob], "chat_id": [chat_id], "seq": [seq], "remark": ["@bob", "    @bob"]}
    for write in all_requests(driver, values, [chat.Send, chat.Describe, chat.SendAbout]):
        driver.do(write)
        driver.do(user_views.FindOwnChat(bob, chat_id))
    for event in (Event.COMMIT, Event.SNAPSHOT):  # a new replica derives the mentions again
        driver.take(event)
        driver.do(user_views.ListMentions(bob, chat.ID_MAX, 100))


def searches(driver: Driver) -> None:
    """Search texts as they are edited and deleted, among many matches in a chat that the user cannot read."""
    ann, bob = driver.create_users("ann", "bob")
    chat_id = driver.create_chat(ann)
    text = driver.send(ann, chat_id, "green tea")
    reply = text + 1
    driver.take(steps.Preload(bob, driver.create_chat(bob), "tea", 100))
    for kind, seq, remark in (
        ("reply", text, "black tea"),
        ("react", text, "tea"),
        ("edit", reply, "milk"),
        ("edit", text, "milk"),
        ("edit", text, "MILK, t\u00e9a"),
        ("delete", text, ""),
        ("delete", reply, ""),
        *((kind, seq, "tea") for kind in chat.ABOUT for seq in (text, reply)),
    ):
        driver.do(chat.SendAbout(ann, chat_id, driver.unique(), kind, seq, remark))
        driver.do(user_views.ReadAround(ann, chat_id, seq, 100))
        for query in ("tea", "milk", "milk tea", str(text), "?"):
            driver.take(steps.Search(ann, query, limit=1))


def plugin_requests(driver: Driver) -> None:
    driver.wait(1000)
    (ann,) = driver.create_users("ann")
    driver.do(chat.CreateChat(ann, "t", "tea"))  # the same transaction id in another scope
    change = ("increment", "a")
    for actor, txn_id in product((0, ann, UNKNOWN_ID), ("t", "t", "")):
        driver.take(steps.CallPlugin(actor, txn_id, (change,)))
    driver.take(steps.CallPlugin(ann, "t", (change, change)))

    sizes = [("reply with bytes", str(MAX_REPLY_BYTES + excess)) for excess in (0, 1)]
    for ending in (("refuse", "no"), *sizes):
        for txn_id in (*[driver.unique()] * 2, ""):
            driver.take(steps.CallPlugin(ann, txn_id, (change, ending)))
    for txn_id in (driver.unique(), ""):
        driver.take(steps.CallPlugin(ann, txn_id, (change,), is_installed=False))
    for crashes in range(1, plugin.COMMAND_ATTEMPTS + 1):
        for txn_id in (driver.unique(), ""):
            driver.take(steps.CallPlugin(ann, txn_id, (change,), crashes=crashes))


SCENARIOS = (
    retries,
    batches,
    mixed_entries,
    stale_caches,
    stale_results,
    succession,
    rules_versions,
    departures,
    restored_cluster,
    mentions,
    searches,
    plugin_requests,
)
