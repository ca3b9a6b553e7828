"""The workload ``bank-total``: transfers between the accounts that a system has created, and reads of all balances.

Clients only read until one of them has seen the accounts, so the history shows the total before its first transfer.
"""

import random
from contextlib import suppress
from typing import Any

from telegraft.harness.params.shape import ShapeRanges
from telegraft.harness.workloads.workload import BuiltInWorkload, Client, Request
lazy from linearizability.models.bank.balances import parse_balances

BANK_TOTAL = "bank-total"

ACCOUNTS = 8
"""Transfers use only this many accounts, the richest at the start, so that they conflict even in a large bank."""

MIN_ACCOUNTS = 3
"""Between two accounts, each transfer overwrites both balances, so a lost update can keep the total."""

READ_PERCENT = 30

SMALL_AMOUNT = 5

MAX_AMOUNT = 2**53
"""A bank that creates money may double it again and again. JavaScript has no larger integers."""

OVERDRAFT_SHARE = 0.1

READ = Request("read")


class Transfers(BuiltInWorkload):
    """``Client.pool.seen`` has the accounts in use, each with the whole part of the balance that was read last."""

    operations = ("read", "transfer")
    model = BANK_TOTAL
    partition_by = ""

    def shape_ranges(self) -> ShapeRanges:
        return {"keys": (MIN_ACCOUNTS, 4, 8, 16), "read_percent": (15, 30, 60)}

    def generate(self, client: Client) -> Request:
        balances = client.pool.seen
        percent = READ_PERCENT if client.shape.read_percent is None else client.shape.read_percent
        if not balances or client.rng.randrange(100) < percent:
            return READ

        funded = [account for account, balance in balances.items() if balance]
        if not funded or client.rng.random() < OVERDRAFT_SHARE:
            source = client.rng.choice(list(balances))
            return _transfer(client, source, balances[source] + 1)

        source = client.rng.choice(funded)
        return _transfer(client, source, _covered_amount(client.rng, balances[source]))

    def observe(self, client: Client, request: Request, reply: Any) -> None:
        if request == READ:
            with suppress(ValueError):  # the checker reports a malformed reply
                _remember(client, reply)

    def watch(self, client: Client) -> Request:
        return READ

    def read_request(self, key: Any) -> Request:
        return READ

    def update_request(self, client: Client, key: str) -> Request:
        balances = client.pool.seen
        if not balances:
            return READ

        # No read comes between the attempts, and the account that was the richest may be empty by now.
        richest = max(balances, key=balances.__getitem__)
        other = client.rng.choice(list(balances))
        return _transfer(client, client.rng.choice([richest, other]), 1)


def _covered_amount(rng: random.Random, balance: int) -> int:
    """Small amounts rarely get refused. Two large ones at once overdraw an account whose check is not isolated."""
    small = rng.randint(1, min(balance, SMALL_AMOUNT))
    return rng.choice([small, small, rng.randint(1, balance), balance // 2 + 1, balance])


def _transfer(client: Client, source: Any, amount: int) -> Request:
    target = client.rng.choice([account for account in client.pool.seen if account != source])
    return Request("transfer", value={"from": source, "to": target, "amount": amount})


def _remember(client: Client, reply: Any) -> None:
    found = {account: int(balance or 0) for account, balance in parse_balances(reply).items()}
    accounts = list(client.pool.seen)
    if not accounts and len(found) > 1:
        by_wealth = sorted(found, key=lambda account: (-found[account], str(account)))
        accounts = by_wealth[: max(client.shape.keys or ACCOUNTS, MIN_ACCOUNTS)]

    for account in accounts:
        client.pool.seen[account] = min(max(found.get(account, 0), 0), MAX_AMOUNT)
