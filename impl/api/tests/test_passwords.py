"""Passwords are hashed one at a time, with a bounded queue, and those that are easy to guess are refused."""

import os
import sys
import threading

import pytest
import trio
import trio.testing
from hypothesis import given, settings
from hypothesis import strategies as st

from telegraft.impl.api.auth import passwords
from telegraft.impl.api.auth.password_strength import guessable_pieces
from telegraft.impl.api.auth.passwords import MAX_WAITING, Passwords
from telegraft.impl.api.tests.in_memory_api import PASSWORD, InMemoryApi
from telegraft.impl.node.environment import Environment
from telegraft.impl.node.service import NotDone
from telegraft.impl.node.threads.low_priority_thread import NICENESS
from telegraft.impl.tests.budget import examples


@pytest.mark.parametrize("ask", [lambda room: room.hashed("x"), lambda room: room.is_right("x", "")])
async def test_hashes_run_one_at_a_time_and_excess_requests_are_refused(monkeypatch, ask):
    go_on, at_work, together = threading.Event(), set(), []

    def work(*_arguments):
        at_work.add(threading.get_ident())
        go_on.wait()
        together.append(len(at_work))
        at_work.remove(threading.get_ident())

    monkeypatch.setattr(passwords, "_hash", work)
    monkeypatch.setattr(passwords, "_verify", work)
    room = Passwords(Environment())
    async with trio.open_nursery() as nursery:
        try:
            for _ in range(MAX_WAITING + 1):
                nursery.start_soon(ask, room)
            await trio.testing.wait_all_tasks_blocked()
            with pytest.raises(NotDone), trio.fail_after(5):
                await ask(room)
        finally:
            go_on.set()
    assert together == [1] * (MAX_WAITING + 1)


async def test_hashes_are_made_with_a_lower_priority(monkeypatch):
    def priority(*_arguments):
        return os.getpriority(os.PRIO_PROCESS, threading.get_native_id() if sys.platform == "linux" else 0)

    monkeypatch.setattr(passwords, "_hash", priority)
    usual = priority()
    assert await Passwords(Environment()).hashed("x") == (
        min(usual + NICENESS, 19) if sys.platform == "linux" else usual
    )
    assert await trio.to_thread.run_sync(priority) == usual  # threads that do other work keep theirs


UNRELATED_LETTERS = "\u0431\u0432\u0433\u0434\u0436\u0437\u0438\u043a\u043b\u043c\u043d\u043f\u0444\u0446\u0447"
"""No common word or run of keys consists of these."""
KEY_ROWS = ("1234567890", "qwertyuiop", "asdfghjkl;", "abcdefghijklm")
FULL_WIDTH = {code: code + 0xFEE0 for code in range(0x21, 0x7F)}


LETTERS = st.permutations(UNRELATED_LETTERS).map("".join)


@pytest.mark.parametrize(
    "password", ["correct horse", "correcthorsebatterystaple", "a password for a run", "x7Kp0vQ2m4", "+491711234567"]
)
def test_strong_passwords_are_accepted(password):
    assert guessable_pieces(password) == ()


@pytest.mark.long
@settings(max_examples=examples(10))
@given(LETTERS, st.sampled_from(["738294", "629473", "947382"]))
def test_a_common_word_with_just_enough_else_is_accepted(letters, digits):
    for ending in (letters[:4], digits, digits[:4] + letters[:2], letters[0] * 2 + "#%&", f"20{letters[:2]}#%"):
        assert guessable_pieces("password" + ending) == ()
    for start in ("password20", "passwordqw", "passwordtyui", "telephone"):
        assert guessable_pieces(start + letters[:3]) == ()


@pytest.mark.long
@settings(max_examples=examples(10))
@given(
    LETTERS, st.sampled_from(["sunshine", "football", "princess"]), st.sampled_from(["1957", "1974", "2018", "2027"])
)
def test_a_password_that_needs_under_a_million_guesses_is_split_into_its_pieces(letters, word, year):
    pieces = {
        word + year + letters[0]: year,
        (word + "7!").upper().translate(FULL_WIDTH): word,
        "p@ssw0rd" + letters[:3]: "p@ssw0rd",
        "password73829": "password",
        "trustno1" + letters[:2]: "trustno1",
        "passwordghj" + letters[:2]: "ghj",
        letters[0] * 17 + letters[1:3]: letters[0] * 17,
        letters[:2] * 5: letters[:2],
        **{row + letters[:3]: row for row in KEY_ROWS},
        **{row[::-1]: row[::-1] for row in KEY_ROWS},
    }
    for password, piece in pieces.items():
        assert piece in guessable_pieces(password), password


@pytest.mark.long
@pytest.mark.parametrize("username", ["annika-svensson", "annika.svensson-lindqvist.from.the.third.floor"])
async def test_every_way_to_choose_a_weak_password_is_refused_with_its_pieces(username):
    api = InMemoryApi()
    user_id, token = await api.register(username)
    weak = {
        "password123": ["password", "123"],
        "P@ssw0rd!!": ["p@ssw0rd", "!!"],
        "Summer2024!": ["summer", "2024"],
        "1qaz2wsx3edc": ["1qaz2wsx3edc"],
        "Telegraft1": ["telegraft"],
        username.upper(): [username[:20]],
        f"{username}-{username}": [username[:20]],
    }
    for method, path, body, field in (
        ("POST", "/v1/users", {"username": username}, "password"),
        ("POST", "/v1/password-resets", {"username": username, "code": "a"}, "password"),
        ("PUT", f"/v1/users/{user_id}/password", {}, "new"),
        ("PUT", "/v1/users/me/password", {"old": PASSWORD}, "new"),
    ):
        for password, pieces in weak.items():
            problem = (await api.ask(token, method, path, body | {field: password})).json
            assert (problem["status"], problem["errors"][0]["field"]) == (422, field)
            assert all(piece in problem["detail"] for piece in pieces)
