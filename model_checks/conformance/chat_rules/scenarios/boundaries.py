"""Scenarios that reach each limit and deadline of the specification, at its real size and from both sides.

A scenario only chooses the commands. The specification supplies every expected result.
"""

from collections.abc import Iterator, Sequence
from functools import partial
from itertools import cycle, islice, product

from telegraft.impl.chat.rules.erasure import MAX_FORGOTTEN_MEMBERSHIPS
from telegraft.model_checks.conformance.chat_rules import steps
from telegraft.model_checks.conformance.chat_rules.arguments import (
    REQUESTS,
    UNKNOWN_ID,
    Values,
    all_requests,
    choices_for,
    each_file,
)
from telegraft.model_checks.conformance.chat_rules.driver import CONTENTS, PASSWORD, QUOTA_BYTES, Driver, Scenario
from telegraft.model_checks.conformance.chat_rules.scenarios.join_links import use_link
from telegraft.model_checks.conformance.chat_rules.scenarios.notifications import ask_at_each_level
from telegraft.model_checks.conformance.chat_rules.steps import Event
from telegraft.spec import chat
from telegraft.spec.chat import account_types as account
from telegraft.spec.chat import file_types, files, notifications, old_rules, timeline, unread, user_views
from telegraft.spec.chat.account_rules import erasure, join_links, push, sessions
from telegraft.spec.chat.account_types import InSession

EVERYTHING = chat.Page(0, 100)

EXTREMES = (-chat.ID_MAX - 1, -chat.ID_MAX, -1, 0, 1, chat.ID_MAX, chat.ID_MAX + 1)
"""Numbers at the ends of the range of ids and beyond. A log entry can hold them all, but SQLite cannot."""


def scenarios() -> Iterator[Scenario]:
    """Yield all scenarios, the cheap ones first."""
    yield from (log_time, clock_corrections, retention, token_expiry, reset_code_expiry, recorded_use)
    yield from (session_limit, token_limit, last_ids, extreme_ids, extreme_guests, empty_texts, pages)
    yield from (chunk_lengths, file_quota, files_per_command, upload_limit, upload_expiry, files_in_steps)
    yield from (link_expiry, link_limit, link_arguments, recorded_pushes)
    yield from (notification_window, newest_notification, broadcast_limit)
    for step_limit in (0, 1, 2, 3, 2 * erasure.LEAVE_UNITS - 1, 2 * erasure.LEAVE_UNITS):
        for scenario in (closing_in_steps, deleting_in_steps, erasing_in_steps):
            yield partial(_with_step_limit, scenario=scenario, step_limit=step_limit)
    yield from (units_of_work, stored_registrations, unread_window, mention_scan_limit, delete_limit)
    yield from (idle_timeout, session_lifetime, erase_scan_limit, unread_segments, many_direct_chats)


def _with_step_limit(driver: Driver, scenario: Scenario, step_limit: int) -> None:
    driver.step_limit = step_limit
    scenario(driver)


# --- deadlines -------------------------------------------------------------------------------------------------


def _around(driver: Driver, duration_ms: int) -> Iterator[None]:
    """Yield one millisecond before this much log time has passed, at that time, and one millisecond later."""
    for wait_ms in (duration_ms - 1, 1, 1):
        driver.wait(wait_ms)
        yield


def log_time(driver: Driver) -> None:
    step_ms = chat.LOG_TIME_STEP_MS
    for later_ms in (1, 0, step_ms - 1, step_ms, step_ms + 1, -1, 2, -step_ms, 100 * step_ms):
        stamp = (driver.state.chat.stamp_ms + later_ms) << chat.TIME_SHIFT
        driver.write(chat.CreateUser("t", driver.unique(), stamp))
        driver.do(account.FindSession(UNKNOWN_ID))  # shows the time


