"""Simulates the lock service: telegraft harness simulate --service docs/examples/lock_simulation.py"""

from lock import Locks
from lock_v2 import LocksV2

from telegraft.simulation import Client, Service

TTLS_MS = {"short": 100, "medium": 500, "long": 90_000}


async def use_lock(client: Client) -> None:
    name, ttl_ms = client.random.choice(list(TTLS_MS.items()))
    before = await client.query(name)
    lease = await client.execute({"acquire": name, "owner": f"client {client.number}", "ttl_ms": ttl_ms})
    assert before is None or lease["token"] > before["token"], "fencing tokens must grow"

    if client.version >= 2:
        lease = await client.execute({"renew": name, "token": lease["token"], "ttl_ms": ttl_ms})
    await client.sleep(client.random.choice([0, 0.2]))  # the lease may expire meanwhile
    holder = await client.query(name)
    if holder is not None and holder != lease:
        assert holder["expires_ms"] - ttl_ms >= lease["expires_ms"], "a lock must have one owner at a time"

    await client.execute({"release": name, "token": lease["token"]})
    assert holder == lease, "only the holder may release a lock"


def tokens_are_unique(locks: Locks) -> bool:
    return len({lease["token"] for lease in locks.leases.values()}) == len(locks.leases)


service = Service(Locks, use_lock, invariants=[tokens_are_unique], upgrade=LocksV2)
