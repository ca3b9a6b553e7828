"""Passwords and tokens are stored only as hashes, and are verified in full."""

import json
from base64 import urlsafe_b64decode

import pytest

from telegraft.impl.api.app import create_app
from telegraft.impl.api.auth import passwords
from telegraft.impl.api.tests.asgi import call
from telegraft.impl.api.tests.in_memory_service import InMemoryService
from telegraft.impl.node.environment import Environment

PASSWORD = "Ünter den \N{SNOWMAN} 9 " + "x" * 240 + "Y"


@pytest.fixture
def cheap_hashes(monkeypatch):
    monkeypatch.setattr(passwords, "MEMORY_KIB", 8)
    monkeypatch.setattr(passwords, "TIME_COST", 1)
    passwords._hasher.cache_clear()
    yield
    passwords._hasher.cache_clear()


@pytest.mark.long
async def test_passwords_are_hashed_slowly_and_each_with_its_own_salt():
    """With the least that OWASP's recommendations for argon2id allow."""
    one, two = [await passwords.Passwords(Environment()).hashed("correct horse") for _ in range(2)]
    assert one.startswith("$argon2id$v=19$m=19456,t=2,p=1$")
    assert one != two


async def test_only_digests_are_kept_and_all_of_a_password_counts(cheap_hashes):
    service = InMemoryService()
    app = create_app(service)

    async def ask(path, **body):
        return await call(app, "POST", path, json.dumps(body).encode(), user=None)

    assert (await ask("/v1/users", username="ann", password=PASSWORD)).status == 201
    for wrong in (
        PASSWORD[:-1],
        PASSWORD[:-1] + "y",
        PASSWORD.lower(),
        PASSWORD.replace("Ü", "U"),
        f" {PASSWORD[:-1]}",
    ):
        assert (await ask("/v1/sessions", username="ann", password=wrong)).status == 401
    tokens = [(await ask("/v1/sessions", username="ann", password=PASSWORD)).json["token"] for _ in range(3)]
    secrets = {token.split("_", 2)[2] for token in tokens}
    assert [len(urlsafe_b64decode(secret + "=")) * 8 for secret in secrets] == [256] * 3
    with service.machine.open_snapshot() as snapshot:
        kept = b"".join(snapshot.blocks())
    assert not [secret for secret in (PASSWORD, *secrets) if secret.encode() in kept]
