"""``telegraft auth`` against the API, over a state machine in memory."""

import re
from functools import partial

import httpx2
import pytest
import trio
from typer.testing import CliRunner

from telegraft.impl.api.app import create_app
from telegraft.impl.api.auth import passwords
from telegraft.impl.api.tests.in_memory_service import InMemoryService
from telegraft.impl.chat.commands import CreateUser
from telegraft.impl.cli.operator_commands import app
from telegraft.impl.client.http import connections

OLD, NEW = "correct horse\n", "battery staple\n"


@pytest.fixture
def service():
    return InMemoryService()


@pytest.fixture
def auth(service, monkeypatch):
    """Runs a command with these lines typed: its standard output, or its error. Sets ``stderr``."""
    monkeypatch.setattr(passwords, "MEMORY_KIB", 8)
    monkeypatch.setattr(passwords, "TIME_COST", 1)
    passwords._hasher.cache_clear()
    monkeypatch.setattr(connections, "Transport", lambda tls: httpx2.ASGITransport(create_app(service)))
    monkeypatch.delenv("TELEGRAFT_TOKEN", raising=False)

    def run(*arguments, typed=""):
        result = CliRunner().invoke(app, ["auth", *arguments], input=typed)
        run.stderr = result.stderr
        return result.stdout.strip() if result.exit_code == 0 else f"failed: {result.stderr.strip()}"

    yield run
    passwords._hasher.cache_clear()


@pytest.mark.long
def test_auth_commands_register_users_and_appoint_administrators(auth, monkeypatch):
    for name in ("ann", "bob"):
        assert auth("register", name, typed=OLD) == ""
    assert "there is no user 'cid'" in auth("require", "cid")
    assert auth("require", "ann") == ""
    assert "this cluster requires login: export TELEGRAFT_TOKEN=" in auth("require", "bob")
    assert "The username or password is wrong" in auth("log-in", "ann", typed=NEW)
    token = auth("log-in", "ann", typed=OLD)
    assert re.fullmatch(r"tgs_\d+_[\w-]{43}", token)
    monkeypatch.setenv("TELEGRAFT_TOKEN", token)
    assert auth("require", "bob") == ""
    assert auth("demote", "bob") == ""
    assert "no other administrator. Make another user an administrator first" in auth("demote", "ann")
    assert auth("log-out") == ""
    assert "is not the token of an open session of this cluster" in auth("require", "bob")
    assert auth("log-in", "ann", typed=OLD).startswith("tgs_")  # whatever token is still there


@pytest.mark.long
def test_while_registration_is_closed_only_administrators_register(auth, monkeypatch):
    auth("register", "ann", typed=OLD)
    assert "this command requires an administrator" in auth("close-registration")
    auth("require", "ann")
    monkeypatch.setenv("TELEGRAFT_TOKEN", auth("log-in", "ann", typed=OLD))
    assert auth("close-registration") == ""
    assert "Registration is closed. Ask an administrator" in auth("register", "bob", typed=OLD)
    assert auth("register", "bob", "--other", typed=OLD) == ""
    assert auth("log-in", "bob", typed=OLD).startswith("tgs_")
    assert auth("open-registration") == ""
    assert auth("register", "cid", typed=OLD) == ""


def test_password_change_requires_the_old_password(auth, monkeypatch):
    auth("register", "ann", typed=OLD)
    monkeypatch.setenv("TELEGRAFT_TOKEN", auth("log-in", "ann", typed=OLD))
    assert "The username or password is wrong" in auth("password", "ann", typed=NEW + NEW)
    assert auth("password", "ann", typed=OLD + NEW) == ""
    assert auth("log-in", "ann", typed=NEW).startswith("tgs_")
    assert "is not the token of an open session of this cluster" in auth("require", "ann")


