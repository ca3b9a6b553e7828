"""Invitations, the directories, the list of mentions, and what an outsider sees at a chat's link."""

import re

import pytest

from telegraft.impl.ui.web.static_files import assets
from telegraft.impl.ui.web.tests.chat_data import entry, listed
from telegraft.impl.ui.web.tests.engine import Engine
from telegraft.impl.ui.web.tests.fake_node import OPEN, FakeNode, page_of

pytestmark = pytest.mark.long

INVITATION = {"chat_id": "5", "name": "tea", "private": False, "invited_by": "8"}
INVITATIONS_EVENT = "all.stream.handle({ event: 'invitations', data: '{}' })"


def invite(node, *invitations):
    node.routes["GET /v1/users/me/invitations"] = lambda _: page_of(invitations)
    node.do(INVITATIONS_EVENT)


def test_invitations_come_and_go_with_the_event_stream():
    node = FakeNode()
    invite(node, INVITATION)
    assert (node.text("all.invitations.list"), node.title) == ("teafrom bobDeclineAccept", "(1) Telegraft")
    invite(node)
    assert (node.text("all.invitations.list"), node.title) == ("", "Telegraft")


@pytest.mark.parametrize(
    ("button", "route"), [("Accept", "PUT /v1/chats/5/members/me"), ("Decline", "DELETE /v1/users/me/invitations/5")]
)
def test_a_double_click_answers_an_invitation_once(button, route):
    node = FakeNode()
    invite(node, INVITATION)
    for _ in range(2):
        node.page.call(
            "(text) => void all.invitations.list.all.find((one) => one.textContent === text)['on click']()", button
        )
    assert node.requests.count(route) == 1


@pytest.mark.parametrize(
    ("reason", "words"),
    [("not-invited", "invite you as ann"), ("banned", "You are banned"), ("unknown-chat", "does not exist")],
)
def test_non_member_sees_how_to_join(reason, words):
    node = FakeNode()
    node.routes["PUT /v1/chats/5/members/me"] = lambda _: reason
    node.go_to("5")
    assert words in node.text("all.pane")
    assert "/v1" not in node.text("document.body")


@pytest.mark.parametrize("again", ["Join", "#5"])
def test_a_page_that_returns_to_a_chat_that_was_left_joins_only_on_request(again):
    join = "PUT /v1/chats/5/members/me"
    node = FakeNode(listed(1))
    node.go_to("5")
    node.chats.clear()
    node.do(f"all.stop(); ({OPEN})()")
    assert "You are not in this chat" in node.text("all.pane")
    assert join not in node.requests

    node.routes[join] = lambda _: {}
    if again == "Join":
        node.click("Join")
    else:
        node.do("location.hash = values[0]; history.state = null; dispatchEvent({ type: 'popstate' })", again)
    assert node.requests.count(join) == 1


def test_the_link_to_a_message_joins_only_on_request_and_then_leads_to_it():
    join = "PUT /v1/chats/5/members/me"
    node = FakeNode()
    node.routes[join] = lambda _: node.chats.append(listed(1)) or {}
    node.go_to("5/1")
    node.do("all.stream.refresh()")
    assert join not in node.requests
    node.click("Join")
    assert node.page.call("() => all.open.list.timeline.jump.seq") == 1


def test_an_outsider_sees_the_invitation_arrive_and_then_the_chat():
    node = FakeNode()
    node.routes["PUT /v1/chats/5/members/me"] = lambda _: "not-invited"
    node.go_to("5")
    invite(node, INVITATION, {**INVITATION, "chat_id": "6", "name": "coffee"})
    assert node.text("all.pane").endswith("teafrom bobDeclineAccept")
    node.chats.append(listed(1))
    node.do("all.stream.refresh()")
    assert node.page.call("() => all.pane === all.chats.get('5').element")


@pytest.mark.parametrize(
    ("typed", "found"),
    [("", ["abe", "ben", "zoe"]), ("@BE", ["ben", "abe"]), ("muller", ["zoe"]), ("ë M", ["zoe"]), ("&limit=1", [])],
)
def test_people_are_found_by_username_first_and_then_by_any_part_of_a_name(typed, found):
    names = {"abe": "", "ben": "Ben", "zoe": "Zoë Müller"}
    users = [{"user_id": str(at), "username": one, "name": name} for at, (one, name) in enumerate(names.items(), 1)]

    def directory(query):
        """One user per page."""
        rest = [
            one for one in users[int(query.get("after", 0)) :] if one["username"].startswith(query.get("prefix", ""))
        ]
        return {"items": rest[:1], "next": rest[0]["user_id"] if rest[1:] else None}

    node = FakeNode()
    node.routes["GET /v1/directory/users"] = directory
    node.go_to("people")
    node.do("const input = all.pageList.element.firstChild; input.value = values[0]; input['on input']()", typed)
    assert re.findall(r"(abe|ben|zoe)\)?Message", node.text("all.pageList.list")) == found


@pytest.mark.parametrize("counts", [{"unread": 1, "mentions": 1}, {"read": 2}], ids=["unread", "read elsewhere"])
@pytest.mark.parametrize("event", ["message", "gap"])
def test_the_list_of_mentions_follows_new_and_deleted_messages(event, counts):
    node, mentions = FakeNode(listed(1) | {"read": 1}), []
    node.routes["GET /v1/users/me/mentions"] = lambda _: page_of(mentions)
    node.routes["GET /v1/chats/5/timeline"] = lambda _: page_of(mentions)
    node.go_to("mentions")
    mentions.append(entry(2, "@ann, tea?"))
    node.chats[0] = listed(2) | {"read": 1} | counts
    node.do("all.stream.handle(values[0])", {"event": event, "data": mentions[0]})
    assert "@ann, tea?" in node.text("all.pane")
    mentions.clear()
    node.receive(entry(3, "", kind="delete", about=2))
    assert "@ann, tea?" not in node.text("all.pane")


