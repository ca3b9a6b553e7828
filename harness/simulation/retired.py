"""Names the workloads, calls and checks that saved plans and verdicts may have, but that the simulator no longer runs.

A saved failure of a retired check is unknown if the other checks pass. A replay learns of that failure from the
campaign's verdict.json, so a plan that is copied out of that folder can be valid.
"""

RETIRED_WORKLOADS = frozenset(
    {
        "addresses",
        "applier",
        "bootstrap",
        "chat-rules",
        "clocks",
        "comparisons",
        "data-directory",
        "direct-forwards",
        "downloads",
        "health",
        "http-clients",
        "ids",
        "lineages",
        "links",
        "log-guard",
        "log-reader",
        "log-repair",
        "log-rules",
        "log-writer",
        "logins",
        "lost-responses",
        "maintenance",
        "peer-credentials",
        "peer-streams",
        "quotas",
        "real-disk",
        "renewals",
        "required-login",
        "restores",
        "routes",
        "shared-entries",
        "snapshot-pace",
        "snapshot-store",
        "snapshots",
        "state-machines",
        "trace-files",
        "upgrades",
        "write-ahead-log",
    }
)
"""A plan that names one of these still runs its cluster. It is never valid, because it may be a saved failure."""

RETIRED_CHECKS = frozenset(
    {
        "api-description",
        "backup",
        "compaction",
        "cross-site",
        "dispatcher",
        "early-query",
        "election-timer",
        "equal-responses",
        "fast-path",
        "leader-timer",
        "login-throttle",
        "markdown",
        "needless-snapshot",
        "needless-step-down",
        "request-cost",
        "snapshot-alarm",
        "snapshot-delay",
        "snapshot-statistics",
        "state-machine-use",
        "webhook",
        "websocket",
        "wrong-accounting",
        "wrong-admission",
        "wrong-effect",
        "wrong-forward",
        "wrong-health",
        "wrong-metric",
        "wrong-retry",
        "wrong-setting",
        "wrong-sharing",
    }
)
"""By property. The replay of a saved failure of one of these is never valid, because nothing looks for it again."""

REMAINDERS = {
    "direct-forwards": "direct-forwarding",
    "routes": "api-routes",
    "logins": "api-logins",
    "quotas": "api-quotas",
}
"""The workload that has the steps of a retired one that concern the whole cluster."""

REPLACED_CALLS = {"delete_deprecated": "delete_once"}
"""The visitors' call that has the effect of one whose route is gone."""


def current_calls(visits: dict[str, int]) -> dict[str, int]:
    """Return the weights of a plan's calls under their current names."""
    return {REPLACED_CALLS.get(name, name): weight for name, weight in visits.items()}


def runnable(workloads: dict[str, int]) -> dict[str, int]:
    """Return a plan's workloads with their steps, leaving out what is retired."""
    renamed = {REMAINDERS.get(name, name): steps for name, steps in workloads.items()}
    return {name: steps for name, steps in renamed.items() if name not in RETIRED_WORKLOADS}
