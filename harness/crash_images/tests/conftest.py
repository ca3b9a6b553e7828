"""Lets a search run in virtual time."""

import pytest
import trio


@pytest.fixture
def without_threads(monkeypatch):
    async def at_once(function, *arguments, **options):  # the clock would jump while a thread works
        return function(*arguments)

    monkeypatch.setattr(trio.to_thread, "run_sync", at_once)
