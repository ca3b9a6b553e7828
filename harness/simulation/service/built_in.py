"""The service of ordinary campaigns. Each result depends on all earlier commands and their contexts."""

from functools import partial
from zlib import crc32

from telegraft.harness.simulation.service.definition import Client, Service
from telegraft.impl.embedded.machine import Context
from telegraft.state_machine import Refused


class Checksum:
    """A running checksum of the commands."""

    def __init__(self, *, refuses_empty: bool = False) -> None:
        self._value = 0
        self._refuses_empty = refuses_empty

    def apply(self, command: bytes, context: Context) -> int:
        if not command and self._refuses_empty and context.version > 1:
            raise Refused("the command is empty")
        self._value = crc32(command + repr(context).encode(), self._value)
        return self._value

    def query(self, _: None) -> int:
        return self._value

    def snapshot(self) -> bytes:
        return self._value.to_bytes(4)

    def restore(self, snapshot: bytes) -> None:
        self._value = int.from_bytes(snapshot)

    def state_digest(self) -> int:
        return self._value


async def _write_and_read(client: Client) -> None:
    await client.execute(client.random.randbytes(client.random.choice((0, 8, 8, 500))))
    await client.query(consistency=client.random.choice(("linearizable", "linearizable", "lease", "stale")))


SERVICE = Service(Checksum, _write_and_read, upgrade=partial(Checksum, refuses_empty=True))
