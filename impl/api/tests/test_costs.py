"""Each request is charged its price in ``telegraft.impl.api.costs``, and counts as in flight while it runs."""

import json
from collections import Counter
from dataclasses import replace

import pytest
import trio

from telegraft.impl.api import costs
from telegraft.impl.api.app import create_app
from telegraft.impl.api.openapi import OPERATIONS
from telegraft.impl.api.quotas import Quotas
from telegraft.impl.api.rate_limiter import RateLimiter
from telegraft.impl.api.tests.asgi import call
from telegraft.impl.api.tests.fake_service import WEBHOOK_TOKEN, FakeService, default_reply
from telegraft.impl.api.tests.in_memory_api import InMemoryApi, inline_environment
from telegraft.impl.api.tests.limited_api import SEND, TEXT, limited, weight_in_flight
from telegraft.impl.api.tests.subscription_server import message
from telegraft.impl.chat import commands, markdown
from telegraft.impl.runtime.config import DEFAULT_WRITES_PER_S
from telegraft.impl.runtime.limits import DEFAULT_LIMITS

KIB = 1024
WEBHOOK = f"/v1/webhooks/{WEBHOOK_TOKEN}"
REVOCATIONS = ("end_session", "end_other_sessions", "set_password", "revoke_join_link")
DELETIONS = ("close_own_account", "close_account", "forget_own_messages", "forget_messages", "delete_chat")
WRITE_UNITS = dict.fromkeys((*DELETIONS, "post_to_webhook"), 20) | dict.fromkeys(REVOCATIONS, 40)
WRITE_UNITS |= {"put_chunk": 8, "upload_file": 8, "remove_files": 20}

# Units, units per KiB of the response, and whether only two can be in flight.
READ = (4, 1, False)
LIST = (20, 12, True)
READS = {
    **dict.fromkeys(("status", "livez", "readyz"), (0, 1, False)),
    **dict.fromkeys(("compare_states", "download_snapshot"), (8000, 1, False)),
    **dict.fromkeys(("type", "custom_query"), READ),
    "download_file": (64, 1, True),
    **dict.fromkeys(("metrics", "join_links", "join_offer"), LIST),
    "read": (1, 1, True),
    "timeline": (8, 2, True),
    "search": (1000, 4, True),
    "parse_markdown": (20, 1, True),
}


class Meter(RateLimiter):
    """Admits everything, and adds up the units of each client."""

    def __init__(self):
        super().__init__(10**6, 0.0)
        self.units = Counter()

    def take(self, key, tokens, *, on_credit=False):
        self.units[key] += tokens
        return 0.0


def metered_quotas():
    quotas = Quotas(DEFAULT_WRITES_PER_S)
    quotas.writes.rate = Meter()
    quotas.reads.rate = Meter()
    return quotas


async def bill(method, path, body=b"", reply=default_reply):
    """Return a request's write units, its read units, and its weight during its last call of the service."""
    quotas = metered_quotas()
    weights = [0]

    def weigh(command):
        weights.append(weight_in_flight(quotas.writes) + weight_in_flight(quotas.reads))
        return reply(command)

    app = create_app(FakeService(weigh), quotas=quotas, environment=inline_environment())
    answer = await call(app, method, path, body if isinstance(body, bytes) else json.dumps(body).encode())
    assert answer.status < 300
    assert quotas.writes.statistics().clients_in_flight == quotas.reads.statistics().clients_in_flight == 0
    return quotas.writes.rate.units.total(), quotas.reads.rate.units.total(), weights[-1]


def test_every_operation_declares_its_documented_price():
    for operation in OPERATIONS:
        name = operation.endpoint
        cost = operation.cost
        assert cost.is_write == (operation.method != "GET" and name not in READS), name
        assert cost.per_session == (name in REVOCATIONS), name
        assert cost.weight > 0, name
        if cost.is_write:
            assert cost.units == WRITE_UNITS.get(name, 1), name
        else:
            usual = LIST if "limit" in operation.query_names else READ
            is_large = 2 * cost.weight >= DEFAULT_LIMITS.max_cost_in_flight
            assert (cost.units, cost.per_kib, is_large) == READS.get(name, usual), name


@pytest.mark.parametrize(
    ("start", "length", "units"),
    [
        ("", 1023, 1),
        ("", 1024, 2),
        ("`", 4000, 4),
        ("@", 249, 1),
        ("@", 250, 2),
        ("@@", 2, 2),
        ("@" * 49, 49, 25),
        ("@" * 99, 99, 26),
        ("`@", 99, 1),
        ("`@", 100, 2),
    ],
)
async def test_a_message_costs_more_for_its_length_and_its_mentions(start, length, units):
    text = start.ljust(length, "a")
    assert await bill("PUT", SEND, {"text": text}) == (units, 0, units)
    batch = {"messages": [message(9, "a"), message(9, "b") | {"text": text}]}
    assert await bill("POST", "/v1/messages", batch) == (1 + units, 0, max(1 + units, costs.WRITE.weight))


