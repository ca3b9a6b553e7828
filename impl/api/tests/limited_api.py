"""An API with quotas, and requests to it."""

from telegraft.impl.api.quotas import Quotas
from telegraft.impl.api.rate_limiter import RateLimiter
from telegraft.impl.http.problems import TOO_MANY_REQUESTS, TOO_MANY_WRITES
from telegraft.impl.runtime.config import DEFAULT_WRITES_PER_S

SEND, TEXT = "/v1/chats/9/messages/t", b'{"text":"a"}'
ANN, BOB = "7", "8"


def limited(burst, refill_s, *, reads=(0, 0.0)):
    quotas = Quotas(DEFAULT_WRITES_PER_S)
    quotas.writes.rate = RateLimiter(burst, refill_s, TOO_MANY_WRITES)
    quotas.reads.rate = RateLimiter(*reads, TOO_MANY_REQUESTS)
    return quotas


def weight_in_flight(quota):
    return sum(quota._in_flight.values())
