"""``telegraft send``: posts one message from a shell script."""

import json
import os
import re
import shlex
import sys
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from typing import IO

from telegraft.impl.chat.commands import MAX_FILES, Posted
from telegraft.impl.cli.messaging.user_client import check_user, open_client, report_failure
from telegraft.impl.client.errors import OutcomeUnknown, TelegraftError, Unsendable
from telegraft.impl.client.requests import checked_txn_id
from telegraft.impl.client.sync import SyncClient
from telegraft.impl.client.txn_ids import random_txn_id
from telegraft.impl.http.limits import BODY_MAX_BYTES, TEXT_MAX_CHARACTERS
from telegraft.impl.runtime.output import EXIT_CRASHED, EXIT_INTERRUPTED, print_confirmation, print_error
from telegraft.impl.ui.files import copy_for_upload, explain_full_quota

EXIT_UNKNOWN = EXIT_CRASHED

AS_FILE = "attach it with `--file PATH`, or from standard input with `--file - --name NAME`"
HAS_NUL = f"the text has NUL bytes, so it is binary, or UTF-16 without a byte order mark: {AS_FILE}"
TOO_LONG = f"the text is longer than {TEXT_MAX_CHARACTERS:,} characters: {AS_FILE}"


def main(
    urls: list[str],
    chat_id: int,
    argument: str | None,
    *,
    username: str | None,
    txn_id: str | None,
    timeout_s: float | None,
    as_json: bool,
    paths: Sequence[str] = (),
    stdin_name: str = "",
) -> int:
    """Run ``telegraft send`` and return the exit code."""
    txn_id = random_txn_id() if txn_id is None else txn_id

    def print_json_error(outcome: str, error: object) -> None:
        if as_json:
            print_confirmation(json.dumps({"outcome": outcome, "txn_id": txn_id, "error": str(error)}))

    try:
        check_user(username)
        checked_txn_id(txn_id)
        _check_paths(argument, paths, stdin_name)
        text = _read_text(argument, paths)
    except Unsendable as error:
        print_json_error("fail", error)
        return print_error(error)

    retry = f"The message may have been posted. To post it exactly once, retry with --txn-id {shlex.quote(txn_id)}"
    try:
        with open_client(urls, username, timeout_s) as client, _attachments(client, paths, stdin_name) as files:
            posted = client.send(chat_id, text, files=files, txn_id=txn_id)
    except KeyboardInterrupt:
        print_json_error("unknown", "interrupted")
        return print_error(f"interrupted. {retry}", EXIT_INTERRUPTED)
    except TelegraftError as error:
        is_unknown = isinstance(error, OutcomeUnknown)
        print_json_error("unknown" if is_unknown else "fail", error)
        return print_error(f"{error}. {retry}", EXIT_UNKNOWN) if is_unknown else report_failure(error)
    print_confirmation(_json_of(posted, txn_id) if as_json else str(posted.seq))
    return 0


def _read_text(argument: str | None, paths: Sequence[str]) -> str:
    """Return the message's text. With files it is optional, so that a script does not wait for standard input."""
    if paths and not argument:
        return ""
    return decode_text(_read_input(argument))


def _check_paths(argument: str | None, paths: Sequence[str], stdin_name: str) -> None:
    if len(paths) > MAX_FILES:
        raise Unsendable(f"a message can have at most {MAX_FILES} files: send several messages, or an archive")
    if [argument, *paths].count("-") > 1:
        raise Unsendable("standard input can be read only once: pass `-` as the text or as one --file")
    if ("-" in paths) != bool(stdin_name):
        raise Unsendable("to attach standard input, pass both `--file -` and `--name NAME`")
    if "-" in paths and sys.stdin is None:
        raise Unsendable("standard input is closed")
    if paths and argument and _is_unattached_file(argument, paths):  # as when the shell expands `--file *.log`
        raise Unsendable(
            f"the file {argument!r} would be the message's text: put --file before each file, "
            "or pass `-` and write this text to standard input"
        )


def _is_unattached_file(argument: str, paths: Sequence[str]) -> bool:
    return argument != "-" and os.path.isfile(argument) and os.path.abspath(argument) not in map(os.path.abspath, paths)


@contextmanager
def _attachments(client: SyncClient, paths: Sequence[str], stdin_name: str) -> Iterator[list[tuple[str, IO[bytes]]]]:
    """Yield the names and temporary copies of the files to send."""
    if not paths:
        yield []
        return

    usage = client.file_usage()
    files: list[tuple[str, IO[bytes]]] = []
    with ExitStack() as stack:
        for path in paths:
            name = stdin_name if path == "-" else os.path.basename(path)
            try:
                source = sys.stdin.buffer if path == "-" else stack.enter_context(open(path, "rb"))
                copy = stack.enter_context(tempfile.TemporaryFile())
                copy_for_upload(name, source, copy, usage.max_file_bytes)
            except OSError as error:
                raise Unsendable(f"cannot attach {path!r}: {error.strerror}") from error
            files.append((name, copy))
        with explain_full_quota(usage):
            yield files


def _read_input(argument: str | None) -> bytes:
    if argument is not None and argument != "-":
        return argument.encode(errors="surrogateescape")
    if sys.stdin is None or (argument is None and sys.stdin.isatty()):
        raise Unsendable("pass the text as an argument, or on standard input")
    try:
        return sys.stdin.buffer.read(BODY_MAX_BYTES + 1)
    except OSError as error:
        raise Unsendable(f"cannot read standard input: {error}") from error


def decode_text(data: bytes) -> str:
    """Return a file's text with plain line feeds, and without a byte order mark or final line breaks."""
    if len(data) > BODY_MAX_BYTES:
        raise Unsendable(TOO_LONG)
    encoding = json.detect_encoding(data)
    if encoding.endswith(("-le", "-be")):  # guessed from NUL bytes, which binary data has too
        raise Unsendable(HAS_NUL)
    try:
        text = data.decode(encoding)
    except UnicodeDecodeError as error:
        raise Unsendable(
            f"the text is not valid {error.encoding.upper()} at byte {error.start + 1} ({error.reason}): "
            f"it is truncated, or must be converted to UTF-8. If it is not text, {AS_FILE}"
        ) from None
    if "\0" in text:
        raise Unsendable(HAS_NUL)

    text = re.sub(r"\r*\n|\r", "\n", text.lstrip("\ufeff")).rstrip("\n")
    if not text.strip():
        raise Unsendable("the text is empty")
    if len(text) > TEXT_MAX_CHARACTERS:
        raise Unsendable(TOO_LONG)
    return text


def _json_of(posted: Posted, txn_id: str) -> str:
    return json.dumps({"outcome": "ok", "txn_id": txn_id, "seq": posted.seq, "message_id": str(posted.message_id)})
