"""``telegraft files``: shows and frees the space that files take."""

import json
import sys
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Annotated
lazy from urllib.parse import quote

import typer
lazy import msgspec

from telegraft.impl.cli.help import Application, StrictCommand
from telegraft.impl.cli.options import ClusterOption, JsonOption, UserOption, node_urls, operate, parse_chat_link, token
from telegraft.impl.http.limits import PAGE_MAX_ITEMS
from telegraft.impl.runtime.output import EXIT_FAILED, print_confirmation, print_error, print_result
lazy from telegraft.impl.chat.commands import MAX_REMOVALS
lazy from telegraft.impl.cli.messaging.user_client import check_user, open_client, report_failure
lazy from telegraft.impl.client.errors import TelegraftError
lazy from telegraft.impl.client.operator import Json, NodeApi, OperatorError
lazy from telegraft.impl.ui.files import format_quota, format_size

app = Application(command_class=StrictCommand, help="Show and free the space that the chat's files take.")

PREVIEW_ROWS = 20

AgeOption = Annotated[
    int | None, typer.Option("--older-than", metavar="DAYS", min=0, max=36_500, help="Only files older than this.")
]
ChatOption = Annotated[str | None, typer.Option("--chat", metavar="CHAT", help="Only files in the chat with this id.")]
AuthorOption = Annotated[
    str | None, typer.Option("--author", metavar="USER", help="Only files from the user with this name or id.")
]


@app.command()
def usage(cluster: ClusterOption = None, username: UserOption = None, as_json: JsonOption = False) -> None:
    """Print the number and total size of the files, and the limits.

    Examples:
        telegraft files usage
    """
    try:
        check_user(username)
        with open_client(node_urls(cluster), username, timeout_s=None) as client:
            space = client.file_usage()
    except TelegraftError as error:
        raise typer.Exit(report_failure(error)) from error

    if as_json:
        raise typer.Exit(print_result(json.dumps(msgspec.structs.asdict(space))))
    limits = f"quota {format_quota(space)}, at most {format_size(space.max_file_bytes)} per file"
    if not space.quota_bytes:
        limits = "new files are turned off, because file_quota_mib is 0"
    raise typer.Exit(print_result(f"{_amount(space.files, space.used_bytes)}; {limits}"))


@app.command("list")
def list_files(
    cluster: ClusterOption = None,
    age_days: AgeOption = None,
    chat: ChatOption = None,
    author: AuthorOption = None,
    as_json: JsonOption = False,
) -> None:
    """As an administrator, list files and unsent uploads, oldest first. Only a chat's members see their names.

    Examples:
        telegraft files list --author bob
    """
    files = operate(cluster, Selection(frozenset(), age_days, _chat_id(chat), author).fetch)
    if as_json:
        raise typer.Exit(print_result(json.dumps({"items": files})))
    raise typer.Exit(print_result(operate(cluster, lambda api: _table(api, files, len(files)))))


@app.command()
def remove(
    file_ids: Annotated[list[int] | None, typer.Argument(metavar="ID...", help="Only files with these ids.")] = None,
    cluster: ClusterOption = None,
    age_days: AgeOption = None,
    chat: ChatOption = None,
    author: AuthorOption = None,
    is_confirmed: Annotated[bool, typer.Option("--yes", help="Do not ask for confirmation.")] = False,
) -> None:
    """As an administrator, permanently erase the files that meet all conditions. Their messages stay.

    Shows the files, and asks first. Without a terminal or --yes, it erases nothing and exits with 1.

    Examples:
        telegraft files remove --older-than 180
        telegraft files remove --chat 1234567 --author build-bot --yes
    """
    selection = Selection(frozenset(file_ids or ()), age_days, _chat_id(chat), author)
    if selection == Selection():
        raise typer.BadParameter("select files by their ids, or with --older-than, --chat or --author")

    files = operate(cluster, selection.fetch)
    for file_id in sorted(selection.file_ids - {int(file["file_id"]) for file in files}):
        print_error(f"file {file_id} does not exist, is already removed, or does not meet the conditions")
    print_confirmation(operate(cluster, lambda api: _table(api, files, PREVIEW_ROWS)))
    if not files:
        raise typer.Exit(EXIT_FAILED if file_ids else 0)

    if not is_confirmed and not _ask("Erase these files permanently?"):
        raise typer.Exit(print_error("nothing was removed; confirm, or pass --yes", EXIT_FAILED))
    operate(cluster, lambda api: _remove(api, files))
    print_confirmation(f"removed {_total(files)}")