@pytest.mark.long
def test_auth_token_creates_an_api_token(auth, monkeypatch):
    auth("register", "ann", typed=OLD)
    auth("require", "ann")
    own = auth("log-in", "ann", typed=OLD)
    monkeypatch.setenv("TELEGRAFT_TOKEN", own)
    made = auth("token", "weather bot", "--write", "--chat", "12", "--days", "3")
    session, mine = auth("sessions").splitlines()[1], auth("sessions").splitlines()[0]
    assert session.endswith("write in chat 12, idle 0 days  weather bot")
    assert mine.endswith("all, idle 0 days  telegraft auth (this one)")
    monkeypatch.setenv("TELEGRAFT_TOKEN", f"\udcff\udcfe{own}")
    assert "TELEGRAFT_TOKEN was read from a UTF-16" in auth("sessions")
    monkeypatch.setenv("TELEGRAFT_TOKEN", f"\ufeff{made}")
    assert "This API token's scope does not allow the request" in auth("token", "another")
    monkeypatch.setenv("TELEGRAFT_TOKEN", own)
    assert auth("end", session.split()[0]) == ""
    assert auth.stderr == f"ended session {session.split()[0]}\n"
    assert auth("end", session.split()[0]) == ""
    assert auth.stderr.startswith("you have no open session")
    assert "ended" not in auth.stderr
    for scope in ("post", "webhook"):
        auth("token", "narrow", f"--{scope}", "--chat", "12")
        narrow = auth("sessions").splitlines()[-1]
        assert f"{scope} in chat 12" in narrow
        auth("end", narrow.split()[0])
    assert auth("sessions") == mine

    auth("token", "nightly", "--backup")
    assert auth("sessions").endswith("backup, idle 0 days  nightly")


@pytest.mark.long
def test_accounts_are_closed_by_their_users_and_by_administrators(auth, monkeypatch):
    for name in ("ann", "bob", "cid"):
        auth("register", name, typed=OLD)
    auth("require", "ann")
    assert "The username or password is wrong" in auth("close", "bob", typed=NEW)
    assert auth("close", "bob", typed=OLD) == ""
    assert "The username or password is wrong" in auth("log-in", "bob", typed=OLD)
    assert "Make another user an administrator first" in auth("close", "ann", typed=OLD)
    monkeypatch.setenv("TELEGRAFT_TOKEN", auth("log-in", "ann", typed=OLD))
    assert auth("close", "cid", "--other") == ""
    assert "there is no user 'cid'" in auth("close", "cid", "--other")


def test_user_without_a_password_can_set_one(auth, service):
    trio.run(partial(service.execute, CreateUser("t", "ann"), timeout_s=1.0))
    assert "The user has no password" in auth("require", "ann")
    assert auth("password", "ann", typed="\n" + OLD) == ""
    assert auth("log-in", "ann", typed=OLD).startswith("tgs_")


@pytest.mark.long
def test_changes_are_confirmed_on_standard_error(auth, monkeypatch):
    def confirmation(command, typed=""):
        assert auth(*command.split(), typed=typed) == ""
        return auth.stderr.strip()

    assert confirmation("register ann", OLD) == "registered ann"
    assert confirmation("register bob", OLD) == "registered bob"
    assert confirmation("require ann") == "ann is an administrator, and login is required"
    monkeypatch.setenv("TELEGRAFT_TOKEN", auth("log-in", "ann", typed=OLD))
    assert confirmation("close-registration") == "registration is closed"
    assert confirmation("open-registration") == "registration is open"
    assert confirmation("password bob --reset", NEW) == "set the password of bob"
    auth("require", "bob")
    assert confirmation("demote bob") == "bob is not an administrator"
    assert confirmation("close bob --other") == "closed the account of bob"
    assert confirmation("log-out") == "logged out"
    assert auth("register", "ann", typed=OLD).startswith("failed")
    assert "registered" not in auth.stderr


def test_a_claim_is_confirmed_on_standard_error(auth, monkeypatch, tmp_path):
    monkeypatch.setattr(
        connections, "Transport", lambda tls: httpx2.MockTransport(lambda _: httpx2.Response(200, json={}))
    )
    (tmp_path / "claim").write_text("secret")
    assert auth("claim", str(tmp_path / "claim")) == ""
    assert auth.stderr == "you are an administrator\n"


