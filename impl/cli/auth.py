"""``telegraft auth``: manages accounts, sessions and administrators.

Commands authenticate with the token in the environment variable ``TELEGRAFT_TOKEN``.
"""

import os
import shlex
import sys
import time
from pathlib import Path
from typing import Annotated, ClassVar
lazy from getpass import getpass
lazy from urllib.parse import quote

import typer

from telegraft.impl.cli.help import Application, PlainGroup, StrictCommand
from telegraft.impl.cli.options import TOKEN_VARIABLE, ClusterOption, operate, parse_chat_link, token
from telegraft.impl.http.header_formats import JOIN_FRAGMENT, USER_HEADER
from telegraft.impl.http.limits import JOIN_LINK_DEFAULT_S
from telegraft.impl.runtime.output import EXIT_FAILED, print_error
from telegraft.impl.runtime.processes.shutdown import sigterm_as_interrupt
lazy from telegraft.impl.chat.secrets import CLAIM_FILE, CLAIM_REQUEST_FILE
lazy from telegraft.impl.cli.cluster.health import access_warnings
lazy from telegraft.impl.client.credentials import session_of
lazy from telegraft.impl.client.errors import Unsendable
lazy from telegraft.impl.client.join_links import secret_of
lazy from telegraft.impl.client.operator import NodeApi, OperatorError
lazy from telegraft.impl.runtime.config import decode_text
lazy from telegraft.impl.storage.disk import file_exists
lazy from telegraft.impl.storage.identity import IDENTITY_FILE


class _Commands(PlainGroup):
    sections: ClassVar = {
        "Accounts": "register password reset-code redeem close",
        "Sessions and API tokens": "log-in log-out token sessions end",
        "Join links": "join-link join-links revoke-link",
        "Administration": "require demote claim new-claim close-registration open-registration",
    }


app = Application(cls=_Commands, command_class=StrictCommand, help="Manage accounts, sessions and administrators.")

CLAIM_POLL_S = 0.1
DAY_S = 24 * 60 * 60

Username = Annotated[str, typer.Argument(help="The name of the account.")]


@app.command()
def register(
    username: Username,
    cluster: ClusterOption = None,
    other: Annotated[
        bool, typer.Option("--other", help="As an administrator, register a user even if registration is closed.")
    ] = False,
    link: Annotated[
        str | None,
        typer.Option(
            "--link",
            metavar="LINK",
            help="Register with a join link, by default at its node, or with a claim secret as an administrator. It "
            "may be in a file, given by its path. With -, it is read like the password.",
        ),
    ] = None,
) -> None:
    """Create a user. The password is prompted for, or read from standard input.

    Examples:
        telegraft auth register ann --link node-1/data/first-administrator
        telegraft auth register bob --link -
        telegraft auth register cat
    """
    body = {"username": username}
    if link is not None:
        url, body["join_secret"] = _parse_join_link(_read_link(link))
        if url and not cluster:
            cluster = [url]

    body["password"] = _password("Password: ", again=True)
    operate(cluster, lambda api: api.post("/v1/users", body), in_session=other)
    _confirm(f"registered {username}")


def _read_link(value: str) -> str:
    """Return the link or secret that the value of ``--link`` is, or stands for."""
    if value == "-":
        return _password("Join link: ")

    is_url = "://" in value or JOIN_FRAGMENT in value
    is_path = bool(os.path.dirname(value)) or os.path.exists(value)
    if is_url or not is_path:
        return value
    return _read_secret(Path(value), "--link")


def _read_secret(file: Path, param_hint: str) -> str:
    """Return a file's text. An error does not quote the path, which may be a mistyped link with its secret."""
    try:
        return decode_text(file.read_bytes()).strip()
    except OSError as error:
        raise typer.BadParameter(f"the file cannot be read: {error.strerror}", param_hint=param_hint) from error
    except UnicodeDecodeError as error:
        raise typer.BadParameter("the file cannot be read: it is not text", param_hint=param_hint) from error


def _parse_join_link(link: str) -> tuple[str, str]:
    """Return the node's URL, which is empty for a bare secret, and the secret."""
    url, _, _ = link.strip().rpartition(JOIN_FRAGMENT)
    try:
        return url, secret_of(link)
    except Unsendable as error:
        raise typer.BadParameter(str(error), param_hint="--link") from None


