"""Interactive login and registration for the terminal client."""

from collections.abc import Callable

from telegraft.impl.client.client import Client
from telegraft.impl.client.errors import RequestInvalid, RequestRejected
from telegraft.impl.http.limits import PASSWORD_MIN_CHARACTERS

LABEL = "telegraft chat"
"""The label of this client's sessions in the user's session list."""


class ChatStartError(Exception):
    """The chat cannot start: there is no terminal, or the login failed."""


async def log_in(
    client: Client, username: str, ask: Callable[[str], str], notify: Callable[[str], object] = print
) -> Client:
    """Log in or register, and return a client in the new session. ``ask`` reads a password without echo. Raises
    ``ChatStartError`` and client errors."""
    if await _is_name_free(client, username):
        return await _register(client, username, ask, notify)
    password = ask(f"Password of {username}: ")
    try:
        return await client.log_in(username, password, label=LABEL)
    except RequestInvalid as error:
        if error.status != 401:
            raise
    if not await client.is_registration_open():
        raise ChatStartError(
            "wrong username or password. Registration is closed; with a join link or a claim secret, create an "
            "account by running `telegraft auth register NAME --link -`"
        )
    again = ask(f"Wrong password or unknown user. To create an account for {username}, type the password again: ")
    if again != password:
        raise ChatStartError("wrong username or password")
    await client.create_user(username, password=password)
    return await client.log_in(username, password, label=LABEL)


async def _is_name_free(client: Client, username: str) -> bool:
    """Return whether the name is known to be free. Always False if lookups require a login."""
    try:
        return await client.find_user(username) is None
    except RequestRejected as error:
        if error.reply.reason != "session-needed":
            raise
        return False


async def _register(
    client: Client, username: str, ask: Callable[[str], str], notify: Callable[[str], object]
) -> Client:
    """Create the account, prompting until the password is accepted, and log in."""
    notify(f"{username} has no account yet; creating one.")
    while True:
        password = ask(f"Choose a password of {PASSWORD_MIN_CHARACTERS} characters or more: ")
        if ask("Type it again: ") != password:
            notify("The passwords do not match.")
            continue
        try:
            await client.create_user(username, password=password)
        except RequestInvalid as error:
            if "password" not in [error.get("field") for error in error.problem.get("errors", ())]:
                raise
            notify(str(error))
            continue
        return await client.log_in(username, password, label=LABEL)
