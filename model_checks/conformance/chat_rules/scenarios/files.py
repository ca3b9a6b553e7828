"""Scenarios for files: how they are uploaded, who may read them, and every way in which they end.

Other scenarios mostly do without files. One file gives a database the newest version, which would hide a rule that
fails to raise it.
"""

from collections.abc import Sequence
from itertools import product
from typing import get_args

from telegraft.model_checks.conformance.chat_rules import steps
from telegraft.model_checks.conformance.chat_rules.arguments import UNKNOWN_ID, Values, all_requests, each_file
from telegraft.model_checks.conformance.chat_rules.driver import CONTENTS, QUOTA_BYTES, Driver
from telegraft.model_checks.conformance.chat_rules.steps import Event
from telegraft.spec import chat
from telegraft.spec.chat import account_types as account
from telegraft.spec.chat import file_types, timeline, user_views
from telegraft.spec.chat.file_types import (
    BeginUpload,
    FindFileUsage,
    ListFiles,
    PutChunk,
    ReadChunk,
    RemoveFiles,
    SendFiles,
)
from telegraft.spec.chat.files import CHUNK_BYTES

FILE_REQUESTS = get_args(file_types.FileWrite | file_types.FileQuery)


def missing_chunks(driver: Driver) -> None:
    """Send a file that lacks all chunks, or only its first, middle or last, after the others have arrived twice."""
    (ann,) = driver.create_users("ann")
    chat_id = driver.create_chat(ann)
    chunks = [b"a" * CHUNK_BYTES, b"b" * CHUNK_BYTES, CONTENTS]
    for order in ((0, 1, 2), (2, 0, 1), (2, 1, 0)):
        whole = driver.upload(ann, chat_id)
        file_id = driver.begin_upload(ann, chat_id, sum(map(len, chunks)))
        for number in order:
            driver.do(SendFiles(ann, chat_id, driver.unique(), "", (whole, file_id)))
            for _ in ("first attempt", "retry"):
                driver.do(PutChunk(ann, chat_id, file_id, number, chunks[number]))

        driver.send_files(ann, chat_id, file_id, whole)
        for number in order:
            driver.do(ReadChunk(ann, chat_id, file_id, number))


def stages(driver: Driver) -> None:
    """Try every command on a file at each stage of its life, by its author and by others, in its chat and another."""
    ann, bob, cat = driver.create_users("ann", "bob", "cat")
    chat_id = driver.create_chat(ann, bob)
    deleted = driver.upload(ann, chat_id)
    seq = driver.send_files(ann, chat_id, deleted)
    driver.do(chat.SendAbout(ann, chat_id, driver.unique(), "delete", seq, ""))
    removed = driver.share(ann, chat_id)
    driver.do(RemoveFiles(ann, (removed,)))
    sent = driver.share(ann, chat_id)
    begun = driver.begin_upload(ann, chat_id)
    whole = driver.upload(ann, chat_id)

    values: Values = {**each_file(begun, whole, sent, removed, deleted), "data": [CONTENTS, CONTENTS[::-1], b"x"]}
    for actor, where in ((ann, chat_id), (bob, chat_id), (cat, chat_id), (ann, driver.create_chat(ann))):
        driver.try_each(all_requests(driver, {**values, "actor": [actor], "chat_id": [where]}, FILE_REQUESTS))

    values = {
        "actor": [ann],
        "chat_id": [chat_id],
        "file_ids": [(), (whole,), (whole, whole), (whole, sent), (begun, UNKNOWN_ID)],
        "SendFiles.about": [0, 1, seq, seq + 1, seq + 2, UNKNOWN_ID],
    }
    driver.try_each(all_requests(driver, values, [SendFiles]))
    driver.try_each(all_requests(driver, values, [RemoveFiles]))


def retries(driver: Driver) -> None:
    """Repeat all earlier commands after each step in the life of a file, including its deletion."""
    (ann,) = driver.create_users("ann")
    chat_id = driver.create_chat(ann)
    values: Values = {"actor": [ann], "chat_id": [chat_id], "SendAbout.kind": ["delete"], **each_file(driver.stamp())}
    life = list(all_requests(driver, values, [BeginUpload, PutChunk, SendFiles, RemoveFiles, chat.SendAbout]))
    for length in range(1, len(life) + 1):
        for command in reversed(life[:length]):
            driver.finish(command)


def callers(driver: Driver) -> None:
    """Try every command on a file and an upload in a direct chat, with each kind of session and token."""
    ann, bob, root = users = driver.register("ann", "bob", "root")
    chat_id = driver.do(chat.OpenDirect(ann, driver.unique(), bob)).chat_id
    values = {"chat_id": [chat_id], **each_file(driver.share(bob, chat_id), driver.upload(ann, chat_id))}
    logins = {user: driver.log_in(user) for user in users}
    sessions = [(ann, 0), *logins.items()]
    for only_chat in (0, chat_id, driver.create_chat(ann)):
        for may_write, scope in ((False, ""), *product([True], ("", "post", "webhook"))):
            sessions.append((ann, driver.make_token(ann, may_write=may_write, only_chat=only_chat, scope=scope)))
    for user in (root, ann):
        driver.do(account.InSession(logins[root], account.SetAdministrator(root, user, True)))

    for actor, session in sessions:
        requests = all_requests(driver, {**values, "actor": [actor]}, FILE_REQUESTS)
        driver.try_each(account.InSession(session, request) if session else request for request in requests)