@app.command("join-link")
def create_join_link(
    cluster: ClusterOption = None,
    chats: Annotated[
        list[str] | None,
        typer.Option("--chat", metavar="CHAT", help="The link or id of one of your chats to join. Repeat it for more."),
    ] = None,
    label: Annotated[str, typer.Option("--label", metavar="TEXT", help="A label for the link.")] = "",
    days: Annotated[
        int, typer.Option("--days", min=1, max=30, help="Expire the link after this many days.")
    ] = JOIN_LINK_DEFAULT_S // DAY_S,
) -> None:
    """As an administrator, print a link with which people register and join chats, even if registration is closed.

    The link begins with the URL in --cluster, so pass one that they can reach.

    Examples:
        telegraft auth join-link --chat 1234567 --days 3
    """
    _require_token()
    chat_ids = [str(parse_chat_link(chat, "--chat").chat_id) for chat in chats or ()]
    body = {"chat_ids": chat_ids, "label": label, "lasts_s": days * DAY_S}

    async def work(api: NodeApi) -> None:
        created = await api.request("POST", "/v1/join-links", body)
        print(api.url + created["path"])
        _confirm(
            f"anyone with this link can register until {created['expires_at']}; "
            f"`telegraft auth revoke-link {created['link_id']}` ends it"
        )
        await _warn_of_open_registration(api)

    operate(cluster, work)


@app.command("join-links")
def list_join_links(cluster: ClusterOption = None) -> None:
    """As an administrator, list the join links that are valid.

    Examples:
        telegraft auth join-links
    """
    _require_token()

    async def work(api: NodeApi) -> None:
        for link in (await api.request("GET", "/v1/join-links", None))["items"]:
            chats = ",".join(link["chat_ids"]) or "none"
            print(f"{link['link_id']}  until {link['expires_at']}, uses {link['uses']}, chats {chats}  {link['label']}")
        await _warn_of_open_registration(api)

    operate(cluster, work)


@app.command("revoke-link")
def revoke_join_link(
    link_id: Annotated[str, typer.Argument(metavar="ID", help="The id shown by `telegraft auth join-links`.")],
    cluster: ClusterOption = None,
) -> None:
    """As an administrator, revoke a join link. The accounts that it created remain.

    Examples:
        telegraft auth revoke-link 7654321
    """
    if not link_id.isdecimal():  # it is not quoted, because it may be the link itself
        raise typer.BadParameter("expected an id that `telegraft auth join-links` shows", param_hint="ID")
    _require_token()

    async def work(api: NodeApi) -> None:
        listed = (await api.request("GET", "/v1/join-links", None))["items"]
        await api.request("DELETE", f"/v1/join-links/{link_id}", None)
        if link_id in [link["link_id"] for link in listed]:
            _confirm(f"revoked join link {link_id}")
        else:  # not an error: it may have expired
            _confirm(f"there is no valid join link {link_id}: `telegraft auth join-links` lists them")

    operate(cluster, work)


async def _warn_of_open_registration(api: NodeApi) -> None:
    for warning in await access_warnings(api):
        _confirm(warning)


@app.command("close-registration")
def close_registration(cluster: ClusterOption = None) -> None:
    """Admit new users only by a join link, or by `telegraft auth register USERNAME --other`.

    Examples:
        telegraft auth close-registration
    """
    _require_token()
    operate(cluster, lambda api: api.request("PUT", "/v1/registration/closed", None))
    _confirm("registration is closed")


@app.command("open-registration")
def open_registration(cluster: ClusterOption = None) -> None:
    """Allow anyone who reaches the cluster to register.

    Examples:
        telegraft auth open-registration
    """
    _require_token()
    operate(cluster, lambda api: api.request("DELETE", "/v1/registration/closed", None))
    _confirm("registration is open")


@app.command("log-in")
def log_in(
    username: Username,
    cluster: ClusterOption = None,
    label: Annotated[str, typer.Option("--label", metavar="TEXT", help="A label for the session.")] = "telegraft auth",
) -> None:
    """Open a session and print its token, which other commands read from TELEGRAFT_TOKEN.

    Examples:
        export TELEGRAFT_TOKEN=$(telegraft auth log-in ann)
    """
    body = {"username": username, "password": _password("Password: "), "label": label}
    print(operate(cluster, lambda api: api.request("POST", "/v1/sessions", body), in_session=False)["token"])


