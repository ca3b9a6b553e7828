"""A cluster that requires login rejects every request without a token."""

import pytest

from telegraft.impl.api.app import create_app
from telegraft.impl.api.openapi import OPERATIONS
from telegraft.impl.api.tests.asgi import call
from telegraft.impl.api.tests.fake_service import FakeCluster
from telegraft.impl.api.tests.minimal_requests import minimal_request
from telegraft.impl.api.tests.subscription_server import SubscribableService
from telegraft.impl.chat import commands

OPEN = {"registration", "status", "metrics", "livez", "readyz", "cluster_health", "openapi", "openapi_at_the_root"}
"""What anybody may ask."""


@pytest.fixture
async def service():
    subscribable = SubscribableService()
    await subscribable.begin()
    await subscribable.say("a confidential text")
    await subscribable.log_in()
    await subscribable.do(commands.SetAdministrator(subscribable.ann, subscribable.ann, is_one=True))
    return subscribable


@pytest.mark.parametrize("named", [True, False], ids=["as a member", "as nobody"])
async def test_requests_without_a_token_are_rejected(service, named):
    app = create_app(service, cluster=FakeCluster(), metrics=lambda: b"")
    user = str(service.ann) if named else None
    for operation in OPERATIONS:
        target, body, headers = minimal_request(operation, service.bob, service.chat)
        answer = await call(app, operation.method, target, body, user=user, headers=headers)

        status = answer.status
        if operation.endpoint == "send_many" and status == 200:
            status = answer.json["outcomes"][0]["status"]
        refusal = 403 if operation.endpoint in ("redeem_reset_code", "join_offer") else 401  # a secret, not a token
        assert status == (200 if operation.endpoint in OPEN else refusal), (operation.endpoint, answer)
        assert b"confidential" not in answer.body, operation.endpoint
