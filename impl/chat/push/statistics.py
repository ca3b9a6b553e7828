"""The counters of a node's push sender."""

import msgspec


class PushStatistics(msgspec.Struct):
    """The two gauges are 0 on all nodes but the leader."""

    subscriptions: int = 0
    unusable: int = 0  # those of them that this node's options rule out
    sent: int = 0  # requests that a push service accepted
    failed: int = 0  # all other requests
    abandoned: int = 0  # notifications that are not tried again
    dropped: int = 0  # subscriptions that a push service reported as gone