@app.command("password")
def set_password(
    username: Username,
    cluster: ClusterOption = None,
    reset: Annotated[
        bool, typer.Option("--reset", help="Reset the password as an administrator, without the old one.")
    ] = False,
) -> None:
    """Set or change a user's password.

    This ends the user's sessions and API tokens, and the reset codes and join links that the user issued.
    Without --reset, piped input needs two lines: the old password, which is empty if there is none, and the new one.

    Examples:
        telegraft auth password ann
        telegraft auth password bob --reset
    """
    old = "" if reset else _password("Old password (empty if none): ")
    new = _password("New password: ", again=True)

    async def work(api: NodeApi) -> None:
        if reset:
            await api.request("PUT", f"/v1/users/{await _id_of(api, username)}/password", {"new": new})
        elif old:
            session_id, caller = await _open_session(api, username, old)
            await api.request("PUT", "/v1/users/me/password", {"old": old, "new": new}, caller)
            await api.request("DELETE", f"/v1/sessions/{session_id}", None, caller)
        else:  # a user without a password cannot log in, but a cluster without administrators trusts the user header
            caller = {USER_HEADER: await _id_of(api, username)}
            await api.request("PUT", "/v1/users/me/password", {"old": old, "new": new}, caller)

    operate(cluster, work, in_session=reset)
    _confirm(f"set the password of {username}")


@app.command("reset-code")
def issue_reset_code(username: Username, cluster: ClusterOption = None) -> None:
    """As an administrator, print a one-time code with which a user sets a new password.

    Examples:
        telegraft auth reset-code bob
    """
    _require_token()

    async def work(api: NodeApi) -> None:
        issued = await api.request("POST", f"/v1/users/{await _id_of(api, username)}/password-reset", None)
        print(issued["code"])
        _confirm(
            f"until {issued['expires_at']}, it works once in the web UI or with `telegraft auth redeem {username}`"
        )

    operate(cluster, work)


@app.command("redeem")
def redeem_reset_code(username: Username, cluster: ClusterOption = None) -> None:
    """Set a new password with a code from `telegraft auth reset-code`.

    This ends the user's sessions and API tokens, and the reset codes and join links that the user issued.

    Examples:
        telegraft auth redeem bob
    """
    code = _password("Reset code: ")
    password = _password("New password: ", again=True)
    body = {"username": username, "code": code, "password": password}
    operate(cluster, lambda api: api.request("POST", "/v1/password-resets", body), in_session=False)
    _confirm(f"set the password of {username}")


@app.command("close")
def close_account(
    username: Username,
    cluster: ClusterOption = None,
    other: Annotated[bool, typer.Option("--other", help="Close another user's account as an administrator.")] = False,
    messages: Annotated[bool, typer.Option("--messages", help="Also erase the user's messages.")] = False,
) -> None:
    """Permanently close an account. Its messages are kept, and its username cannot be reused.

    With --other, the user's private chats leave all join links, and the invitations that the user sent end.

    Examples:
        telegraft auth close bob --other --messages
    """
    password = "" if other else _password("Password: ")

    async def work(api: NodeApi) -> None:
        if other:
            user = await _id_of(api, username)
            body = None
            caller = None
        else:
            user = "me"
            body = {"password": password}
            _, caller = await _open_session(api, username, password)
        if messages:
            await api.request("DELETE", f"/v1/users/{user}/messages", None, caller)
        await api.request("PUT", f"/v1/users/{user}/closed", body, caller)

    operate(cluster, work, in_session=other)
    _confirm(f"closed the account of {username}")


@app.command("log-out")
def log_out(cluster: ClusterOption = None) -> None:
    """End the session whose token is in TELEGRAFT_TOKEN.

    Examples:
        telegraft auth log-out
    """
    try:
        session_id = session_of(token())
    except ValueError as error:
        problem = "does not hold a session token" if token() else "is not set"
        raise typer.BadParameter(f"{TOKEN_VARIABLE} {problem}") from error
    operate(cluster, lambda api: api.request("DELETE", f"/v1/sessions/{session_id}", None))
    _confirm("logged out")


