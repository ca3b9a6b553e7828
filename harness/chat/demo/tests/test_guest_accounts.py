"""Guests may chat on the nodes of a run, and their accounts do not change the verdict."""

import msgspec
import pytest

from harness.chat.demo import guest_accounts
from harness.chat.demo.guest_accounts import MAX_ACCOUNTS, TooManyAccounts, add_accounts
from harness.recorder import Recorder
from harness.run.checker_process import check_history
from impl.chat.commands import CreateUser, encode_command, stamped
from impl.chat.snowflake import TIME_SHIFT
from impl.chat.state_machine import ChatStateMachine
from impl.raft.messages import Entry


def recorded(folder, usernames, clients):
    """A node's data, and the history of clients that have created some of its users."""
    (folder / "1.data").mkdir()
    machine = ChatStateMachine.open(folder / "1.data" / "chat.db")
    with (folder / "history.jsonl").open("wb") as stream:
        recorder = Recorder(stream, lanes=1, first_index=MAX_ACCOUNTS)
        for index, username in enumerate(usernames, 1):
            command = CreateUser("t", username)
            payload = encode_command(stamped(command, (1_000 + index) << TIME_SHIFT))
            (reply,) = machine.apply([Entry(index, 1, payload)])
            if username in clients:
                request = {"username": username, "txn_id": "t"}
                recorder.invoke(0, "create_user", request)
                told = {"type": "user_created", "user_id": str(reply.user_id), "as_of": reply.as_of}
                recorder.complete(0, clients[username], {"request": request, "reply": told, "node": 1, "attempts": 1})
        recorder.end()
    machine.close()
    return folder / "history.jsonl", [folder / "1.data", folder / "2.data"]


def test_guest_accounts_explain_the_length_of_the_directory(tmp_path):
    history, data = recorded(tmp_path, ["user-0", "ann", "bob", "user-1"], {"user-0": "ok", "user-1": "ok"})
    assert check_history(history, 10, "chat").verdict == "invalid"
    assert add_accounts(history, data) == 2
    assert check_history(history, 10, "chat").verdict == "valid"
    added = [msgspec.json.decode(line) for line in history.read_bytes().splitlines()[:2]]
    assert [(record["index"], record["value"]["username"]) for record in added] == [(0, "ann"), (1, "bob")]


def test_a_user_that_a_client_knows_of_is_not_a_guest(tmp_path):
    history, data = recorded(
        tmp_path, ["user-0", "user-1", "user-2"], {"user-0": "ok", "user-1": "fail", "user-2": "ok"}
    )
    assert add_accounts(history, data) == 0
    assert check_history(history, 10, "chat").verdict == "invalid"  # user-1 was certainly not created, and counts


def test_more_guests_than_the_history_has_room_for_are_reported(tmp_path, monkeypatch):
    monkeypatch.setattr(guest_accounts, "MAX_ACCOUNTS", 1)
    history, data = recorded(tmp_path, ["user-0", "ann", "bob"], {"user-0": "ok"})
    before = history.read_bytes()
    with pytest.raises(TooManyAccounts, match="2 accounts"):
        add_accounts(history, data)
    assert history.read_bytes() == before
