"""The operator of the day: the commands `telegraft member` and `telegraft transfer`, on any node that answers.

A command that fails is repeated until it succeeds, as an operator would who knows that the cluster is in trouble.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from typing import Any, TypeVar

import httpx2
import trio

from impl.cli.members import Group, member_of
from impl.client.operator import NodeApi, OperatorError

PAUSE_S = 0.2

Result = TypeVar("Result")


class Operator:
    """``urls`` returns the nodes that may answer now. No method has a time limit of its own: the caller sets one."""

    def __init__(self, http: httpx2.AsyncClient, urls: Callable[[], Sequence[str]]) -> None:
        self._http = http
        self._urls = urls
        self.last_words = "no node was up"
        """The error of the last command that failed."""

    async def group(self) -> dict[str, Any]:
        """The group as its leader sees it."""
        return await self._persist(lambda group: group.look())

    async def add(self, url: str) -> None:
        """Make the node at this address a voter, once it has caught up."""
        await self._persist(lambda group: group.add(url, learner=False))

    async def remove(self, node: int) -> None:
        """Take a node out of the group."""

        async def remove(group: Group) -> None:
            if member_of(await group.look(), node) is not None:  # an earlier attempt may have removed it
                await group.remove(node)

        await self._persist(remove)

    async def transfer(self, target: int) -> None:
        """Hand leadership over until the target leads."""
        while (await self.group())["leader_id"] != target:
            await self._persist(lambda group: group.transfer(target))

    async def _persist(self, command: Callable[[Group], Awaitable[Result]]) -> Result:
        while True:
            for url in self._urls():
                try:
                    return await command(Group(NodeApi(url, self._http), lambda words: None))
                except OperatorError as error:
                    self.last_words = str(error)
            await trio.sleep(PAUSE_S)
