"""The concatenated pages of a list equal the entire list."""

import pytest

from telegraft.impl.api.app import create_app
from telegraft.impl.api.tests.asgi import call
from telegraft.impl.api.tests.fake_service import FakeService
from telegraft.impl.chat import commands

IDS = (3, 5, 2**63 - 2)

LISTS = {
    "/v1/sessions": ("items", commands.Sessions(tuple(commands.Session(n, 7, "", "", 0, 0) for n in IDS), 0)),
    "/v1/chats/9/roles": ("moderators", commands.Roles(2, IDS, 5)),
    "/v1/state-machine/digests": (
        "items",
        commands.CustomDigests(tuple(commands.CustomDigest(n, "", "") for n in IDS)),
    ),
}


@pytest.mark.parametrize("limit", [1, 2, 3, 4])
@pytest.mark.parametrize("path", LISTS)
async def test_consecutive_pages_equal_the_whole_list(path, limit):
    name, reply = LISTS[path]
    app = create_app(FakeService(lambda command: reply))
    whole = (await call(app, "GET", path)).json
    assert len(whole[name]) == len(IDS)
    assert "next" not in whole  # without the new arguments the response is that of earlier releases
    found, after = [], 0
    while after is not None:
        page = (await call(app, "GET", f"{path}?after={after}&limit={limit}")).json
        assert len(page[name]) <= limit
        found += page[name]
        after = page["next"]
    assert found == whole[name]
