"""An open chat shows the changes that its event stream does not carry."""

import pytest

from impl.ui.web.tests.fake_node import FakeNode
from impl.ui.web.tests.test_chat import entry, listed

CHAT = "all.chats.get('5')"
POLL_MS = 15_000
READ = "GET /v1/chats/5/messages"


def opened(log, **summary):
    """Return a tab in which ann has opened a chat with this log. The node serves later changes to ``log``."""

    def read(query):
        limit = int(query["limit"])
        if "before" in query:
            return {"items": log[: int(query["before"]) - 1][-limit:], "as_of": len(log)}
        start = int(query["after"]) if "after" in query else max(int(query["around"]) - 1 - limit // 2, 0)
        return {"items": log[start : start + limit], "as_of": len(log)}

    node = FakeNode(listed(len(log), read=len(log)) | summary)
    node.routes |= {READ: read, "GET /v1/chats/5/roles": lambda _: {"owner": "7", "moderators": []}}
    node.go_to("5")
    return node


def erase(log, author):
    for item in log:
        if item["author"] == author:
            item["text"] = ""


def shown(node):
    return node.page.call(f"() => {CHAT}.element.textContent")


def conversation():
    changes = [entry(4, "bob's edit", kind="edit", about=1), entry(5, "bob's vote", kind="react", about=2)]
    return [entry(1, "bob's text"), entry(2, "cy's text", author="9"), entry(3, "bob's other text"), *changes]


@pytest.mark.parametrize("occasion", ["poll", "departure", "reopening"])
def test_erased_texts_edits_and_reactions_disappear(occasion):
    node = opened(log := conversation())
    assert shown(node).count("bob's") == 3
    erase(log, "8")
    if occasion == "poll":
        node.page.run(POLL_MS)
    elif occasion == "departure":
        node.receive(entry(6, "", kind="leave"))
    else:
        node.go_to("")
        node.go_to("5")
    assert ("bob's" in shown(node), "cy's text" in shown(node)) == (False, True)


def test_departures_without_an_erasure_keep_the_texts_and_share_a_poll():
    node = opened(conversation())
    node.requests.clear()
    node.receive(*(entry(seq, "", kind="leave", author=author) for seq, author in ((6, "8"), (7, "9"), (8, "10"))))
    assert (shown(node).count("bob's"), node.requests.count(READ)) == (3, 1)


@pytest.mark.parametrize("first_author", ["8", "9"])
def test_an_erasure_is_found_anywhere_in_a_long_chat_and_also_leaves_no_quotation(first_author):
    node = opened(log := [entry(1, "bob's first" if first_author == "8" else "hello", author=first_author)])
    log += [*(entry(seq, author="9") for seq in range(2, 300)), entry(300, "bob's last")]
    log.append(entry(301, kind="reply", about=300, author="9"))
    node.do(f"{CHAT}.receive(values)", *log[1:])
    assert shown(node).count("bob's last") == 2
    erase(log, "8")
    node.page.run(POLL_MS)
    assert "bob's" not in shown(node)


def test_a_poll_takes_one_page_also_after_a_deletion_and_a_hidden_tab_takes_none():
    node = opened(log := conversation())
    log.append(entry(6, "", kind="delete", about=1))
    log[0]["text"] = log[3]["text"] = ""
    node.receive(log[5])
    node.requests.clear()
    node.page.run(POLL_MS)
    assert node.requests.count(READ) == 1
    node.do("document.visibilityState = 'hidden'")
    node.page.run(4 * POLL_MS)
    assert node.requests.count(READ) == 1


def test_a_direct_chat_follows_the_other_users_name_and_becomes_read_only_when_the_account_is_closed():
    node = opened([entry(1, author="7")], name="", user_id="8")
    state = f"() => [{CHAT}.element.getAttribute('aria-label'), {CHAT}.text.disabled]"
    assert node.page.call(state) == ["bob", False]
    node.users[1] = node.users[1] | {"name": "Robert"}
    node.page.run(POLL_MS)
    assert node.page.call(state) == ["Robert (bob)", False]
    del node.users[1]
    node.page.run(POLL_MS)
    assert node.page.call(state) == ["a closed account", True]
    assert node.page.call("() => document.getElementById('m1').querySelectorAll('button').map((one) => one.value)") == [
        "Delete"
    ]


def test_a_name_that_another_view_has_looked_up_is_shown():
    node = opened(conversation())
    node.do("all.names.remember({ user_id: '8', username: 'bob', name: 'Robert' })")
    assert "Robert (bob)" in shown(node)


def test_a_failed_poll_is_silent_and_polling_ends_with_the_session():
    node = opened(conversation())
    node.routes[READ] = lambda _: "rate-limited"
    node.do(f"{CHAT}.poll().then(() => (globalThis.isDone = true))")
    assert node.page.call("() => globalThis.isDone")
    node.do("all.stop()")
    node.requests.clear()
    node.page.run(2 * POLL_MS)
    assert READ not in node.requests


def jumped_back(distance):
    """Return a tab that shows the first message, whose reactions are halfway to the end and at the end."""
    log = [entry(seq, author="9") for seq in range(1, distance + 1)]
    log[distance // 2 - 1] = entry(distance // 2, "\U0001f44d", kind="react", about=1, author="7")
    log[-1] = entry(distance, "+1", kind="react", about=1)
    node = opened(log)
    node.do(f"{CHAT}.find(1)")
    return node, log


def test_a_message_that_the_user_jumps_to_has_its_later_reactions_until_they_are_erased():
    node, log = jumped_back(700)
    assert "\U0001f44d 1+1 1" in shown(node)
    node.click("React with \U0001f44d")
    assert node.page.call("() => all.outbox.of('5').length") == 1
    erase(log, "7")
    node.page.run(POLL_MS)
    assert ("\U0001f44d 1" in shown(node), "+1 1" in shown(node)) == (False, True)


def test_far_from_the_end_reactions_are_neither_searched_for_nor_changed():
    node, _ = jumped_back(5200)
    assert node.requests.count(READ) == 2
    node.click("React with \U0001f44d")
    assert node.page.call("() => all.outbox.of('5').length") == 0
    assert "too far back" in node.page.call("() => document.body.lastChild.textContent")


def test_reactions_are_loaded_once_the_user_has_scrolled_near_enough():
    node, _ = jumped_back(5150)
    assert "+1 1" not in shown(node)
    node.do(
        f"Object.assign({CHAT}.messages, {{ scrollHeight: 900, scrollTop: 500, clientHeight: 400 }})['on scroll']()"
    )
    assert "+1 1" in shown(node)
