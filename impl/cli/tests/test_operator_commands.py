"""The options of the operator's commands."""

import httpx2
import pytest
from typer.testing import CliRunner

from telegraft.impl.cli.app import app
from telegraft.impl.cli.cluster.dev_cluster import DEFAULT_HTTP_PORT
from telegraft.impl.cli.cluster.dev_cluster_layout import HOST
from telegraft.impl.cli.options import URL_VARIABLE
from telegraft.impl.cli.tests.played import PlayedGroup
from telegraft.impl.client.http.connections import Transport


@pytest.mark.parametrize(
    "command",
    [
        ("member", "list"),
        ("member", "add", "http://new"),
        ("member", "remove", "3"),
        ("member", "promote", "3"),
        ("member", "replace", "3", "http://new"),
        ("transfer",),
        ("backup", "a.backup"),
    ],
    ids=" ".join,
)
def test_the_first_node_of_a_local_cluster_is_asked_where_none_is_named(command, monkeypatch, tmp_path):
    asked = []

    async def nobody(self, request):
        asked.append(f"http://{request.url.netloc.decode()}")
        raise httpx2.ConnectError("refused")

    monkeypatch.setattr(Transport, "handle_async_request", nobody)
    monkeypatch.chdir(tmp_path)
    first = f"http://{HOST}:{DEFAULT_HTTP_PORT}"
    result = CliRunner().invoke(app, command)
    assert (result.exit_code, asked) == (1, [first])
    words = " ".join(result.stderr.split())
    assert f"The default node is {first}; use `--cluster URL` to choose another" in words
    result = CliRunner().invoke(app, [*command, "--cluster", "http://node-2"])
    assert asked[1:] == ["http://node-2"]
    assert first not in result.stderr
    monkeypatch.setenv(URL_VARIABLE, "http://node-3")
    CliRunner().invoke(app, command)
    assert asked[2:] == ["http://node-3"]


@pytest.mark.parametrize("command", ["add http://new", "remove 3", "promote 5", "replace 3 http://new"])
@pytest.mark.parametrize("flags", [[], ["--force"]])
def test_membership_changes_are_forced_only_with_the_flag(command, flags, monkeypatch):
    played = PlayedGroup()
    played.members[5], played.behind = played.member(5, "1", "learner"), []

    async def answer(self, request):
        return played.answer(request)

    monkeypatch.setattr(Transport, "handle_async_request", answer)
    assert CliRunner().invoke(app, ["member", *command.split(), *flags]).exit_code == 0
    assert {change["force"] for change in played.changes} == {bool(flags)}


@pytest.mark.parametrize(
    ("command", "problem"),
    [
        ("backup a.backup --config node.toml --cluster http://node", "for a running node"),
        ("backup a.backup --offline --newest", "for a running node"),
        ("doctor --cluster http://node --set-aside", "conflicts with"),
        ("doctor --cluster http://node --config node.toml", "conflicts with"),
        ("doctor data --set-aside --json", "conflicts with"),
        ("doctor data --set-aside --config node.toml", "either a data directory or --config"),
        ("download 9/5 7", "already names message 5"),
        ("files remove --chat 9/5 --yes", "names one message"),
        ("files remove --author ann --author bob", "--author takes only one value"),
        ("restore a.backup --config 1.toml --config=2.toml", "--config takes only one value"),
        ("auth token bot --chat 8 --chat 9", "--chat takes only one value"),
        ("send 9 hello --txn-id a --txn-id b", "--txn-id takes only one value"),
    ],
)
def test_an_argument_that_would_have_no_effect_is_refused(command, problem, monkeypatch, tmp_path):
    monkeypatch.setattr(Transport, "handle_async_request", lambda *_: pytest.fail("a request was sent"))
    monkeypatch.chdir(tmp_path)
    result = CliRunner().invoke(app, command.split())
    assert result.exit_code == 2
    assert problem in " ".join(result.stderr.split())


def test_the_variable_for_the_cluster_does_not_conflict_with_an_offline_backup(monkeypatch, tmp_path):
    monkeypatch.setenv(URL_VARIABLE, "http://node")
    monkeypatch.chdir(tmp_path)
    assert "missing.toml" in CliRunner().invoke(app, ["backup", "a.backup", "--config", "missing.toml"]).stderr
