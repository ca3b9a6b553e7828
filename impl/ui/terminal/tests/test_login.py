"""Somebody who types passwords at a terminal gets a session, or an account and a session."""

import httpx2
import pytest

from telegraft.impl.api.app import create_app
from telegraft.impl.api.tests.in_memory_service import InMemoryService
from telegraft.impl.chat import commands
from telegraft.impl.client.client import Client
from telegraft.impl.ui.terminal.login import ChatStartError, log_in

GOOD, OTHER = "a good long one", "another long one"


async def typed(service, *passwords, username="ann"):
    """What the terminal shows, and the session. Each password is typed at one question."""
    shown, left = [], list(passwords)

    def ask(question):
        shown.append(question)
        return left.pop(0)

    async with Client(["http://node"], transport=httpx2.ASGITransport(create_app(service))) as client:
        try:
            session = await log_in(client, username, ask, shown.append)
            found = (await session.chats()).items
            assert found == ()
        finally:
            assert not left
    return shown


async def test_a_new_name_is_registered_once_the_password_is_valid():
    service = InMemoryService()
    shown = await typed(service, GOOD, OTHER, "short", "short", GOOD, GOOD)
    assert shown[0] == "ann has no account yet; creating one."
    assert [line for line in shown if not line.endswith(": ")][1:] == [
        "The passwords do not match.",
        "password: at least 10 characters are needed, this has 5",
    ]
    assert await typed(service, GOOD) == ["Password of ann: "]
    with pytest.raises(ChatStartError, match="wrong username or password"):
        await typed(service, OTHER, GOOD)


@pytest.mark.long
async def test_registration_repeats_the_password_if_lookups_require_login():
    service = InMemoryService()
    await typed(service, GOOD, GOOD)
    (ann,) = (await service.execute(commands.FindUser("ann"), timeout_s=1)).items
    await service.execute(commands.SetAdministrator(ann.user_id, ann.user_id, True), timeout_s=1)
    assert service.status().needs_sessions
    account = await service.execute(commands.FindAccount("ann"), timeout_s=1)
    login = await service.execute(commands.LogIn(ann.user_id, account.password, "secret", ""), timeout_s=1)
    opening = commands.SetRegistration(ann.user_id, is_open=True)
    await service.execute(commands.WriteInSession(login.session_id, opening), timeout_s=1)
    assert await typed(service, GOOD) == ["Password of ann: "]
    first, second = await typed(service, GOOD, GOOD, username="bob")
    assert (first, second[:30]) == ("Password of bob: ", "Wrong password or unknown user")


@pytest.mark.long
async def test_no_account_is_offered_while_registration_is_closed():
    service = InMemoryService()
    async with Client(["http://node"], transport=httpx2.ASGITransport(create_app(service))) as client:
        user_id = (await client.register("ann", GOOD)).user_id
        ann = await client.log_in("ann", GOOD)
        await ann.set_administrator(user_id)
        await ann.set_registration(False)
    with pytest.raises(ChatStartError, match="join link"):
        await typed(service, GOOD, username="bob")
