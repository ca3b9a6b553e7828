"""Generates transaction ids."""

from itertools import count
from random import Random, SystemRandom

from telegraft.impl.client.forks import ProcessLocal, current_process

PREFIX_BITS = 128
"""The size of the random prefix, large enough to rule out collisions."""


def random_txn_id(rng: Random | None = None) -> str:
    bits = (rng or SystemRandom()).getrandbits(PREFIX_BITS)
    return f"{bits:0{PREFIX_BITS // 4}x}"


class TxnIds:
    """Makes ids from one random prefix and a counter. Such ids are adjacent in a node's database index; with a million
    stored ids, processing a fully random one costs about twice as much."""

    def __init__(self, rng: Random) -> None:
        self._creator = current_process()
        self._prefix = random_txn_id(rng)
        self._forked_prefix = ProcessLocal(random_txn_id)  # not from ``rng``, whose state all children share
        self._numbers = count(1)

    def __next__(self) -> str:
        prefix = self._prefix if current_process() == self._creator else self._forked_prefix.get()
        return f"{prefix}-{next(self._numbers)}"