@app.command("token")
def make_token(
    label: Annotated[str, typer.Argument(help="A label for the token.")],
    cluster: ClusterOption = None,
    write: Annotated[
        bool, typer.Option("--write", help="Also allow posting, editing, deleting and managing chats.")
    ] = False,
    chat: Annotated[int | None, typer.Option("--chat", metavar="ID", help="Restrict the token to this chat.")] = None,
    days: Annotated[int | None, typer.Option("--days", min=1, help="Expire the token after this many days.")] = None,
    post: Annotated[bool, typer.Option("--post", help="Also allow posting, replying and reacting.")] = False,
    webhook: Annotated[
        bool, typer.Option("--webhook", help="Only allow posting to --chat, at /v1/webhooks/TOKEN.")
    ] = False,
    backup: Annotated[
        bool, typer.Option("--backup", help="Only allow `telegraft backup`. It ends with your administrator role.")
    ] = False,
) -> None:
    """Create and print an API token for the user of TELEGRAFT_TOKEN. It is read-only by default.

    Examples:
        telegraft auth token builds --post --days 90
        telegraft auth token alerts --webhook --chat 1234567
        telegraft auth token nightly --backup
    """
    flags = {"post": post, "write": write, "webhook": webhook, "backup": backup}
    scopes = [scope for scope, is_chosen in flags.items() if is_chosen]
    if len(scopes) > 1:
        raise typer.BadParameter("use only one of --post, --write, --webhook and --backup")
    if webhook and chat is None:
        raise typer.BadParameter("--webhook requires --chat")
    if backup and chat is not None:
        raise typer.BadParameter("a backup holds all chats: use --backup without --chat")

    body: dict[str, object] = {"label": label, "scope": scopes[0] if scopes else "read"}
    body |= {} if chat is None else {"chat_id": str(chat)}
    body |= {} if days is None else {"lasts_s": days * DAY_S}
    print(operate(cluster, lambda api: api.request("POST", "/v1/tokens", body))["token"])
    if post or write:
        _confirm(
            "This token posts in your name, so its messages never notify you. "
            "To be notified, use --webhook, or a separate account that has joined the chat."
        )


@app.command("sessions")
def sessions(cluster: ClusterOption = None) -> None:
    """List the sessions and API tokens of the user of TELEGRAFT_TOKEN.

    Examples:
        telegraft auth sessions
    """
    for item in operate(cluster, lambda api: api.request("GET", "/v1/sessions", None))["items"]:
        where = f" in chat {item['chat_id']}" if item["chat_id"] else ""
        is_this = " (this one)" if item["is_this"] else ""
        idle_days = item["idle_s"] // DAY_S
        print(f"{item['session_id']}  {item['scope']}{where}, idle {idle_days} days  {item['label']}{is_this}")


@app.command("end")
def end_session(
    session_id: Annotated[int, typer.Argument(metavar="SESSION", help="The id shown by `telegraft auth sessions`.")],
    cluster: ClusterOption = None,
) -> None:
    """End a session or revoke an API token of the user of TELEGRAFT_TOKEN.

    Examples:
        telegraft auth end 7654321
    """

    async def work(api: NodeApi) -> None:
        listed = (await api.request("GET", "/v1/sessions", None))["items"]
        await api.request("DELETE", f"/v1/sessions/{session_id}", None)
        if str(session_id) not in [item["session_id"] for item in listed]:  # not an error: it may have ended
            _confirm(f"you have no open session {session_id}: `telegraft auth sessions` lists yours")
        else:
            _confirm(f"ended session {session_id}")

    operate(cluster, work)


@app.command()
def require(username: Username, cluster: ClusterOption = None) -> None:
    """Make a user an administrator. Once an administrator exists, login is permanently required.

    Except on a development cluster, the first administrator needs a claim secret: see `telegraft auth register`.

    Examples:
        telegraft auth require ann
    """

    async def work(api: NodeApi) -> None:
        user_id = await _id_of(api, username)
        await api.request("PUT", f"/v1/administrators/{user_id}", None, {USER_HEADER: user_id})

    operate(cluster, work)
    _confirm(f"{username} is an administrator, and login is required")


@app.command()
def demote(username: Username, cluster: ClusterOption = None) -> None:
    """Revoke a user's administrator role. The last administrator cannot be demoted.

    The reset codes, join links and backup tokens that the user issued stop working.

    Examples:
        telegraft auth demote bob
    """

    async def work(api: NodeApi) -> None:
        await api.request("DELETE", f"/v1/administrators/{await _id_of(api, username)}", None)

    operate(cluster, work)
    _confirm(f"{username} is not an administrator")