def clock_corrections(driver: Driver) -> None:
    ann, bob = driver.create_users("ann", "bob")
    chat_id = driver.create_chat(ann, bob)
    driver.wait(5000)
    events = (Event.ROLL_BACK, Event.RESTART, Event.SNAPSHOT, Event.COMMIT)
    for ahead_ms, event in zip((4999, 5001, 1, -1), events, strict=True):
        driver.do(account.CorrectClock(7))  # replaced by the next one
        driver.do(account.CorrectClock(ahead_ms))
        driver.take(event)
        seq = driver.send(ann, chat_id, "hello @bob")
        driver.do(chat.SendAbout(ann, chat_id, driver.unique(), "edit", seq, "hello again @bob"))
        driver.do(user_views.FindOwnChat(bob, chat_id))
        driver.take(Event.COMPARE_STATES)

    driver.do(chat.ReadMessages(bob, chat_id, 0, 100))
    driver.do(user_views.ReadAround(bob, chat_id, 1, 100))
    driver.do(timeline.ReadTimeline(bob, chat_id, "after", 0, 100))
    driver.do(user_views.ListMentions(bob, chat.ID_MAX, 100))
    driver.do(user_views.ListOwnTexts(ann, EVERYTHING))
    driver.take(steps.CatchUp(bob, 0, 100, 0, 0))
    driver.take(steps.Search(bob, "hello", 100))

    for skipped_ms in (-1, 1, 2 * chat.LOG_TIME_STEP_MS, chat.ID_MAX // 2):
        driver.do(account.CorrectClock(0, skip_to_ms=driver.state.chat.stamp_ms + skipped_ms))
        driver.take(Event.COMPARE_STATES)


def retention(driver: Driver) -> None:
    driver.create_users("old")
    driver.wait(1)
    registration = account.Register("t", "ann", PASSWORD)
    ann = driver.do(registration).user_id
    chat_id = driver.create_chat(ann)
    session = driver.log_in(ann)
    sends = [InSession(session, chat.Send(ann, chat_id, driver.unique(), "hello")) for _ in range(3)]
    driver.do(sends[0])
    driver.do(account.SetAdministrator(ann, ann, True))
    driver.do(InSession(session, account.SetRegistration(ann, False)))
    driver.take(steps.Batch(tuple(sends[1:]), driver.stamp()))

    for _ in _around(driver, chat.RETENTION_MS):
        driver.do(registration._replace(password="other hash"))
        driver.do(sends[0])
        driver.take(steps.Batch(tuple(sends[1:]), driver.stamp()))
        for event in (Event.COMMIT, Event.COMPARE_STATES, Event.SNAPSHOT, Event.COMPARE_STATES):
            driver.take(event)


def _try_session(driver: Driver, user: int, session: int) -> None:
    driver.try_each(
        [
            account.FindSession(session),
            account.ListSessions(user),
            account.ListPushSubscriptions(EVERYTHING),
            account.UseSession(session),
            InSession(session, chat.ListChats(user)),
            InSession(session, chat.CreateChat(user, driver.unique(), "tea")),
            account.LogIn(user, PASSWORD, driver.unique(), "phone"),  # drops the expired sessions
            account.MakeToken(user, driver.unique(), "bot", True, 0, 0),
        ]
    )


def _log_in_later(driver: Driver) -> tuple[int, int]:
    """Return a user and a subscribed session that did not begin at time 0, where a sum would equal a difference."""
    driver.wait(1000)
    (ann,) = driver.register("ann")
    session = driver.log_in(ann)
    driver.subscribe(session)
    return ann, session


def token_expiry(driver: Driver) -> None:
    ann, _session = _log_in_later(driver)
    token = driver.make_token(ann, lasts_ms=2 * sessions.USE_STEP_MS)
    for _ in _around(driver, 2 * sessions.USE_STEP_MS):
        _try_session(driver, ann, token)


def recorded_use(driver: Driver) -> None:
    ann, session = _log_in_later(driver)
    chat_id = driver.create_chat(ann)
    for batch_size in (1, 2):
        for _ in _around(driver, sessions.USE_STEP_MS):
            _try_session(driver, ann, session)
            driver.send(ann, chat_id)  # caches the membership, for the fast path
            sends = (InSession(session, chat.Send(ann, chat_id, driver.unique(), "hi")) for _ in range(batch_size))
            driver.take(steps.Batch(tuple(sends), driver.stamp()))
            driver.do(account.FindSession(session))


def idle_timeout(driver: Driver) -> None:
    ann, session = _log_in_later(driver)
    driver.make_token(ann)  # has no idle timeout
    for _ in _around(driver, sessions.IDLE_MS):
        _try_session(driver, ann, session)


def session_lifetime(driver: Driver) -> None:
    ann, session = _log_in_later(driver)
    driver.make_token(ann)
    remaining_ms = sessions.LIFETIME_MS
    while remaining_ms >= sessions.IDLE_MS:
        driver.wait(sessions.IDLE_MS - 1)
        driver.do(account.UseSession(session))
        remaining_ms -= sessions.IDLE_MS - 1
    for _ in _around(driver, remaining_ms):
        _try_session(driver, ann, session)


def reset_code_expiry(driver: Driver) -> None:
    ann, session = _log_in_later(driver)
    bob, cat = driver.register("bob", "cat")
    own_session = driver.log_in(bob)
    driver.do(account.SetAdministrator(ann, ann, True))
    issue = InSession(session, account.IssueResetCode(ann, bob, "code"))
    driver.do(issue)
    driver.do(InSession(session, account.IssueResetCode(ann, cat, "other code")))

    values = {"username": ["bob", "cat", "zoe"], "secret": ["code", "other code"]}
    for _ in _around(driver, sessions.RESET_CODE_MS):
        driver.try_each([issue, *all_requests(driver, values, [account.RedeemResetCode])])

    endings: list[account.Command] = [
        InSession(own_session, account.SetPassword(bob, PASSWORD, "second hash")),
        account.RedeemResetCode("bob", "1", "third hash"),
        InSession(session, account.ResetPassword(ann, bob, "fourth hash")),
        InSession(session, account.CloseAccount(ann, bob, "")),
    ]
    for number, ending in enumerate(endings):
        issue = InSession(session, account.IssueResetCode(ann, bob, str(number)))
        for command in (issue, ending, ending, issue, account.RedeemResetCode("bob", str(number), "fifth hash")):
            driver.finish(command)


# --- numbers of sessions and messages --------------------------------------------------------------------------


def session_limit(driver: Driver) -> None:
    ann, bob = driver.register("ann", "bob")
    driver.log_in(bob)
    driver.make_token(ann)
    oldest, displaced, *_ = [driver.log_in(ann) for _ in range(sessions.MAX_SESSIONS - 2)]
    for session in (oldest, displaced):
        driver.subscribe(session)
    driver.wait(sessions.USE_STEP_MS + 1)
    driver.do(account.UseSession(oldest))
    for _ in range(4):
        driver.log_in(ann)
        driver.do(account.ListSessions(ann))


def token_limit(driver: Driver) -> None:
    ann, bob = driver.register("ann", "bob")
    driver.log_in(ann)
    driver.make_token(bob)
    driver.make_token(ann, lasts_ms=1)
    for _ in ("before the first token expires", "after it"):
        for number in range(sessions.MAX_TOKENS + 1):
            driver.do(account.MakeToken(ann, f"secret {number}", "bot", True, 0, 0))
        driver.wait(1)


def unread_window(driver: Driver) -> None:
    ann, bob = driver.create_users("ann", "bob")
    chat_id = driver.create_chat(ann, bob)
    driver.take(steps.Preload(ann, chat_id, "@bob", unread.SEGMENT_LENGTH + user_views.UNREAD_WINDOW // 2))
    for seq in range(driver.send(bob, chat_id, "@bob") + 2):
        driver.do(user_views.MoveMarker(bob, chat_id, seq))
        driver.do(user_views.FindOwnChat(bob, chat_id))


def unread_segments(driver: Driver) -> None:
    ann, bob = driver.create_users("ann", "bob")
    chat_id = driver.create_chat(ann, bob)
    driver.do(user_views.SetNotificationLevel(bob, chat_id, "all"))
    driver.send_as_bot(driver.make_webhook(bob, chat_id))
    seq = driver.send(ann, chat_id)
    driver.take(Event.UNSUBSCRIBE)
    driver.take(steps.Preload(bob, chat_id, "hi", unread.MAX_SEGMENTS * unread.SEGMENT_LENGTH - seq - 2))
    for _ in range(2):
        driver.send(bob, chat_id)
        driver.do(user_views.FindOwnChat(bob, chat_id))


def mention_scan_limit(driver: Driver) -> None:
    ann, bob = driver.create_users("ann", "bob")
    driver.send(ann, driver.create_chat(ann, bob), "@bob")
    elsewhere = driver.create_chat(ann)
    driver.take(steps.Preload(ann, elsewhere, "@bob", user_views.MENTION_SCAN_LIMIT - 3))
    for _ in range(3):
        driver.send(ann, elsewhere, "@bob")
        driver.do(user_views.ListMentions(bob, chat.ID_MAX, 2))


def many_direct_chats(driver: Driver) -> None:
    """Close an account with more direct chats than the state machine drops from its cache one by one."""
    (ann,) = driver.create_users("ann")
    driver.take(Event.UNSUBSCRIBE)  # its subscribers are not told of each chat either
    while len(driver.state.chat.chats) <= MAX_FORGOTTEN_MEMBERSHIPS:
        registrations = tuple(chat.CreateUser("t", driver.unique()) for _ in range(50))
        users = driver.take(steps.Batch(registrations, driver.stamp()))
        openings = tuple(chat.OpenDirect(ann, driver.unique(), user.user_id) for user in users)
        driver.take(steps.Batch(openings, driver.stamp()))
        driver.wait(chat.RETENTION_MS + 1)  # the specification scans all stored responses

    newest = driver.state.chat.chats[-1].chat_id
    driver.send(ann, newest)
    driver.do(account.CloseAccount(ann, ann, ""))
    driver.do(chat.Send(ann, newest, driver.unique(), "hello"))


def delete_limit(driver: Driver) -> None:
    (ann,) = driver.create_users("ann")
    chat_id = driver.create_chat(ann)
    driver.take(steps.Preload(ann, chat_id, "hi", old_rules.DELETE_LIMIT - 3))
    driver.upload(ann, chat_id)
    for _ in range(3):
        driver.share(ann, chat_id)
        driver.try_each([account.DeleteChat(ann, chat_id)])


def erase_scan_limit(driver: Driver) -> None:
    ann, bob = driver.create_users("ann", "bob")
    chat_id = driver.create_chat(ann, bob)
    driver.take(steps.Preload(bob, chat_id, "hi", old_rules.ERASE_SCAN_LIMIT - 3))
    for _ in range(4):
        driver.send(ann, chat_id)
        driver.do(account.ForgetTexts(ann, ann, after=chat_id))
        driver.do(user_views.ListOwnTexts(ann, EVERYTHING))


# --- files -----------------------------------------------------------------------------------------------------


def chunk_lengths(driver: Driver) -> None:
    (ann,) = driver.create_users("ann")
    chat_id = driver.create_chat(ann)
    sizes = (0, 1, files.CHUNK_BYTES - 1, files.CHUNK_BYTES, files.CHUNK_BYTES + 1)
    numbers = (-1, 0, 1, 2)
    for size in sizes:
        file_id = driver.begin_upload(ann, chat_id, size)
        for number, length in product(numbers, sizes):
            driver.do(file_types.PutChunk(ann, chat_id, file_id, number, bytes(length)))
        driver.send_files(ann, chat_id, file_id)
        for number in numbers:
            driver.do(file_types.ReadChunk(ann, chat_id, file_id, number))


def file_quota(driver: Driver) -> None:
    ann, bob = driver.create_users("ann", "bob")
    chat_id = driver.create_chat(ann, bob)
    driver.do(file_types.BeginUpload(ann, chat_id, driver.unique(), "empty", 0, quota_bytes=0))
    driver.do(file_types.RemoveFiles(ann, (driver.share(bob, chat_id),)))
    driver.share(bob, chat_id)
    driver.begin_upload(bob, chat_id)

    used = 2 * len(CONTENTS)
    values = {"actor": [ann], "chat_id": [chat_id], "size": [0, 1, 2], "quota_bytes": [0, used - 1, used, used + 1]}
    driver.try_each(all_requests(driver, values, [file_types.BeginUpload]))
    for quota_bytes in (QUOTA_BYTES, 0):  # a retry may reach a leader with another quota
        driver.do(file_types.BeginUpload(ann, chat_id, "t", "tea", 1, quota_bytes))


def files_per_command(driver: Driver) -> None:
    (ann,) = driver.create_users("ann")
    chat_id = driver.create_chat(ann)
    uploads = tuple(driver.upload(ann, chat_id) for _ in range(files.MAX_FILES + 1))
    for file_ids in (uploads, uploads[1:]):
        driver.do(file_types.SendFiles(ann, chat_id, driver.unique(), "", file_ids))
    for count in (files.MAX_REMOVALS + 1, files.MAX_REMOVALS):
        driver.finish(file_types.RemoveFiles(ann, tuple(range(count))))


def upload_limit(driver: Driver) -> None:
    ann, bob = driver.create_users("ann", "bob")
    chats = [driver.create_chat(ann, bob) for _ in range(2)]
    driver.upload(bob, chats[0])
    driver.share(ann, chats[0])
    driver.wait(1000)
    driver.upload(ann, chats[0])
    for _ in range(files.MAX_UPLOADS):
        driver.do(file_types.BeginUpload(ann, chats[1], driver.unique(), "tea", 1, QUOTA_BYTES))

    for _ in _around(driver, files.STALE_UPLOAD_MS):
        for quota_bytes in (files.usage_of(driver.state).used_bytes, QUOTA_BYTES):
            driver.finish(file_types.BeginUpload(ann, chats[1], driver.unique(), "tea", 1, quota_bytes))


def upload_expiry(driver: Driver) -> None:
    ann, bob = driver.create_users("ann", "bob")
    chat_id = driver.create_chat(ann, bob)
    driver.wait(1000)
    driver.share(ann, chat_id)
    uploads = [driver.upload(author, chat_id) for author in (bob, ann, bob)]
    driver.wait(1)
    driver.upload(ann, chat_id)
    for _ in _around(driver, files.UPLOAD_LIFETIME_MS - 1):
        for step_limit in (0, 4, 3, 1):
            driver.step_limit = step_limit
            driver.try_each([file_types.ExpireUploads()])

    driver.send_files(bob, chat_id, uploads[0])  # it is overdue, but still there
    driver.finish(file_types.ExpireUploads())


def files_in_steps(driver: Driver) -> None:
    """Erase uploads, and messages with several files, in every way and with each step limit."""
    ann, bob = driver.create_users("ann", "bob")
    chats = [driver.create_chat(ann, bob) for _ in range(2)]
    for chat_id, (author, count) in product(chats, ((ann, 2), (bob, 1), (ann, 3))):
        _unsent, *sent = [driver.upload(author, chat_id) for _ in range(count + 1)]
        seq = driver.send_files(author, chat_id, *sent)
        driver.do(user_views.MoveMarker(author, chat_id, seq))
    driver.do(file_types.RemoveFiles(ann, (sent[0],)))
    before_edits = driver.state.chat.last_id
    for _ in range(2):
        driver.do(chat.SendAbout(ann, chat_id, driver.unique(), "edit", seq, "tea"))

    endings: list[account.Command] = [
        chat.SendAbout(ann, chat_id, driver.unique(), "delete", seq, ""),
        account.ForgetTexts(ann, ann, before_edits),
        account.ForgetTexts(ann, ann, 0),
        account.CloseAccount(ann, ann, ""),
        account.DeleteChat(ann, chat_id),
    ]
    for step_limit, ending in product((0, 1, 2, 3, 4, 6), endings):
        driver.step_limit = step_limit
        with driver.trial():
            driver.finish(ending)
            driver.do(timeline.ReadTimeline(bob, chat_id, "after", 0, 100))
    for ending in endings:
        driver.finish(ending)
        driver.take(Event.PURGE)


# --- notifications and join links ------------------------------------------------------------------------------


def notification_window(driver: Driver) -> None:
    """Exceed the cap with each reason to notify alone, and then reach it with several that overlap."""
    ann, bob = driver.create_users("ann", "bob")
    most = user_views.UNREAD_WINDOW
    for reasons in (["mention"], ["broadcast"], ["reply"], ["bot"], ["mention", "reply", "all three", "bot"]):
        chat_id = driver.create_chat(ann, bob)
        token = driver.make_webhook(bob, chat_id)
        seq = driver.send(bob, chat_id)
        writes = []
        for reason in islice(cycle(reasons), most + 2):
            txn_id = driver.unique()
            by_reason: dict[str, account.Command] = {
                "mention": chat.Send(ann, chat_id, txn_id, "@bob"),
                "broadcast": chat.Send(ann, chat_id, txn_id, "@all"),
                "reply": chat.SendAbout(ann, chat_id, txn_id, "reply", seq, "yes"),
                "all three": chat.SendAbout(ann, chat_id, txn_id, "reply", seq, "@bob @all"),
                "bot": InSession(token, chat.SendAsBot(bob, chat_id, txn_id, "@bob")),
            }
            writes.append(by_reason[reason])
        driver.write(*writes)

        for read in range(seq, seq + 4):
            driver.do(user_views.MoveMarker(bob, chat_id, read))
            ask_at_each_level(driver, chat_id, [bob])


def newest_notification(driver: Driver) -> None:
    """End a full segment with a message by each author, and rejoin in the next one with many unread messages."""
    users = driver.create_users("ann", "bob", "cat")
    ann, bob, cat = users
    for first, last in product((ann, cat), users):
        chat_id = driver.create_chat(*users)
        seq = driver.send_as_bot(driver.make_webhook(bob, chat_id))
        driver.take(steps.Preload(first, chat_id, "tea", 2 * unread.SEGMENT_LENGTH - seq - 2))
        for _ in ("at the end of the segment", "after it"):
            driver.send(last, chat_id)
            ask_at_each_level(driver, chat_id, [bob])

        for kind in (chat.Leave, chat.Join):
            driver.do(kind(bob, chat_id, driver.unique()))
        driver.send(last, chat_id)
        ask_at_each_level(driver, chat_id, [bob])


def broadcast_limit(driver: Driver) -> None:
    """Let a member's own broadcasts displace those of another user, and delete them again."""
    ann, bob = driver.create_users("ann", "bob")
    chat_id, neighbor = (driver.create_chat(ann, bob) for _ in range(2))
    for text in ("@all", "@all @bob", "@all"):
        driver.send(ann, chat_id, text)
    driver.send(ann, neighbor, "@all")
    driver.take(steps.Preload(bob, chat_id, "@all @here", notifications.MAX_BROADCASTS - 4))

    seqs = []
    for _ in range(4):
        seqs.append(driver.send(bob, chat_id, "@all"))
        driver.do(user_views.FindOwnChat(bob, chat_id))
    for seq in seqs:
        driver.do(chat.SendAbout(bob, chat_id, driver.unique(), "delete", seq, ""))
        driver.do(user_views.FindOwnChat(bob, chat_id))


def recorded_pushes(driver: Driver) -> None:
    _ann, session = _log_in_later(driver)
    rising = tuple((session, driver.stamp() + number) for number in range(push.MAX_POSITIONS + 1))
    driver.finish(account.RecordPushes(rising))
    driver.try_each(account.RecordPushes(((session, extreme), (extreme, chat.ID_MAX))) for extreme in EXTREMES)


def link_expiry(driver: Driver) -> None:
    ann, session = _log_in_later(driver)
    driver.make_administrator(ann)
    creation = account.CreateJoinLink(ann, "secret", "team", (), 2 * chat.LOG_TIME_STEP_MS)
    driver.do(InSession(session, creation))
    for _ in _around(driver, creation.lasts_ms):
        requests: list[account.Request] = [account.ListJoinLinks(ann), creation, creation._replace(secret="other")]
        driver.try_each(InSession(session, request) for request in requests)
        use_link(driver, "secret")

    # The registration's own stamp ends the link.
    driver.do(InSession(session, creation._replace(secret="brief", lasts_ms=1)))
    driver.write(account.RegisterByLink("t", "zoe", PASSWORD, "brief", driver.stamp(later_ms=1)))

    # Downtime and jumps ahead count in full, and setting the clock back changes no lifetime.
    lasts_ms = creation.lasts_ms
    driver.do(InSession(session, creation._replace(secret="last")))
    for ahead_ms, later_ms in ((lasts_ms, 0), (1, 0), (lasts_ms, 0), (lasts_ms, lasts_ms), (2 * lasts_ms, 0)):
        driver.write(account.CorrectClock(ahead_ms, proposed_id=driver.stamp(later_ms=later_ms)))
        driver.do(InSession(session, account.ListJoinLinks(ann)))
        use_link(driver, "last")


def link_limit(driver: Driver) -> None:
    (ann,) = driver.register("ann")
    as_ann = partial(InSession, driver.make_administrator(ann))

    def create(count: int) -> None:
        for _ in range(count):
            driver.do(as_ann(account.CreateJoinLink(ann, driver.unique(), "", (), 1000)))
        driver.do(as_ann(account.ListJoinLinks(ann)))

    brief = as_ann(account.CreateJoinLink(ann, "brief", "", (), 1))
    driver.do(brief)
    create(join_links.MAX_JOIN_LINKS)
    driver.do(brief)
    driver.do(as_ann(account.CreateJoinLink(ann, "other", "", (UNKNOWN_ID,), 1)))

    driver.wait(1)
    create(2)
    driver.do(as_ann(account.RevokeJoinLink(ann, driver.state.join_links[0].link_id)))
    create(2)


def link_arguments(driver: Driver) -> None:
    (ann,) = driver.register("ann")
    chats = tuple(driver.create_chat(ann) for _ in range(join_links.MAX_LINK_CHATS + 1))
    session = driver.make_administrator(ann)
    values: Values = {
        "actor": [ann],
        "chat_ids": [chats, chats[1:], *((extreme,) for extreme in EXTREMES)],
        "CreateJoinLink.lasts_ms": [*EXTREMES, join_links.MAX_LINK_MS, join_links.MAX_LINK_MS + 1],
        "link_id": EXTREMES,
    }
    requests = all_requests(driver, values, [account.CreateJoinLink, account.RevokeJoinLink])
    driver.try_each(InSession(session, request) for request in requests)

    driver.do(InSession(session, account.CreateJoinLink(ann, "secret", "", chats[1:], 1)))
    use_link(driver, "secret")


# --- step limits -----------------------------------------------------------------------------------------------


def closing_in_steps(driver: Driver) -> None:
    """Close an account that has three or more of everything."""
    bob, ann, cat = driver.create_users("bob", "ann", "cat")
    for other in (ann, bob, cat):
        owned = driver.create_chat(ann, cat, bob)
        driver.do(chat.Manage(ann, owned, driver.unique(), "moderator", other))
        direct = driver.do(chat.OpenDirect(ann, driver.unique(), other)).chat_id
        for user, chat_id in product((ann, bob), (owned, direct)):
            driver.do(user_views.MoveMarker(user, chat_id, 1))
            driver.do(user_views.SetNotificationLevel(user, chat_id, "all"))
            driver.do(user_views.SetMuted(user, chat_id, True))
        inviting = driver.create_chat(bob)
        for user in (ann, cat):
            driver.do(chat.Invite(bob, inviting, driver.unique(), user))
        driver.do(user_views.SetProfile(other, "name", "about"))
        driver.do(chat.CreateUser(driver.unique(), "ann"))

    driver.finish(account.CloseAccount(ann, ann, ""))
    driver.do(chat.Send(ann, direct, driver.unique(), "hello"))
    driver.do(chat.CreateUser(driver.unique(), "ann"))


def deleting_in_steps(driver: Driver) -> None:
    """Delete chats with users in every role, who go on using them between the steps."""
    users = driver.create_users("guest", "moderator", "banned", "owner", "invited", "member")
    guest, moderator, banned, owner, invited, member = users
    for is_private in (False, True):
        chat_id = driver.create_chat(owner, guest, moderator, member)
        driver.send(member, chat_id, "@owner")
        driver.do(chat.Describe(owner, chat_id, driver.unique(), "topic", "tea"))
        for user in users:
            driver.do(user_views.MoveMarker(user, chat_id, 1))
            driver.do(user_views.SetNotificationLevel(user, chat_id, "all"))
        if is_private:
            driver.finish(chat.MakePrivate(owner, chat_id, driver.unique()))
        driver.do(chat.Leave(guest, chat_id, driver.unique()))
        driver.do(chat.Invite(owner, chat_id, driver.unique(), invited))
        for kind, user in (("moderator", moderator), ("moderator", member), ("ban", banned)):
            driver.do(chat.Manage(owner, chat_id, driver.unique(), kind, user))

        driver.do(chat.ReadMessages(owner, chat_id, 0, 100))  # caches a page
        driver.do(account.DeleteChat(owner, chat_id))
        driver.take(Event.COMPARE_STATES)
        values = {"actor": users, "chat_id": [chat_id]}
        driver.try_each(all_requests(driver, values, [chat.Join, chat.Leave, chat.Send]))
        driver.finish(account.DeleteChat(owner, chat_id))

    # Only an administrator can delete a direct chat.
    direct = driver.do(chat.OpenDirect(guest, driver.unique(), member)).chat_id
    driver.send(guest, direct)
    driver.do(user_views.SetNotificationLevel(guest, direct, "all"))
    (root,) = driver.register("root")
    driver.do(account.SetAdministrator(root, root, True))
    driver.finish(InSession(driver.log_in(root), account.DeleteChat(root, direct)))


def erasing_in_steps(driver: Driver) -> None:
    """Delete a message with three edits, and erase a user's texts and reactions, under each version of the rules."""
    ann, bob = driver.create_users("ann", "bob")
    for rules_version in (0, chat.RULES_V6, chat.RULES_V11):
        driver.rules_version = rules_version
        chat_id = driver.create_chat(bob, ann)
        kept = driver.send(ann, chat_id, "@bob")
        deleted = driver.send(ann, chat_id)
        for actor, seq in ((ann, deleted), (ann, kept), (bob, kept), (ann, deleted), (ann, deleted)):
            for kind in ("edit", "react", "reply"):
                driver.do(chat.SendAbout(actor, chat_id, driver.unique(), kind, seq, driver.unique()))

        deletion = chat.SendAbout(ann, chat_id, driver.unique(), "delete", deleted, "")
        for command in (deletion, account.ForgetTexts(ann, ann, chat_id)):
            for run in (driver.do, driver.finish, driver.do):
                driver.do(chat.ReadMessages(bob, chat_id, 0, 100))
                driver.do(user_views.ReadAround(bob, chat_id, 0, 100))
                driver.do(timeline.ReadTimeline(bob, chat_id, "after", 0, 100))
                run(command)


def units_of_work(driver: Driver) -> None:
    (ann,) = driver.create_users("ann")
    most = user_views.MAX_MENTIONS
    size = erasure.BYTES_PER_UNIT
    for text in ("a" * (size - 1), "a" * size, "\u00e9" * (size // 2), "@" * (most - 1), "@" * most, "@" * (most + 1)):
        chat_id = driver.create_chat(ann)
        driver.send(ann, chat_id, text)
        for step_limit in (1, 2, 3, most, most + 1, most + 2):
            driver.step_limit = step_limit
            driver.try_each([account.DeleteChat(ann, chat_id)])


def stored_registrations(driver: Driver) -> None:
    """Close an account whose name has stored responses in several periods, before and after the first ones expire."""
    ann, *_ = driver.create_users("ann", "anna", "ana", "any")
    for wait_ms, txn_id in ((0, "zzz"), (erasure.PERIOD_MS - 1, "y"), (1, "x"), (0, "aa"), (erasure.PERIOD_MS, "b")):
        driver.wait(wait_ms)
        driver.do(chat.CreateUser(txn_id, "ann"))
    for _ in _around(driver, chat.RETENTION_MS - 2 * erasure.PERIOD_MS):
        for step_limit in range(8):
            driver.step_limit = step_limit
            driver.try_each([account.CloseAccount(ann, ann, "")])

    retry = chat.CreateUser("b", "ann")
    driver.write(retry, account.CloseAccount(ann, ann, ""), retry)


# --- ids and pages ---------------------------------------------------------------------------------------------


def last_ids(driver: Driver) -> None:
    (ann,) = driver.create_users("ann")
    chat_id = driver.create_chat(ann)
    driver.send(ann, chat_id)
    sends = tuple(chat.Send(ann, chat_id, driver.unique(), "hello") for _ in range(2))
    driver.take(steps.Batch(sends, chat.ID_MAX - 2))
    driver.send(ann, chat_id)
    driver.write(account.ForgetTexts(ann, ann, chat.ID_MAX - 1))


def _try_in_each_field(driver: Driver, unusual: Sequence[object]) -> tuple[int, int]:
    """Give these values to each field of their type, in every command. Return the actor and the chat."""
    ann, _session = _log_in_later(driver)
    chat_id = driver.do(chat.CreateChat(ann, driver.unique(), "tea", private=True)).chat_id
    some_files = each_file(driver.share(ann, chat_id), driver.upload(ann, chat_id))
    usual = {"actor": [ann], "user_id": [ann], "chat_id": [chat_id], "seq": [driver.send(ann, chat_id)], **some_files}
    for kind in REQUESTS:
        for field, choices in zip(kind._fields, choices_for(kind, usual), strict=True):
            if type(choices[0]) is type(unusual[0]) and field not in ("kind", "level", "txn_id", "proposed_id"):
                driver.try_each(all_requests(driver, {**usual, f"{kind.__name__}.{field}": unusual}, [kind]))
    return ann, chat_id


def extreme_ids(driver: Driver) -> None:
    ann, chat_id = _try_in_each_field(driver, EXTREMES)
    driver.do(chat.Send(chat_id, ann, driver.unique(), "ids in the wrong order"))
    driver.do(chat.LookUpUsers(ann, EXTREMES))
    driver.do(file_types.SendFiles(ann, chat_id, driver.unique(), "", EXTREMES))
    driver.do(file_types.RemoveFiles(ann, EXTREMES))
    driver.do(file_types.BeginUpload(ann, chat_id, driver.unique(), "tea", chat.ID_MAX, 2 * chat.ID_MAX))


def extreme_guests(driver: Driver) -> None:
    """Invite ids that no user can have. A command about one of them must not affect another."""
    (ann,) = driver.create_users("ann")
    chat_id = driver.do(chat.CreateChat(ann, driver.unique(), "tea", private=True)).chat_id
    values: Values = {"actor": [ann], "user_id": EXTREMES, "chat_id": [chat_id]}
    for invitation in all_requests(driver, values, [chat.Invite]):
        driver.do(invitation)
    driver.try_each(all_requests(driver, values, [chat.Manage]))


def empty_texts(driver: Driver) -> None:
    for _ in range(2):
        driver.do(account.AskForSessions(""))  # only a new cluster accepts this command
        driver.do(chat.FindUser("ann"))
        driver.take(Event.RESTART)
    _try_in_each_field(driver, [""])


def pages(driver: Driver) -> None:
    """Read every list, each with several items, from every position and with every kind of limit."""
    users = driver.register("bob", "ann", "cat", "anna", "an", "dan", "\u00e9va")
    bob, ann, cat, *others = users
    chats = []
    for _ in range(3):
        chats.append(driver.create_chat(ann, bob, cat))
        for author in (ann, bob):
            driver.send(author, chats[-1], "@ann")
        chats.append(driver.create_chat(bob))
        driver.do(chat.Invite(bob, chats[-1], driver.unique(), ann))
    for kind, user in (("moderator", cat), ("moderator", bob), ("ban", others[1]), ("ban", others[0])):
        driver.do(chat.Manage(ann, chats[0], driver.unique(), kind, user))
    for user in others[2:]:
        driver.do(chat.Invite(ann, chats[0], driver.unique(), user))
    driver.do(chat.SendAbout(ann, chats[0], driver.unique(), "react", 4, "+"))
    for chat_id in chats[:3]:
        driver.begin_upload(bob, chat_id)
    session = driver.log_in(ann)
    for user in (ann, cat, bob):
        driver.do(InSession(session, account.SetAdministrator(ann, user, True)))
        driver.subscribe(driver.log_in(user))

    positions = [*range(-1, driver.state.chat.last_id), chat.ID_MAX + 1]
    limits = [-1, 0, 1, 2, 3, chat.ID_MAX + 1]
    values: Values = {
        "actor": [ann],
        "chat_id": [chats[0]],
        "page": [chat.Page(after, limit) for after, limit in product(positions, limits)],
        **dict.fromkeys(("after", "before", "seq"), positions),
        "limit": limits,
        "ListReactions.seq": [4],
        **dict.fromkeys(("prefix", "ListUsers.after"), ("", "a", "an", "ann", "b", "z", "A", "%")),
    }
    paged = [kind for kind in REQUESTS if {"page", "limit"} & {*kind._fields}]
    unpaged = [kind for kind in paged if "page" in kind._field_defaults]
    for query in (*all_requests(driver, values, paged), *all_requests(driver, {**values, "page": [None]}, unpaged)):
        driver.do(InSession(session, query))

    driver.take(Event.SMALL_LIMITS)
    for position, limit in product(positions[1:], (1, 2, 100)):
        driver.take(steps.CatchUp(ann, position, limit, session_id=session))
