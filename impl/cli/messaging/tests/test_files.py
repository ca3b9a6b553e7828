"""``telegraft send --file``, ``telegraft download`` and ``telegraft files``."""

import json
import os
from datetime import datetime, timedelta
from pathlib import Path
from types import SimpleNamespace

import pytest
from typer.testing import CliRunner

from telegraft import SyncClient
from telegraft.impl.api.app import create_app
from telegraft.impl.api.tests.in_memory_service import InMemoryService
from telegraft.impl.chat import commands
from telegraft.impl.chat.service import FileQuotas
from telegraft.impl.cli.app import app
from telegraft.impl.cli.messaging import files
from telegraft.impl.client.tests.threaded import threaded_nodes

pytestmark = pytest.mark.long

DATA = b"\xef\xbb\xbf\r\n\0\xff" * 20_000


@pytest.fixture
def team(tmp_path, monkeypatch):
    def run(line, token=None, stdin=None):
        environment = {"TELEGRAFT_TOKEN": token, "TELEGRAFT_URL": nodes.urls[0]}
        return CliRunner().invoke(
            app, line.replace("CHAT", str(nodes.chat)), stdin, environment, catch_exceptions=False
        )

    monkeypatch.chdir(tmp_path)
    with threaded_nodes() as nodes, SyncClient(nodes.urls, user_id=nodes.service.ann) as ann:
        bob = ann.as_user(nodes.service.bob)
        yield SimpleNamespace(run=run, ann=ann, bob=bob, chat=nodes.chat, texts=nodes.texts, service=nodes.service)


def test_files_from_a_post_token_are_posted_once_and_come_back_unchanged(team):
    Path("empty").touch()
    token = team.ann.make_token("ci", scope="post", chat_id=team.chat)
    for _ in range(2):
        assert team.run("send CHAT --file empty --file - --name a.bin --txn-id t", token, DATA).stdout == "3\n"
    team.ann.send(team.chat, "later")

    paths = team.run("download CHAT --user bob --dir out").stdout.splitlines()
    assert {path: Path(path).read_bytes() for path in paths} == {"out/empty": b"", "out/a.bin": DATA}
    assert team.run("download CHAT 3 --user bob").stdout == "empty (1)\na.bin\n"


def test_text_beside_files_is_read_from_standard_input_only_on_request(team):
    Path("a").touch()
    for text in ("", "-", "typed", "./a"):
        team.run(f"send CHAT {text} --user ann --file a", stdin="piped")
    assert team.texts() == ["a", "piped", "typed", "./a"]


def test_unusable_file_is_named_before_anything_is_uploaded(team):
    Path("a").touch()
    Path("b").touch()
    causes = {
        "--file a b": "'b' would be the message's text",
        "--file a --file missing": "'missing': No such file",
        "--file .": "Is a directory",
        "--file a --file /dev/zero": "larger than the limit of 10.0 MiB",
        "--file -": "--name NAME",
        "--file a --name b": "--file -",
        "- --file - --name b": "only once",
        "--file a " * 11: "at most 10",
        "x" * 4001: "--file PATH",
    }
    for arguments, cause in causes.items():
        result = team.run(f"send CHAT --user ann {arguments}")
        assert result.exit_code == 2
        assert cause in result.stderr


def test_usage_and_refusal_name_the_quota_that_a_low_disk_leaves(request, monkeypatch):
    async def file_quotas(_service, _consistency):
        return FileQuotas(2**31, 0)

    monkeypatch.setattr(InMemoryService, "file_quotas", file_quotas, raising=False)
    team = request.getfixturevalue("team")
    team.service.file_quota_bytes = 0
    quota = "0 B (reduced from 2.0 GiB by low disk space)"
    assert f"quota {quota}" in team.run("files usage --user ann").stdout
    assert quota in team.run("send CHAT --user ann --file - --name a", stdin=b"tea").stderr
    assert team.ann.file_usage().files == 0


def test_download_that_misses_a_file_fails_and_saves_the_others(team):
    team.ann.send(team.chat, files=[("a", b"1"), ("b", b"2")])
    team.ann.remove_files([next(team.ann.iter_files()).file_id])
    for arguments, cause in {
        "3": "'a' was not saved",
        "2": "no files",
        "9": "not exist",
        "--dir b": "cannot save",
    }.items():
        result = team.run(f"download CHAT {arguments} --user bob")
        assert result.exit_code == 1
        assert cause in result.stderr
    assert os.listdir() == ["b"]


def test_removal_needs_conditions_and_confirmation_and_takes_only_what_meets_all(team, monkeypatch):
    monkeypatch.setattr(files, "PAGE_MAX_ITEMS", 2)
    monkeypatch.setattr("telegraft.impl.cli.messaging.files.MAX_REMOVALS", 2)
    monkeypatch.setattr(commands, "MAX_REMOVALS", 2)
    team.bob.send(team.chat, files=[("a", b"1")])
    team.ann.send(team.ann.create_chat("other").chat_id, files=[("a", b"22")])
    team.ann.send(team.chat, files=[("a", b"333")] * 3)

    for conditions in ("", "--author nobody", "--author ''", "--chat ''", "5"):
        assert team.run(f"files remove --yes {conditions}").exit_code
    preview = team.run("files remove --chat CHAT --author ann", stdin="y\n")
    assert (preview.exit_code, preview.stdout.splitlines()[-1]) == (1, "3 files, 9 B")
    assert team.run("files usage --user bob").stdout.startswith("5 files, 12 B; quota 2.0 GiB")

    assert team.run("files remove --chat CHAT --author ann --yes").exit_code == 0
    first, _ = json.loads(team.run("files list --json").stdout)["items"]
    team.run(f"files remove {first['file_id']} --yes")
    assert json.loads(team.run("files usage --user bob --json").stdout)["used_bytes"] == 2


def test_removal_by_age_spares_newer_files(team, monkeypatch):
    team.ann.send(team.chat, files=[("a", b"1")])
    later = next(team.ann.iter_files()).created_at + timedelta(days=2, hours=23)
    monkeypatch.setattr(files, "datetime", SimpleNamespace(now=lambda _: later, fromisoformat=datetime.fromisoformat))
    for days, remaining in ((3, 1), (2, 0)):
        assert team.run(f"files remove --older-than {days} --yes").exit_code == 0
        assert team.ann.file_usage().files == remaining


def test_download_from_a_chat_without_files_does_not_suggest_older_messages(team):
    assert "this chat has no files" in team.run("download CHAT --user bob").stderr


def test_list_names_the_authors(team):
    for author in (team.ann, team.bob):
        author.send(team.chat, files=[("a", b"1")])
    team.ann.create_user("cat", password="a long password")
    token = team.ann.log_in("cat", "a long password").token
    rows = team.run("files list", token).stdout.splitlines()[1:-1]
    assert [row.split()[-1] for row in rows] == ["ann", "bob"]


@pytest.mark.parametrize(("quota_mib", "cause"), [(0, "turned off"), (1, "0 B of 1.0 MiB")])
def test_refusal_tells_a_full_quota_from_files_that_are_off(request, monkeypatch, quota_mib, cause):
    monkeypatch.setitem(create_app.__kwdefaults__, "file_quota_mib", quota_mib)
    team = request.getfixturevalue("team")
    team.service.file_quota_bytes = quota_mib * 2**20
    result = team.run("send CHAT --user ann --file - --name a", stdin=bytes(2**21))
    assert result.exit_code == 1
    assert cause in result.stderr
