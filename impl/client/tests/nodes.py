"""Several servers of one chat service that stand in for nodes in subscription tests."""

from contextlib import asynccontextmanager
from functools import partial

import trio

from telegraft.impl.api.app import create_app
from telegraft.impl.api.tests.subscription_server import SubscribableService
from telegraft.impl.chat.commands import CreateUser
from telegraft.impl.chat.store.epochs import Epoch
from telegraft.impl.http.server import serve


class Nodes:
    """Servers that can be stopped, and started again at the same address."""

    def __init__(self, nursery):
        self.service = SubscribableService()
        self.urls = []
        self._nursery = nursery
        self._ends = {}

    async def begin(self):
        await self.service.begin()
        self._nursery.start_soon(self.service.subscriptions.run)
        self._nursery.start_soon(self.service.subscriptions.presence.run)

    async def restore(self):
        """Replace the service of the stopped nodes with one that is restored to the state after ``begin``."""
        self.service = service = SubscribableService()
        await self.begin()
        service.machine.progress.epochs = (Epoch(service.machine.last_id, 0),)
        service.now_ms += 1000
        await service.do(CreateUser("t", "first"))

    async def start(self, address="127.0.0.1:0"):
        end, address = await self._nursery.start(self._serve, address)
        self._ends[address] = end
        if f"http://{address}" not in self.urls:
            self.urls.append(f"http://{address}")

    async def _serve(self, address, task_status):
        async with trio.open_nursery() as nursery:
            address = await nursery.start(partial(serve, create_app(self.service), address))
            task_status.started((nursery.cancel_scope, address))

    async def restart(self, number):
        await self.start(self.urls[number].removeprefix("http://"))

    def stop(self, number):
        self._ends[self.urls[number].removeprefix("http://")].cancel()


@asynccontextmanager
async def serving(count=1):
    """Some nodes, with a chat of ann and bob."""
    async with trio.open_nursery() as nursery:
        nodes = Nodes(nursery)
        await nodes.begin()
        for _ in range(count):
            await nodes.start()
        yield nodes
        nursery.cancel_scope.cancel()
