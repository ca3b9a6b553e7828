"""No view keeps a text that the user may no longer see."""

import pytest

from telegraft.impl.ui.web.tests.chat_data import entry
from telegraft.impl.ui.web.tests.fake_chat import ANN, CHAT, FakeChat
from telegraft.impl.ui.web.tests.fake_node import page_of

pytestmark = pytest.mark.long

SEARCH = "all.sidebar.words.value = 'secret'; all.sidebar.search()"
CHANGES = {
    "delete": {"text": "", "kind": "delete", "about": 2},
    "edit": {"text": "nothing", "kind": "edit", "about": 2},
    "remove": {"text": str(ANN), "kind": "remove"},
    "leave": {"text": "", "kind": "leave", "author": ANN},
}


def tab_with_secret():
    tab = FakeChat(1)
    tab.post("@ann secret")
    tab.post("really?", kind="reply", about=2)
    for route in ("GET /v1/search", "GET /v1/users/me/mentions"):
        tab.routes[route] = lambda _: page_of([entry(2, "@ann secret") | {"message_id": "102"}])
    return tab.open()


def views_with_secret(tab):
    views = {"results": "all.sidebar.list", "pane": "all.pane", "chat": f"{CHAT}.messages"}
    return [name for name, element in views.items() if "secret" in tab.text(element)]


@pytest.mark.parametrize("change", CHANGES)
@pytest.mark.parametrize("page", ["5", "mentions"])
def test_an_event_suffices_while_no_node_responds(page, change):
    tab = tab_with_secret()
    tab.go_to(page)
    tab.do(SEARCH)
    assert views_with_secret(tab) == ["results", "pane", "chat"]
    tab.routes = dict.fromkeys(tab.routes, lambda _: None)
    tab.post(**CHANGES[change])
    tab.deliver()
    assert views_with_secret(tab) == []


@pytest.mark.parametrize("has_gap", [True, False])
def test_a_change_without_an_event_is_found_after_a_gap_or_in_time(has_gap):
    tab = tab_with_secret()
    tab.go_to("people")
    tab.do(SEARCH)
    tab.page.run(15_000)
    assert views_with_secret(tab) == ["results", "chat"]
    if has_gap:
        tab.post(**CHANGES["delete"])
        tab.do("all.stream.handle({ event: 'gap' })")
    else:
        tab.erase(lambda message: message.seq == 2)
        tab.page.run(15_000)
    assert views_with_secret(tab) == []
    assert tab.text("all.sidebar.list") == "No results."


def test_results_that_a_deletion_has_overtaken_are_not_shown():
    tab = tab_with_secret()
    tab.post(**CHANGES["delete"])
    tab.do(f"{SEARCH}; all.onMessage(values[0])", tab.events.pop())
    assert tab.text("all.sidebar.list") == "No results."


def test_the_list_of_reactions_closes_when_its_message_is_deleted():
    tab = FakeChat(1)
    tab.post("secret", kind="react", about=1)
    tab.open().do(f"reactions.showReactions({CHAT}, 1)")
    assert tab.text("document.body").count("secret") == 2
    tab.post("", kind="delete", about=1)
    tab.deliver()
    assert "secret" not in tab.text("document.body")
