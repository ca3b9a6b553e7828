"""The members dialog and the chat's menu offer what a role allows, and ask before irreversible actions."""

import pytest

from telegraft.impl.ui.web.tests.chat_data import entry, listed
from telegraft.impl.ui.web.tests.fake_node import FakeNode, page_of

pytestmark = pytest.mark.long

DIALOGS = """
  Element.prototype.showModal = () => {};
  Element.prototype.close = function () { this["on close"](); }
"""
MEMBERS = "members_dialog.showMembers(all.chats.get('5'))"
MENU = "chat_menu.showChatMenu(all.chats.get('5'))"
SUBMIT = "document.body.all.findLast((one) => one.tag === 'form')['on submit']({ preventDefault() {} })"
TOPMOST = "document.body.lastChild"


def opened(dialog, *, owner="7", moderators=(), invited=()):
    node = FakeNode(listed(1), setup=DIALOGS)
    node.routes["GET /v1/chats/5/roles"] = lambda _: {"owner": owner, "moderators": moderators}
    node.routes["GET /v1/chats/5/members"] = lambda _: page_of(["7", "8"])
    node.routes["GET /v1/chats/5/bans"] = lambda _: page_of(["9"])
    node.routes["GET /v1/chats/5/invitations"] = lambda _: page_of(list(invited))
    node.do(dialog)
    return node


def writes(node):
    return [request for request in node.requests if not request.startswith(("GET", "HEAD", "UPGRADE"))]


@pytest.mark.parametrize(
    ("dialog", "button", "route"),
    [
        (MEMBERS, "Remove bob", "DELETE /v1/chats/5/members/8"),
        (MEMBERS, "Ban bob", "PUT /v1/chats/5/bans/8"),
        (MENU, "Make private", "PUT /v1/chats/5/private"),
        (MENU, "Leave", "DELETE /v1/chats/5/members/me"),
        (MENU, "Delete chat", "DELETE /v1/chats/5"),
    ],
)
def test_an_irreversible_action_waits_for_confirmation_and_shows_a_failure_in_place(dialog, button, route):
    node = opened(dialog)
    node.routes[route] = lambda _: "not-allowed"
    node.click(button)
    assert writes(node) == []
    node.do(f"{SUBMIT}; {SUBMIT}")
    assert writes(node) == [route]
    assert "Your role in this chat does not allow that" in node.text(TOPMOST)


@pytest.mark.parametrize(
    ("moderators", "owner", "offered"),
    [((), "9", []), (("7",), "9", ["RemoveBan", "cyLift ban"]), (("7",), "8", ["cyLift ban"])],
    ids=["member", "moderator and member", "moderator and owner"],
)
def test_bans_are_offered_only_to_a_higher_role(moderators, owner, offered):
    node = opened(MEMBERS, owner=owner, moderators=moderators)
    assert [part for part in ("RemoveBan", "cyLift ban") if part in node.text(TOPMOST)] == offered


def test_only_people_who_are_neither_members_nor_banned_can_be_invited():
    node = opened(MEMBERS)
    users = [*node.users, {"user_id": "10", "username": "di", "name": ""}]
    node.routes["GET /v1/directory/users"] = lambda _: page_of(users)
    node.routes["PUT /v1/chats/5/invitations/10"] = lambda _: {}
    node.click("Invite")
    node.do("document.body.all.findLast((one) => one.textContent === 'Invite').focus()")
    node.click("Invite di")
    assert node.text(TOPMOST).endswith("annyoubobmembercybanneddiinvited")
    assert node.text("document.activeElement") == "invited"


def test_members_see_a_pending_invitation_and_a_higher_role_can_revoke_it():
    shown = opened(MEMBERS, owner="8", invited=["9"]).text(TOPMOST)
    assert "Invitedcy" in shown
    assert "Revoke" not in shown
    node = opened(MEMBERS, invited=["9"])
    node.routes["DELETE /v1/chats/5/invitations/9"] = lambda _: {}
    node.routes["GET /v1/chats/5/invitations"] = lambda _: page_of([])
    node.click("Revoke the invitation of cy")
    assert writes(node) == ["DELETE /v1/chats/5/invitations/9"]
    assert "No invitations are pending" in node.text(TOPMOST)


def test_the_members_dialog_follows_the_chat_until_it_is_closed():
    node = opened(MEMBERS, invited=["9"])
    node.routes["GET /v1/chats/5/members"] = lambda _: page_of(["7", "8", "9"])
    node.routes["GET /v1/chats/5/invitations"] = lambda _: page_of([])
    node.receive(entry(2, "", kind="join", author="9"))
    assert node.page.call("() => Boolean(document.getElementById('member-9'))")
    assert "No invitations are pending." in node.page.call(f"() => {TOPMOST}.textContent")
    node.do(f"{TOPMOST}['on close']()")
    node.requests.clear()
    node.receive(entry(3, "", kind="leave", author="9"))
    assert "GET /v1/chats/5/members" not in node.requests


def test_another_users_change_keeps_the_rows_and_the_pages_of_the_members_dialog():
    node = opened(MEMBERS)
    pages = {"0": {"items": list(map(str, range(100, 130))), "next": "129"}, "129": page_of(["8"])}
    node.routes["GET /v1/chats/5/members"] = lambda query: pages[query["after"]]
    node.receive(entry(2, "", kind="join", author="100"))
    node.click("Show more")
    node.do("globalThis.row = document.getElementById('member-8')")
    node.receive(entry(3, "9", kind="invite"))
    assert node.page.call("() => row.isConnected")


def test_the_role_selector_keeps_the_focus_when_its_row_is_replaced():
    node = opened(MEMBERS)
    node.do("document.getElementById('member-8').querySelectorAll('select')[0].focus()")
    node.routes["GET /v1/chats/5/roles"] = lambda _: {"owner": "7", "moderators": ["8"]}
    node.receive(entry(2, "8", kind="moderator", author="7"))
    assert node.page.call("() => [document.activeElement.tag, document.activeElement.isConnected]") == ["select", True]


def test_a_member_is_offered_no_administration():
    assert opened(MENU, owner="8").text(TOPMOST) == "Copy linkExport messagesLeave"
