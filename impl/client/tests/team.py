"""An in-memory service that requires login, with clients for its users."""

from contextlib import asynccontextmanager
from datetime import UTC, datetime

import httpx2

from telegraft.impl.api.app import create_app
from telegraft.impl.api.tests.asgi import call
from telegraft.impl.api.tests.subscription_server import SubscribableService
from telegraft.impl.client.client import Client
from telegraft.impl.node.environment import Environment

OLD, NEW = "correct horse", "battery staple"
NOW = datetime(2030, 1, 1, tzinfo=UTC)


@asynccontextmanager
async def team():
    """Yield the service and clients for nobody, for Ann, who is the administrator, and for Bob."""
    service = SubscribableService()
    await service.begin()
    environment = Environment(password_cost=(1, 8), clock_ms=lambda: int(NOW.timestamp() * 1000))
    service.app = create_app(service, environment=environment)
    async with Client(["http://node"], transport=httpx2.ASGITransport(service.app)) as nobody:
        for user_id in (service.ann, service.bob):
            await nobody.as_user(user_id).set_password("", OLD)
        await nobody.as_user(service.ann).set_administrator(service.ann)
        ann = await nobody.log_in("ann", OLD)
        await ann.set_registration(True)
        yield service, nobody, ann, await nobody.log_in("bob", OLD)


async def get(service, client, path):
    return await call(service.app, "GET", path, user=None, headers={"Authorization": f"Bearer {client.token}"})
