"""``telegraft download``: saves the files of a message."""

from collections.abc import Sequence
from pathlib import Path

from telegraft.impl.chat.commands import File, TimelineItem
from telegraft.impl.cli.messaging.user_client import check_user, open_client, report_failure
from telegraft.impl.client.errors import RequestRejected, TelegraftError
from telegraft.impl.client.sync import SyncClient
from telegraft.impl.http.limits import PAGE_MAX_ITEMS
from telegraft.impl.runtime.output import EXIT_FAILED, print_confirmation, print_error


def main(
    urls: list[str], chat_id: int, seq: int | None, folder: Path, *, username: str | None, timeout_s: float | None
) -> int:
    """Run ``telegraft download`` and return the exit code."""
    try:
        check_user(username)
        with open_client(urls, username, timeout_s) as client:
            items = _candidates(client, chat_id, seq)
            if files := next((item.files for item in reversed(items) if item.files), ()):
                return _save(client, chat_id, files, folder)
    except TelegraftError as error:
        return report_failure(error)
    except OSError as error:
        return print_error(f"cannot save in {folder}: {error.strerror or error}", EXIT_FAILED)

    if seq is not None:
        return print_error(f"message {seq} has no files, was deleted, or does not exist", EXIT_FAILED)
    if items and items[0].seq > 1:
        return print_error(f"none of the last {len(items)} messages has files: name an older one", EXIT_FAILED)
    return print_error("this chat has no files", EXIT_FAILED)


def _candidates(client: SyncClient, chat_id: int, seq: int | None) -> Sequence[TimelineItem]:
    page = client.timeline(chat_id, limit=PAGE_MAX_ITEMS) if seq is None else client.timeline(chat_id, seqs=[seq])
    return page.items


def _save(client: SyncClient, chat_id: int, files: tuple[File, ...], folder: Path) -> int:
    code = 0
    for file in files:
        try:
            print_confirmation(str(client.save_file(chat_id, file, folder)))
        except RequestRejected as error:  # an administrator may have removed only this one
            code = print_error(f"{file.name!r} was not saved: {error}", EXIT_FAILED)
    return code
