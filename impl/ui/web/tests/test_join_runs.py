"""Consecutive joins share a row, however many there are."""

import pytest

from telegraft.impl.ui.web.tests.fake_chat import ANN, BOB, CHAT, CY, TIMELINE, FakeChat

pytestmark = pytest.mark.long

MERGED = f"{CHAT}.messages.children.map((row) => row.getAttribute('data-seqs')).filter(Boolean)"


def test_a_run_grows_with_each_join_until_another_message_ends_it():
    tab = FakeChat(48).open()
    for author in (BOB, CY, ANN):
        tab.post("", kind="join", author=author)
        tab.deliver()
    tab.post("", kind="leave")
    tab.post_many(6, text="", kind="join")
    tab.deliver()
    assert tab.shown.endswith("bob, cy and ann joinedbob leftbob, bob, bob, bob and 2 others joined")
    assert tab.value(MERGED) == ["49 50 51", "53 54 55 56 57 58"]
    assert tab.read == 58


def test_a_run_longer_than_the_window_hides_no_message_and_survives_a_poll():
    tab = FakeChat(2, read=1)
    tab.post_many(300, text="", kind="join")
    last = tab.post()
    tab.open()
    assert {2, last} <= set(tab.drawn)
    tab.scroll(5)
    assert tab.read == last

    before = tab.on_screen
    tab.requests.clear()
    tab.do(f"{CHAT}.poll()")
    assert tab.on_screen == before
    assert tab.requests.count(TIMELINE) <= 4


def test_a_link_into_a_run_shows_its_row():
    tab = FakeChat(20)
    tab.post_many(5, text="", kind="join")
    tab.post_many(100, author=ANN)
    tab.open().go_to("5/24")
    assert 21 in tab.on_screen
