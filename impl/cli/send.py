"""``telegraft send``: posts one message from a shell script."""

from __future__ import annotations

import codecs
import json
import re
import shlex
import sys

from impl.chat.commands import Posted
from impl.cli.options import NO_SESSION, TOKEN_VARIABLE, token, token_encoding_problem
from impl.client.errors import NotDone, OutcomeUnknown, RequestInvalid, RequestRejected, TelegraftError, Unsendable
from impl.client.requests import checked_txn_id
from impl.client.sync import SyncClient
from impl.client.txn_ids import random_txn_id
from impl.http.limits import BODY_MAX_BYTES, TEXT_MAX_CHARACTERS
from impl.runtime.output import EXIT_CRASHED, EXIT_FAILED, EXIT_INTERRUPTED, print_confirmation, print_error

EXIT_UNKNOWN = EXIT_CRASHED

BYTE_ORDER_MARKS = {
    codecs.BOM_UTF32_LE: "UTF-32",  # first, because it begins like the mark of UTF-16
    codecs.BOM_UTF32_BE: "UTF-32",
    codecs.BOM_UTF16_LE: "UTF-16",
    codecs.BOM_UTF16_BE: "UTF-16",
}

TOO_LONG = f"the text is longer than {TEXT_MAX_CHARACTERS:,} characters: shorten it, or send it in parts"


def main(
    urls: list[str],
    chat_id: int,
    argument: str | None,
    *,
    username: str | None,
    txn_id: str | None,
    timeout_s: float,
    as_json: bool,
) -> int:
    """Run ``telegraft send`` and return the exit code."""
    txn_id = random_txn_id() if txn_id is None else txn_id

    def print_json_error(outcome: str, error: object) -> None:
        if as_json:
            print_confirmation(json.dumps({"outcome": outcome, "txn_id": txn_id, "error": str(error)}))

    try:
        _check_sender(username)
        checked_txn_id(txn_id)
        text = decode_text(_read_input(argument))
    except Unsendable as error:
        print_json_error("fail", error)
        return print_error(error)

    retry = f"The message may have been posted. To post it exactly once, retry with --txn-id {shlex.quote(txn_id)}"
    try:
        with SyncClient(urls, token=token(), timeout_s=timeout_s) as client:
            posted = _sender(client, username).send(chat_id, text, txn_id=txn_id)
    except KeyboardInterrupt:
        print_json_error("unknown", "interrupted")
        return print_error(f"interrupted. {retry}", EXIT_INTERRUPTED)
    except TelegraftError as error:
        is_unknown = isinstance(error, OutcomeUnknown)
        print_json_error("unknown" if is_unknown else "fail", error)
        return print_error(f"{error}. {retry}", EXIT_UNKNOWN) if is_unknown else _report_failure(error)
    print_confirmation(_json_of(posted, txn_id) if as_json else str(posted.seq))
    return 0


def _check_sender(username: str | None) -> None:
    if username is None and not token():
        raise Unsendable(f"set {TOKEN_VARIABLE} to an API token, or pass --user if the cluster does not require login")
    if username is not None and token():
        raise Unsendable(f"both --user and {TOKEN_VARIABLE} name a sender: use only one")
    if not (token().isascii() and token().isprintable()):
        invalid = f"{TOKEN_VARIABLE} contains a line break or another invalid character: check how it was copied"
        raise Unsendable(token_encoding_problem() or invalid)


def _sender(client: SyncClient, username: str | None) -> SyncClient:
    if username is None:
        return client
    user = client.find_user(username) if username.isprintable() else None
    if user is None:
        raise Unsendable(f"there is no user {username!r}")
    return client.as_user(user.user_id)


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
    encoding = next((name for mark, name in BYTE_ORDER_MARKS.items() if data.startswith(mark)), "UTF-8")
    try:
        text = data.decode(encoding)
    except UnicodeDecodeError as error:
        raise Unsendable(
            f"the text is not valid {encoding} at byte {error.start + 1} ({error.reason}): "
            "it is truncated, or must be converted to UTF-8"
        ) from None
    if "\0" in text:
        raise Unsendable("the text contains NUL bytes: it is binary data, or UTF-16 without a byte order mark")

    text = re.sub(r"\r*\n|\r", "\n", text.lstrip("\ufeff")).rstrip("\n")
    if not text.strip():
        raise Unsendable("the text is empty")
    if len(text) > TEXT_MAX_CHARACTERS:
        raise Unsendable(TOO_LONG)
    return text


def _report_failure(error: TelegraftError) -> int:
    if isinstance(error, RequestRejected) and error.reply.reason in NO_SESSION:
        return print_error(f"{NO_SESSION[error.reply.reason]}: set {TOKEN_VARIABLE} to a valid token", EXIT_FAILED)
    if isinstance(error, RequestInvalid) and error.status == 401:
        return print_error(f"{error} Check {TOKEN_VARIABLE}.", EXIT_FAILED)
    if isinstance(error, RequestRejected | NotDone):
        return print_error(error, EXIT_FAILED)
    return print_error(error)


def _json_of(posted: Posted, txn_id: str) -> str:
    return json.dumps({"outcome": "ok", "txn_id": txn_id, "seq": posted.seq, "message_id": str(posted.message_id)})