def mentions_page(timeline):
    """Return a node that lists the original entries 2 and 3 as mentions, while its page of mentions is shown."""
    node = FakeNode(listed(3))
    originals = [entry(3, "@ann, at three", kind="reply", about=1), entry(2, "@ann, tea?")]
    node.routes["GET /v1/users/me/mentions"] = lambda _: page_of(originals)
    node.routes["GET /v1/chats/5/timeline"] = timeline
    node.go_to("mentions")
    return node


def test_mentions_show_the_latest_edit_with_a_mark():
    items = {2: entry(2, "@ann, tea?"), 3: entry(3, "@ann, at five", kind="reply", about=1) | {"edited": True}}
    node = mentions_page(lambda query: page_of([items[seq] for seq in sorted(map(int, query["seqs"].split(",")))]))
    assert re.findall(r"\(edited\)|at three|at five|tea\?", node.text("all.pane")) == ["(edited)", "at five", "tea?"]
    assert node.requests.count("GET /v1/chats/5/timeline") == node.requests.count("GET /v1/users/me/mentions")

    items[3]["text"] = "at six"
    node.receive(entry(4, "at six", kind="edit", about=3))
    assert re.findall(r"at (?:three|five|six)", node.text("all.pageList.list")) == ["at six"]


@pytest.mark.parametrize(
    "timeline", ["not-a-member", "unknown-chat", page_of([entry(seq, "") | {"deleted": True} for seq in (2, 3)])]
)
def test_mentions_that_went_after_they_were_listed_are_left_out(timeline):
    assert mentions_page(lambda _: timeline).text("all.pageList.status").startswith("Messages that contain @ann")


def test_mentions_show_a_failure_of_the_timeline_instead_of_outdated_texts():
    text = mentions_page(lambda _: "out-of-scope").text("all.pane")
    assert "Try again" in text
    assert "at three" not in text


def test_a_list_that_failed_can_be_loaded_again():
    node = FakeNode()
    node.routes["GET /v1/directory/chats"] = lambda _: "too-many-requests"
    node.go_to("browse")
    node.routes["GET /v1/directory/chats"] = lambda _: page_of([{"chat_id": "5", "name": "tea", "is_member": False}])
    node.click("Try again")
    assert node.text("all.pageList.element") == "teaJoin"


def test_many_changes_share_two_readings_of_the_list():
    node = FakeNode(listed(1))
    node.requests.clear()
    node.receive(*(entry(seq, "", kind="join") for seq in range(2, 50)))
    assert 1 <= node.requests.count("GET /v1/users/me/chats") <= 2


@pytest.mark.parametrize(
    ("name", "shown"),
    [
        ("Amy", "Amy"),
        ("\u202enna", "nna"),
        ("\u05d0\u05d1", "\u2068\u05d0\u05d1\u2069"),
        ("\u2069\u05d0\u202e", "\u2068\u05d0\u2069"),
    ],
)
def test_a_name_cannot_reorder_the_text_around_it(name, shown):
    node = FakeNode({**listed(1), "name": name})
    node.users[1] = {**node.users[1], "name": name}
    node.do("all.nameOf('8')")
    assert node.page.call("() => all.nameOf('8')") == shown
    assert node.text("document.getElementById(`chat-5`)") == shown


def test_only_private_chats_are_marked():
    direct = {**listed(1), "chat_id": "7", "private": True, "user_id": "8"}
    node = FakeNode(listed(1), {**listed(1), "chat_id": "6", "private": True}, direct)
    marks = """() => all.sidebar.list.all
      .filter((one) => one.attributes["aria-label"] === "private").map((one) => one.closest("[id]").id)"""
    assert node.page.call(marks) == ["chat-6"]


def test_an_outage_during_an_upgrade_is_named():
    page = Engine("cluster.js", answer=lambda _: {"status": 503, "content": {"reason": "earlier-release"}})
    page.call("() => void new cluster.Cluster('http://a').request('PUT', '/').catch((e) => (globalThis.e = e))")
    page.run(60_000)
    assert "upgraded" in page.call("() => e.message")


def test_no_module_uses_the_dialogs_of_the_browser():
    native = re.compile(rb"(?<![\w.])(confirm|prompt|alert)\(")
    assert [name for name, asset in assets().items() if native.search(asset.content)] == []


def test_a_new_display_name_is_shown_without_a_reload():
    node = FakeNode({**listed(1), "user_id": "8"})
    node.users[1] = {**node.users[1], "name": "Robert"}
    node.do("all.draw()")
    assert node.text("document.getElementById(`chat-5`)") == "bob"
    node.page.run(360_000)
    node.do("all.draw()")
    assert node.text("document.getElementById(`chat-5`)") == "Robert"


def test_the_back_button_closes_the_dialogs_of_the_page_that_it_leaves():
    page = Engine("main.js", answer=lambda request: {}, storage={"telegraft.session": '{"user_id": "7"}'})
    page.call("""() => {
      globalThis.addEventListener = (name, listener) => (globalThis[`on ${name}`] = listener);
      Element.prototype.showModal = () => {};
      Element.prototype.close = function () { this["on close"](); };
    }""")
    page.run(5000)
    assert page.call("() => dom.showModal({}).isConnected")
    page.call("() => void globalThis['on hashchange']({})")
    assert page.call("() => document.querySelectorAll('dialog').length") == 0


def test_the_button_with_the_username_is_marked_as_the_settings():
    label = "() => all.element.querySelectorAll('footer')[0].querySelectorAll('svg')[0].getAttribute('aria-label')"
    assert FakeNode().page.call(label) == "Settings"
