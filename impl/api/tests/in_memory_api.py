"""The API on an in-memory chat, without threads and with cheap password hashes."""

import json

from telegraft.impl.api.app import create_app
from telegraft.impl.api.tests.asgi import call
from telegraft.impl.api.tests.subscription_server import SubscribableService
from telegraft.impl.http.header_formats import PROBLEM_PREFIX
from telegraft.impl.node.environment import Environment

PASSWORD = "correct horse"


async def _run_inline(function, *arguments):
    return function(*arguments)


def inline_environment(**fields):
    return Environment(
        password_cost=(1, 8), low_priority_thread=_run_inline, thread_pool=lambda _: _run_inline, **fields
    )


def problem_of(answer):
    """Return the name of a response's problem type, or "" for a success."""
    return answer.json["type"].removeprefix(PROBLEM_PREFIX) if answer.status >= 400 else ""


class InMemoryApi:
    def __init__(self, **options):
        self.service = SubscribableService()
        self.app = create_app(self.service, environment=inline_environment(), **options)

    async def ask(self, token, method, path, body=None, headers=()):
        credentials = {"Authorization": f"Bearer {token}"} if token else {}
        content = b"" if body is None else json.dumps(body).encode()
        return await call(self.app, method, path, content, user=None, headers=credentials | dict(headers))

    async def register(self, username):
        """Create a user with ``PASSWORD``, and return its id and the token of a login."""
        body = {"username": username, "password": PASSWORD}
        await self.ask("", "POST", "/v1/users", body)
        session = (await self.ask("", "POST", "/v1/sessions", body)).json
        return session["user_id"], session["token"]
