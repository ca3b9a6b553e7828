"""The routes for push subscriptions. No sender runs here."""

import pytest

from telegraft.impl.api.app import create_app
from telegraft.impl.api.tests.in_memory_api import InMemoryApi, inline_environment, problem_of
from telegraft.impl.chat.commands import ListPushSubscriptions, Page
from telegraft.impl.chat.push.settings import PushSettings
from telegraft.impl.chat.push.tests.browsers import HOSTS, SERVER_KEY, Browser, base64url

PATH = "/v1/push/subscription"


@pytest.fixture
def api():
    api = InMemoryApi()
    api.service.push_settings = PushSettings(SERVER_KEY, HOSTS)
    api.app = create_app(api.service, environment=inline_environment())
    return api


async def stored(api):
    return (await api.service.execute(ListPushSubscriptions(Page(0, 10)), timeout_s=1)).items


async def test_subscription_is_stored_with_the_servers_key_until_it_is_deleted(api):
    _, token = await api.register("ann")
    assert (await api.ask(token, "GET", "/v1/push")).json == {"server_key": SERVER_KEY.public}
    assert (await api.ask(token, "PUT", PATH, Browser(1).to_json() | {"expirationTime": 10**12})).json == {}
    assert [subscription.server_key for subscription in await stored(api)] == [SERVER_KEY.public]
    assert (await api.ask(token, "DELETE", PATH)).json == {}
    assert await stored(api) == ()


async def test_node_without_a_key_refuses_only_new_subscriptions():
    api = InMemoryApi()
    _, token = await api.register("ann")
    assert (await api.ask(token, "GET", "/v1/push")).json == {"server_key": None}
    assert problem_of(await api.ask(token, "PUT", PATH, Browser(1).to_json())) == "push-off"
    assert (await api.ask(token, "DELETE", PATH)).status == 200


@pytest.mark.parametrize(
    ("field", "value"),
    [
        ("endpoint", "https://other.invalid/secret"),
        ("endpoint", "https://one.invalid/" + "a" * 2048),
        ("p256dh", base64url(b"\4" + bytes(64))),
        ("p256dh", "AAAAA"),
        ("auth", base64url(bytes(15))),
        ("auth", "not base64"),
    ],
    ids=["host", "length", "point", "truncated", "short", "alphabet"],
)
async def test_unusable_subscription_is_refused_without_being_quoted(api, field, value):
    _, token = await api.register("ann")
    browser = Browser(1)
    setattr(browser, field, value)
    answer = await api.ask(token, "PUT", PATH, browser.to_json())
    assert answer.status == 422
    assert value[:25] not in str(answer.json)
    assert await stored(api) == ()


async def test_api_token_and_anonymous_caller_cannot_subscribe(api):
    _, login = await api.register("ann")
    token = (await api.ask(login, "POST", "/v1/tokens", {"label": "bot", "scope": "write"})).json["token"]
    assert problem_of(await api.ask(token, "PUT", PATH, Browser(1).to_json())) == "out-of-scope"
    assert (await api.ask("", "PUT", PATH, Browser(1).to_json())).status == 401
