"""Logs a user in who sits at a terminal, or creates the account."""

from __future__ import annotations

from collections.abc import Callable
from getpass import getpass

from impl.client.client import Client
from impl.client.errors import RequestInvalid, RequestRejected
from impl.http.limits import PASSWORD_MIN_CHARACTERS

LABEL = "telegraft chat"
"""The name of these sessions in the user's list."""


class CannotTalk(Exception):
    """There is no terminal, or no such user."""


async def log_in(
    client: Client, username: str, ask: Callable[[str], str] = getpass, say: Callable[[str], object] = print
) -> Client:
    """A client in a new session. ``ask`` reads a password that nobody sees. Raises ``CannotTalk``, and as the client
    does."""
    if await _is_new(client, username):
        return await _register(client, username, ask, say)
    password = ask(f"Password of {username}: ")
    try:
        return await client.log_in(username, password, label=LABEL)
    except RequestInvalid as refusal:
        if refusal.status != 401:
            raise
    again = ask(f"Wrong, or new here? To create an account for {username}, type the password again: ")
    if again != password:
        raise CannotTalk("the name or the password is wrong")
    await client.create_user(username, password=password)
    return await client.log_in(username, password, label=LABEL)


async def _is_new(client: Client, username: str) -> bool:
    """Whether nobody has this name. Where everybody has to log in, a stranger is not told, and this is False."""
    try:
        return await client.find_user(username) is None
    except RequestRejected as refusal:
        if refusal.reply.reason != "session-needed":
            raise
        return False


async def _register(client: Client, username: str, ask: Callable[[str], str], say: Callable[[str], object]) -> Client:
    """Create the account, with a password that the group accepts."""
    say(f"{username} is new here, and gets an account.")
    while True:
        password = ask(f"Choose a password of {PASSWORD_MIN_CHARACTERS} characters or more: ")
        if ask("Type it again: ") != password:
            say("That was another one.")
            continue
        try:
            await client.create_user(username, password=password)
        except RequestInvalid as refusal:
            if "password" not in [error.get("field") for error in refusal.problem.get("errors", ())]:
                raise
            say(str(refusal))
            continue
        return await client.log_in(username, password, label=LABEL)