def interrupted_transfers(driver: Driver) -> None:
    """End a membership in every way between two chunks of a download and of an upload, and begin it again."""
    ann, bob = driver.create_users("ann", "bob")
    chat_id = driver.create_chat(ann, bob)
    sent = [driver.share(author, chat_id) for author in (ann, bob)]
    upload = driver.upload(bob, chat_id)
    changes: list[account.Command] = [
        chat.Manage(ann, chat_id, driver.unique(), "remove", bob),
        chat.Join(bob, chat_id, driver.unique()),
        chat.Leave(bob, chat_id, driver.unique()),
        chat.Join(bob, chat_id, driver.unique()),
        chat.Manage(ann, chat_id, driver.unique(), "ban", bob),
        account.CloseAccount(bob, bob, ""),
    ]
    for change in changes:
        driver.do(change)
        driver.send(ann, chat_id)  # which a rejection must not reveal
        for reader, file_id in product((ann, bob), sent):
            driver.do(ReadChunk(reader, chat_id, file_id, 0))
        driver.do(PutChunk(bob, chat_id, upload, 0, CONTENTS))


def listed_files(driver: Driver) -> None:
    """Read messages with files in every way, so that they are cached, before and after each kind of change."""
    ann, bob = driver.create_users("ann", "bob")
    chat_id = driver.create_chat(bob, ann)
    file_ids = [driver.upload(ann, chat_id) for _ in range(3)]
    driver.wait(1000)
    driver.do(account.CorrectClock(100))
    file_ids.append(driver.do(BeginUpload(ann, chat_id, driver.unique(), "@bob th\u00e9.png", 0, QUOTA_BYTES)).file_id)
    first, second, third, empty = file_ids
    seq = driver.send(ann, chat_id) + 1
    _read_everywhere(driver, ann, bob, chat_id, file_ids)

    changes: list[account.Command] = [
        SendFiles(ann, chat_id, driver.unique(), "@bob a png", (second, first)),
        SendFiles(ann, chat_id, driver.unique(), "", (third, empty), about=seq),
        chat.SendAbout(ann, chat_id, driver.unique(), "edit", seq, "@bob another png"),
        chat.SendAbout(bob, chat_id, driver.unique(), "react", seq, "+"),
        RemoveFiles(ann, (first, empty)),
        chat.SendAbout(bob, chat_id, driver.unique(), "delete", seq, ""),
        account.ForgetTexts(ann, ann, 0),
    ]
    for change in changes:
        driver.do(change)
        _read_everywhere(driver, ann, bob, chat_id, file_ids)
        driver.take(Event.PURGE)


def _read_everywhere(driver: Driver, author: int, reader: int, chat_id: int, file_ids: Sequence[int]) -> None:
    driver.do(chat.ReadMessages(reader, chat_id, 0, 100))
    for file_id in file_ids:
        driver.do(ReadChunk(reader, chat_id, file_id, 0))
    driver.do(timeline.ReadTimeline(reader, chat_id, "after", 0, 100))
    driver.do(timeline.FindTimelineItems(reader, chat_id, tuple(range(10))))
    driver.do(user_views.ReadAround(reader, chat_id, 1, 100))
    driver.do(user_views.ListMentions(reader, chat.ID_MAX, 100))
    driver.do(user_views.ListOwnTexts(author, chat.Page(0, 100)))
    driver.do(ListFiles(reader, chat.Page(0, 100)))
    driver.do(FindFileUsage(reader))
    for only_chat in (0, chat_id):
        driver.take(steps.CatchUp(reader, 0, 100, only_chat))
    driver.take(steps.Search(reader, "png", 100))


def unpurged_chunks(driver: Driver) -> None:
    """Interrupt the state machine in each way between the deletion of a long file and the purge of its chunks."""
    (ann,) = driver.create_users("ann")
    chat_id = driver.create_chat(ann)
    kept = driver.share(ann, chat_id)
    for event in (Event.COMMIT, Event.ROLL_BACK, Event.RESTART, Event.SNAPSHOT):
        file_id = driver.upload(ann, chat_id, bytes(20 * CHUNK_BYTES))
        seq = driver.send_files(ann, chat_id, file_id)
        driver.do(chat.SendAbout(ann, chat_id, driver.unique(), "delete", seq, ""))
        driver.take(event)
        driver.do(ReadChunk(ann, chat_id, file_id, 19))
        driver.do(PutChunk(ann, chat_id, file_id, 0, bytes(CHUNK_BYTES)))  # a late retry
        driver.take(Event.PURGE)
        driver.do(ReadChunk(ann, chat_id, kept, 0))


def buffered_messages(driver: Driver) -> None:
    """Upload, send and erase a file in entries that are applied together, before its message reaches the table."""
    (ann,) = driver.create_users("ann")
    for kind in (chat.SendAbout, RemoveFiles, account.ForgetTexts, account.DeleteChat):
        chat_id = driver.create_chat(ann)
        file_id = driver.stamp()
        values: Values = {"actor": [ann], "user_id": [ann], "chat_id": [chat_id], "SendAbout.kind": ["delete"]}
        driver.write(*all_requests(driver, {**values, **each_file(file_id)}, [BeginUpload, PutChunk, SendFiles, kind]))
        driver.do(ReadChunk(ann, chat_id, file_id, 0))
        driver.take(Event.PURGE)


SCENARIOS = (
    missing_chunks,
    interrupted_transfers,
    listed_files,
    stages,
    retries,
    callers,
    buffered_messages,
    unpurged_chunks,
)
