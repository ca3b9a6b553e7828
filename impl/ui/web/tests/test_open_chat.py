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


def test_an_erasure_is_also_applied_to_the_messages_out_of_view():
    node = opened(log := [entry(1, "bob's first")])
    log += [*(entry(seq, author="9") for seq in range(2, 300)), entry(300, "bob's last")]
    node.do(f"{CHAT}.receive(values)", *log[1:])
    assert "bob's last" in shown(node)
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


def jumped_back(distance):
    """Return a tab that shows the first message, whose reactions are halfway to the end and at the end."""
    log = [entry(seq, author="9") for seq in range(1, distance + 1)]
    log[distance // 2 - 1] = entry(distance // 2, "\U0001f44d", kind="react", about=1, author="7")
    log[-1] = entry(distance, "+1", kind="react", about=1)
    node = opened(log)
    node.do(f"{CHAT}.find(1)")
    return node


def test_a_message_that_the_user_jumps_to_has_its_later_reactions():
    node = jumped_back(700)
    assert "\U0001f44d 1+1 1" in shown(node)
    node.click("React with \U0001f44d")
    assert node.page.call("() => all.outbox.of('5').length") == 1


def test_far_from_the_end_reactions_are_neither_searched_for_nor_changed():
    node = jumped_back(5200)
    assert node.requests.count(READ) <= 3
    node.click("React with \U0001f44d")
    assert node.page.call("() => all.outbox.of('5').length") == 0
    assert "too far back" in node.page.call("() => document.body.lastChild.textContent")