@app.command()
def claim(
    file: Annotated[Path, typer.Argument(help="The file first-administrator in a node's data directory.")],
    cluster: ClusterOption = None,
) -> None:
    """Become an administrator with a node's claim secret, as the user of TELEGRAFT_TOKEN.

    Without an account, run `telegraft auth register USERNAME --link FILE` instead.

    Examples:
        telegraft auth claim node-1/data/first-administrator
    """
    secret = _read_secret(file, "FILE")
    operate(cluster, lambda api: api.request("POST", "/v1/administrators", {"claim": secret}))
    _confirm("you are an administrator")


@app.command("new-claim")
def new_claim(
    data_dir: Annotated[Path, typer.Argument(metavar="DATA_DIR", help="The data directory of a running member.")],
    timeout_s: Annotated[
        int, typer.Option("--deadline", metavar="SECONDS", min=1, help="How long to wait for the node.")
    ] = 30,
) -> None:
    """Have a node on this machine create a claim secret, if no administrator can log in. Needs no token.

    Prints the path of the secret's file. All earlier claim secrets stop working.

    Examples:
        telegraft auth new-claim node-1/data
    """
    try:
        if not file_exists(data_dir / IDENTITY_FILE):
            raise typer.BadParameter(f"{data_dir} is not the data directory of a node")
        with sigterm_as_interrupt():
            is_answered = _ask_node(data_dir / CLAIM_REQUEST_FILE, timeout_s)
    except OSError as error:
        raise typer.BadParameter(f"{data_dir} cannot be written: {error.strerror}") from error
    if not is_answered:
        problem = (
            f"the node created no claim secret within {timeout_s} s. It must be running and ready, and all members "
            "must run this release: see `telegraft cluster health`. On a development cluster, use "
            "`telegraft auth require USERNAME` instead"
        )
        raise typer.Exit(print_error(problem, EXIT_FAILED))

    file = str(data_dir / CLAIM_FILE)
    print(file)
    quoted = shlex.quote(file)
    _confirm(
        f"the secret in this file works once: log in and run `telegraft auth claim {quoted}`, run "
        f"`telegraft auth register USERNAME --link {quoted}`, or enter it as an administrator's reset code in "
        "`telegraft auth redeem USERNAME`"
    )


def _ask_node(request: Path, timeout_s: float) -> bool:
    """Create an empty file, and return whether the node removes it in time. Otherwise withdraw it."""
    deadline_s = time.monotonic() + timeout_s
    request.unlink(missing_ok=True)
    request.touch(exist_ok=False)  # follows no link, which matters for root
    try:
        while file_exists(request) and time.monotonic() < deadline_s:
            time.sleep(CLAIM_POLL_S)
        return not file_exists(request)
    finally:
        request.unlink(missing_ok=True)


def _confirm(outcome: str) -> None:
    """Report an outcome on standard error, because scripts read tokens from standard output."""
    print(outcome, file=sys.stderr)


def _require_token() -> None:
    """Raise ``BadParameter`` if no token is set, with advice on logging in and creating the first administrator."""
    if not token():
        raise typer.BadParameter(
            f"this command requires an administrator: export {TOKEN_VARIABLE}=$(telegraft auth log-in USERNAME). "
            "`telegraft manual operations/authentication` shows how to create the first one"
        )


async def _open_session(api: NodeApi, username: str, password: str) -> tuple[str, dict[str, str]]:
    """Log in, and return the session's id and the header that authenticates with it."""
    opened = await api.request("POST", "/v1/sessions", {"username": username, "password": password})
    return opened["session_id"], {"Authorization": f"Bearer {opened['token']}"}


async def _id_of(api: NodeApi, username: str) -> str:
    found = (await api.request("GET", f"/v1/users?username={quote(username, safe='')}", None))["items"]
    if not found:
        advice = f"telegraft auth register {username}, with --other if you are an administrator"
        raise OperatorError(f"there is no user {username!r}: {advice}")
    user_id: str = found[0]["user_id"]
    return user_id


def _password(prompt: str, *, again: bool = False) -> str:
    """Prompt for a password without echo, or read a line if standard input is not a terminal."""
    if not sys.stdin.isatty():
        return sys.stdin.readline().rstrip("\r\n")
    password = getpass(prompt)
    if again and getpass("Repeat password: ") != password:
        raise typer.BadParameter("the two passwords differ")
    return password
