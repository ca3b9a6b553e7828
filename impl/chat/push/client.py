"""Builds, sends and counts the requests to push services (RFC 8030)."""

import math
from collections.abc import Callable, Mapping
from typing import Final, Protocol

import structlog
import trio

from telegraft.impl.chat.commands import PushSubscription
from telegraft.impl.chat.push.payload import Notification, encode_payload
from telegraft.impl.chat.push.responses import Response
from telegraft.impl.chat.push.settings import PushSettings
from telegraft.impl.chat.push.statistics import PushStatistics
from telegraft.impl.node.environment import Environment
from telegraft.impl.runtime.push_hosts import Destination, destination_of
lazy from telegraft.impl.chat.push.transport import HttpTransport, tls_context

REQUESTS_PER_SERVICE: Final = 8
"""The requests to one entry of ``push_hosts`` that may be open at once."""

REQUEST_TIMEOUT_S: Final = 10.0
"""The limit for a whole request, from the name lookup to the end of the response."""

TTL_S: Final = 24 * 3600
"""The age at which a message is no longer worth a notification."""

WARNING_INTERVAL_S: Final = 60.0

log = structlog.get_logger()


class Transport(Protocol):
    """The way to one push service; see ``telegraft.impl.chat.push.transport``."""

    async def post(self, destination: Destination, headers: Mapping[str, str], body: bytes) -> Response: ...
    async def aclose(self) -> None: ...


def _http_transports() -> Callable[[], Transport]:
    tls = tls_context()
    return lambda: HttpTransport(tls, REQUESTS_PER_SERVICE)


class PushClient:
    """A node's client for all push services. Creating it blocks, so do that before the node runs."""

    def __init__(
        self, settings: PushSettings, environment: Environment, now_ms: Callable[[], int], statistics: PushStatistics
    ) -> None:
        self.settings = settings
        self.statistics = statistics
        self._now_ms = now_ms
        self._thread = environment.thread_pool(1)
        new_transport = environment.push_transport or _http_transports()
        self._transports: dict[str, Transport] = {service: new_transport() for service in settings.hosts}
        self._warned_at = dict.fromkeys(settings.hosts, -math.inf)

    def now_s(self) -> float:
        """Return the cluster's Unix time."""
        return self._now_ms() / 1000

    async def push(self, subscription: PushSubscription, notification: Notification, *, is_minimal: bool) -> Response:
        """Make one attempt to push a notification. Raises ``ValueError`` if the subscription is not usable."""
        destination = destination_of(subscription.endpoint, self.settings.hosts)
        if destination is None:
            raise ValueError("push_hosts does not allow the endpoint")

        now_s = self.now_s()
        age_s = max(now_s - notification.activity.sent_at.timestamp(), 0)

        def sign_and_encrypt() -> tuple[str, bytes]:
            key = self.settings.key
            authorization = key.authorization(str(destination.origin), int(now_s))
            payload = encode_payload(notification, is_minimal=is_minimal)
            return authorization, key.encrypt(payload, subscription.p256dh, subscription.auth)

        authorization, body = await self._thread(sign_and_encrypt)
        # There is no Topic: Google's service delivers only one such push every three minutes, after the first 20.
        headers = {
            "Authorization": authorization,
            "Content-Encoding": "aes128gcm",
            "Content-Type": "application/octet-stream",
            "TTL": str(max(int(TTL_S - age_s), 1)),  # Microsoft's service refuses 0
            "Urgency": "high",  # a sleeping phone postpones anything less
        }

        response = Response(0, error="timed out")
        with trio.move_on_after(REQUEST_TIMEOUT_S):
            response = await self._transports[destination.service].post(destination, headers, body)
        self._count(destination.service, response)
        return response

    def _count(self, service: str, response: Response) -> None:
        if response.is_accepted:
            self.statistics.sent += 1
            return

        self.statistics.failed += 1
        now = trio.current_time()
        if not response.is_gone and now - self._warned_at[service] >= WARNING_INTERVAL_S:
            self._warned_at[service] = now
            log.warning("a push failed", service=service, why=response.describe())

    async def disconnect(self) -> None:
        for transport in self._transports.values():
            await transport.aclose()
