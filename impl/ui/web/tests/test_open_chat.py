"""An open chat shows the changes that its event stream does not carry."""

import pytest

from telegraft.impl.ui.web.tests.fake_chat import ANN, BOB, CHAT, CY, TIMELINE, FakeChat

pytestmark = pytest.mark.long

POLL_MS = 15_000


@pytest.fixture
def tab():
    tab = FakeChat(1)
    tab.post("cy's text", kind="reply", about=1, author=CY)
    tab.post("bob's edit", kind="edit", about=1)
    tab.post("bob's vote", kind="react", about=2)
    return tab.open()


@pytest.mark.parametrize("occasion", ["poll", "departure", "reopening"])
def test_erased_texts_quotes_and_reactions_disappear(tab, occasion):
    assert tab.shown.count("bob's") == 3
    tab.erase(lambda message: message.author == BOB)
    if occasion == "poll":
        tab.page.run(POLL_MS)
    elif occasion == "departure":
        tab.post("", kind="leave")
        tab.deliver()
    else:
        tab.go_to("")
        tab.go_to("5")
    assert ("bob's" in tab.shown, "cy's text" in tab.shown) == (False, True)


def test_departures_without_an_erasure_keep_the_texts_and_share_a_poll(tab):
    tab.requests.clear()
    tab.post_many(3, text="", kind="leave")
    tab.deliver()
    assert (tab.shown.count("bob's"), tab.requests.count(TIMELINE)) == (3, 1)


@pytest.mark.parametrize("end", ["document.visibilityState = 'hidden'", "all.stop()"])
def test_a_poll_takes_one_page_and_builds_no_row_until_the_tab_is_hidden_or_stopped(tab, end):
    tab.post()
    tab.deliver()
    built = tab.value("built")
    tab.requests.clear()
    tab.page.run(POLL_MS // 2)
    assert (tab.requests.count(TIMELINE), tab.value("built")) == (1, built)
    tab.do(end)
    tab.page.run(4 * POLL_MS)
    assert tab.requests.count(TIMELINE) == 1


def test_a_direct_chat_follows_the_other_users_name_and_becomes_read_only_when_the_account_is_closed():
    tab = FakeChat(0, name="", user_id="8")
    tab.post(author=ANN)
    tab.open()
    state = f"[{CHAT}.element.getAttribute('aria-label'), {CHAT}.composer.text.disabled]"
    assert tab.value(state) == ["bob", False]
    tab.users[1] = tab.users[1] | {"name": "Robert"}
    tab.page.run(POLL_MS)
    assert tab.value(state) == ["Robert", False]
    del tab.users[1]
    tab.page.run(POLL_MS)
    assert tab.value(state) == ["a closed account", True]
    actions = tab.value("document.getElementById('m1').querySelectorAll('button').map((one) => one.value)")
    assert actions == ["Copy link", "Delete"]


def test_a_name_that_another_view_has_looked_up_is_shown_in_messages_and_quotes(tab):
    tab.do("all.names.remember([{ user_id: '8', username: 'bob', name: 'Robert' }])")
    assert tab.shown.count("Robert") == 2


def test_a_new_moderator_is_offered_to_delete_the_messages_of_members_but_not_of_the_owner():
    tab = FakeChat(1)
    tab.post(author=CY)
    tab.roles["owner"] = str(BOB)
    deletable = f"{CHAT}.messages.all.filter((one) => one.value === 'Delete').map((one) => one.closest('[id]').id)"
    assert tab.open().value(deletable) == []
    tab.roles["moderators"] = [str(ANN)]
    tab.post(str(ANN), kind="moderator")
    tab.deliver()
    assert tab.value(deletable) == ["m2"]


@pytest.mark.parametrize(
    ("fastest_ms", "read", "limit"), [(300, 200, "16"), (300, 197, "16"), (300, 100, "60"), (50, 200, "60")]
)
def test_the_end_of_a_chat_comes_first_on_a_slow_link(fastest_ms, read, limit):
    tab = FakeChat(200, read=read)
    read_timeline = tab.routes[TIMELINE]
    limits = []

    def record(query):
        limits.append(query["limit"])
        return read_timeline(query)

    tab.routes[TIMELINE] = record
    tab.do(f"Object.defineProperty(all.cluster, 'fastest_ms', {{ get: () => {fastest_ms}, set() {{}} }})")
    tab.open()
    assert limits[0] == limit
    assert min(read + 1, 200) in tab.on_screen
    assert len(tab.drawn) >= 60