@pytest.mark.long
@pytest.mark.parametrize("command", ["sessions", "log-out", "token bot"])
def test_an_invalid_token_is_distinguished_from_a_missing_one(auth, monkeypatch, command):
    assert "TELEGRAFT_TOKEN is not set" in auth(*command.split())
    for token in ("junk", "two words", "two\nlines", "\ufefftgs_1_é", "x" * 300):
        monkeypatch.setenv("TELEGRAFT_TOKEN", token)
        assert re.search("TELEGRAFT_TOKEN (is not the|does not hold a session) token", auth(*command.split()))


@pytest.mark.long
def test_a_reset_code_sets_a_password_once(auth, monkeypatch):
    for name in ("ann", "bob"):
        auth("register", name, typed=OLD)
    assert "this command requires an administrator" in auth("reset-code", "bob")
    auth("require", "ann")
    monkeypatch.setenv("TELEGRAFT_TOKEN", auth("log-in", "ann", typed=OLD))
    code = auth("reset-code", "bob")
    assert "telegraft auth redeem bob" in auth.stderr
    monkeypatch.delenv("TELEGRAFT_TOKEN")
    assert auth("redeem", "bob", typed=f"{code}\r\n{NEW}") == ""
    assert "ask an administrator for a new code" in auth("redeem", "bob", typed=f"{code}\n{OLD}")
    assert auth("log-in", "bob", typed=NEW).startswith("tgs_")


@pytest.mark.long
def test_request_for_a_claim_is_withdrawn_if_no_node_answers(tmp_path):
    command = ["auth", "new-claim", str(tmp_path), "--deadline", "1"]
    assert CliRunner().invoke(app, command).exit_code == 2  # not a data directory

    (tmp_path / "identity").touch()
    result = CliRunner().invoke(app, command)
    assert (result.exit_code, result.stdout) == (1, "")
    assert [file.name for file in tmp_path.iterdir()] == ["identity"]


def test_only_a_token_that_posts_in_the_users_name_comes_with_a_note_about_notifications(auth, monkeypatch):
    auth("register", "ann", typed=OLD)
    monkeypatch.setenv("TELEGRAFT_TOKEN", auth("log-in", "ann", typed=OLD))
    assert re.fullmatch(r"tgs_\S+", auth("token", "alerts", "--webhook", "--chat", "12"))
    assert auth.stderr == ""
    auth("token", "alerts", "--post")
    assert "never notify you" in auth.stderr


@pytest.mark.long
def test_join_link_registers_users_until_it_is_revoked(auth, monkeypatch, tmp_path):
    auth("register", "ann", typed=OLD)
    auth("require", "ann")
    monkeypatch.setenv("TELEGRAFT_TOKEN", auth("log-in", "ann", typed=OLD))
    assert "its issuer is a member" in auth("join-link", "--chat", "https://chat.test/#12/3")
    auth("open-registration")
    link = auth("join-link", "--label", "team")
    assert "registration is open" in auth.stderr

    auth("close-registration")
    assert auth("register", "bob", "--link", link, typed=OLD) == ""
    assert auth("register", "cid", "--link", "-", typed=f"{link[-43:]}\n{OLD}") == ""
    monkeypatch.chdir(tmp_path)
    (tmp_path / "first-administrator").write_text(f"{link[-43:]}\n")  # the name could be a secret too
    assert auth("register", "eve", "--link", "first-administrator", typed=OLD) == ""
    missing = auth("register", "fay", "--link", f"host/join/{link[-43:]}", typed=OLD)
    assert ("the file cannot be read" in missing, link[-43:] in missing) == (True, False)
    link_id, _, description = auth("join-links").partition(" ")
    assert description.endswith("uses 3, chats none  team")
    assert auth.stderr == ""

    auth("revoke-link", link_id)
    assert "was revoked" in auth("register", "dee", "--link", link, typed=OLD)