@dataclass(frozen=True)
class Selection:
    """The conditions that a file must meet. The defaults select all files."""

    file_ids: frozenset[int] = frozenset()
    age_days: int | None = None
    chat_id: str | None = None
    author: str | None = None  # a username or an id

    async def fetch(self, api: NodeApi) -> list[Json]:
        author_id = None if self.author is None else await _user_id(api, self.author)
        files: list[Json] = []
        cursor = ""
        while True:
            page = await api.request("GET", f"/v1/files?limit={PAGE_MAX_ITEMS}{cursor}", None)
            files += [file for file in page["items"] if self._matches(file, author_id)]
            if page["next"] is None:
                return files
            cursor = f"&after={page['next']}"

    def _matches(self, file: Json, author_id: str | None) -> bool:
        if self.file_ids and int(file["file_id"]) not in self.file_ids:
            return False
        if self.chat_id not in (None, file["chat_id"]) or author_id not in (None, file["author"]):
            return False
        age = datetime.now(UTC) - datetime.fromisoformat(file["created_at"])
        return not self.age_days or age >= timedelta(days=self.age_days)


def _chat_id(chat: str | None) -> str | None:
    if chat is None:
        return None
    link = parse_chat_link(chat, "--chat")
    if link.seq:
        raise typer.BadParameter(
            f"this names one message; to select its whole chat, pass {link.chat_id}", param_hint="--chat"
        )
    return str(link.chat_id)


async def _user_id(api: NodeApi, user: str) -> str:
    """Resolve a username. A closed account has only its id."""
    users = (await api.request("GET", f"/v1/users?username={quote(user, safe='', errors='replace')}", None))["items"]
    if users:
        return str(users[0]["user_id"])
    if not user.isdecimal():
        raise OperatorError(f"there is no user {user!r}; for a closed account, pass its id")
    return user


async def _remove(api: NodeApi, files: list[Json]) -> None:
    for start in range(0, len(files), MAX_REMOVALS):
        ids = ",".join(file["file_id"] for file in files[start : start + MAX_REMOVALS])
        await api.request("DELETE", f"/v1/files?ids={ids}", None)


def _ask(question: str) -> bool:
    return sys.stdin is not None and sys.stdin.isatty() and typer.confirm(question, err=True)


async def _usernames(api: NodeApi, user_ids: list[str]) -> dict[str, str]:
    """Return usernames by id. A closed account has none, and only a user can look them up."""
    if not token():
        return {}

    names: dict[str, str] = {}
    for start in range(0, len(user_ids), PAGE_MAX_ITEMS):
        ids = ",".join(user_ids[start : start + PAGE_MAX_ITEMS])
        page = await api.request("GET", f"/v1/users?ids={ids}", None)
        names |= {user["user_id"]: user["username"] for user in page["items"]}
    return names


async def _table(api: NodeApi, files: list[Json], max_rows: int) -> str:
    if not files:
        return "no files"
    names = await _usernames(api, sorted({file["author"] for file in files[:max_rows]}))

    row = "{:<19}  {:<10}  {:>11}  {:<19}  {:>7}  {}".format
    lines = [row("id", "created", "size", "chat", "message", "author")]
    for file in files[:max_rows]:
        day = file["created_at"].partition("T")[0]
        size = format_size(file["size"])
        author = names.get(file["author"], file["author"])
        lines.append(row(file["file_id"], day, size, file["chat_id"], file["seq"] or "unsent", author))
    if len(files) > max_rows:
        lines.append(f"and {len(files) - max_rows:,} more, which `telegraft files list` shows")
    return "\n".join([*lines, _total(files)])


def _total(files: list[Json]) -> str:
    return _amount(len(files), sum(file["size"] for file in files))


def _amount(count: int, size_bytes: int) -> str:
    return f"{count:,} {'file' if count == 1 else 'files'}, {format_size(size_bytes)}"