REQUESTS = {
    "free": ("GET", "/livez", b"", (0, 0, 0)),
    "padded message": ("PUT", SEND, TEXT.ljust(3 * KIB), (3, 0, 3)),
    "padded batch": (
        "POST",
        "/v1/messages",
        json.dumps({"messages": [message(9, "a")]}).encode().ljust(128 * KIB),
        (128, 0, 100),
    ),
    "batch of mentions": ("POST", "/v1/messages", {"messages": [message(9, "@" * 50)] * 5}, (130, 0, 100)),
    "webhook": ("POST", WEBHOOK, TEXT, (20, 0, costs.WEBHOOK.weight)),
    "webhook with markers": ("POST", WEBHOOK, {"text": "*a* _b_ ~c~ " * 20}, (51, 0, 51)),
    "short page": ("GET", "/v1/chats/9/messages?limit=1", b"", (0, 1, 1)),
    "full page": ("GET", "/v1/chats/9/messages?limit=250", b"", (0, 1, 65)),
    "export of two pages": ("GET", "/v1/chats/9/export", b"", (0, 44, 64)),
}


@pytest.mark.parametrize("name", REQUESTS)
async def test_a_request_is_charged_and_weighed_by_its_size(name):
    *request, expected = REQUESTS[name]
    assert await bill(*request) == expected


async def test_each_further_step_of_a_deletion_is_charged_as_a_large_read():
    replies = iter([commands.DoneInPart(1), commands.DoneInPart(2), commands.Done()])
    assert await bill("DELETE", "/v1/chats/9", reply=lambda _: next(replies)) == (20, 200, 64)


async def test_markdown_is_charged_for_each_text_and_its_markup():
    texts = ["a", "*a* " * 9]
    steps = sum(markdown.parse(text)[1] for text in texts)
    _, units, _ = await bill("POST", "/v1/markdown", {"texts": texts})
    assert 22 + steps // 4 <= units <= 22 + steps


@pytest.mark.parametrize(("size", "units"), [(KIB - 1, 0), (KIB, 12), (900 * KIB, 10_000), (10_001 * KIB, 10_001)])
def test_the_surcharge_for_a_long_list_is_capped(size, units):
    assert costs.response_cost(bytes(size), costs.LIST) == units


@pytest.mark.parametrize("limit", ["catch_up_rows", "catch_up_chats", "read_events"])
def test_a_smaller_step_of_a_subscriber_costs_less(limit):
    usual = getattr(DEFAULT_LIMITS, limit)
    prices = [costs.catch_up_cost(replace(DEFAULT_LIMITS, **{limit: size})) for size in (usual, usual // 2, 1)]
    assert [(price.is_write, price.units, price.weight) for price in prices] == [
        (False, units, 64) for units in (125, 62, 25)
    ]


@pytest.mark.parametrize(
    ("path", "units"),
    [
        ("/v1/chats/{chat}/messages?after=2", 1 + 2),
        ("/v1/chats/{chat}/timeline", 8 + 2 * 2),
        ("/v1/chats/{chat}/export", 4 + 2 * 20 + 2 * 2),
        ("/v1/sync?since={since}", 4 + 4 + 1 + 2 + 2),  # the request, its last step, the chats, the text, the response
    ],
)
async def test_a_read_of_two_kib_by_a_member_of_four_chats_is_charged_for_its_size(path, units):
    quotas = metered_quotas()
    api = InMemoryApi(quotas=quotas)
    service = api.service
    await service.begin()
    for name in "abc":
        await service.do(commands.CreateChat(service.ann, name, name))
    (message_id,) = await service.say("a" * 2 * KIB, txn_id="long")

    await call(api.app, "GET", path.format(chat=service.chat, since=message_id - 1), user=str(service.ann))
    assert list(quotas.reads.rate.units.values()) == [units]


@pytest.mark.parametrize("path", ["/v1/chats/{chat}/export", "/v1/sync"])
async def test_a_later_step_of_a_read_may_wait_for_a_whole_timeout(path, autojump_clock):
    quotas = limited(0, 0.0, reads=(costs.READ.units, 3.0))
    api = InMemoryApi(quotas=quotas)
    await api.service.begin()
    await call(api.app, "GET", path.format(chat=api.service.chat), user=str(api.service.ann))
    assert trio.current_time() >= 3.0 > quotas.wait_s


async def test_all_tokens_of_a_user_share_one_quota_except_for_the_revocations_of_a_login():
    quotas = metered_quotas()
    api = InMemoryApi(quotas=quotas)
    for name in ("ann", "bob"):
        _, login = await api.register(name)
        program = (await api.ask(login, "POST", "/v1/tokens", {"label": "a"})).json["token"]
        for token in (program, login):
            await api.ask(token, "DELETE", "/v1/sessions/1")
    assert list(quotas.writes.rate.units.values()) == [4, 41, 40, 41, 40]  # the first is the address
