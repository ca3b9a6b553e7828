"""A replacement for the ``Setup`` of a workload that needs no cluster."""

from collections import Counter
from itertools import count

from telegraft.harness.bench.load.cluster import Endpoints

ENDPOINTS = Endpoints((1, 2, 3), (("127.0.0.1", 1), ("127.0.0.1", 2), ("127.0.0.1", 3)), leader=0)


class FakeSetup:
    def __init__(self):
        self._ids = count(1)
        self.tokens = {}
        self.usernames = {}
        self.lengths = Counter()

    async def new_account(self):
        user = next(self._ids)
        self.tokens[user] = f"token{user}"
        self.usernames[user] = f"user{user}"
        return user

    async def shared_accounts(self, number):
        return [await self.new_account() for _ in range(number)]

    async def chat_of(self, users):
        return next(self._ids)

    async def send(self, user, chat, text):
        self.lengths[chat] += 1
        return self.lengths[chat]

    async def webhook(self, user, chat, label):
        return f"webhook{user}"

    async def fill(self, chat, users, texts):
        return [await self.send(users[0], chat, text) for text in texts]
