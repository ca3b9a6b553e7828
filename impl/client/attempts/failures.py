"""Collects the failed attempts of one call, so that its error names the cause at each node."""

from collections.abc import Iterable

from telegraft.impl.client.attempts.outcomes import Attempt

VAGUE_REASONS = ("failed", "connection-lost", "unreachable", "timeout")
"""The reasons that the client itself gives, from the most to the least informative. A node's own reason beats all."""


class Failures:
    """The latest meaningful failure at each URL."""

    def __init__(self) -> None:
        self._by_url: dict[str, Attempt] = {}

    def add(self, url: str, attempt: Attempt, *, is_cut_short: bool = False) -> None:
        """Record a failure. ``is_cut_short`` says that the call's deadline left the attempt less than its usual time.
        If it then timed out, that says nothing about the node, and an earlier cause is kept."""
        if not (is_cut_short and attempt.timed_out and url in self._by_url):
            self._by_url[url] = attempt

    def need_https(self, urls: Iterable[str]) -> bool:
        """Return whether all these URLs use plain HTTP at an HTTPS port, so that no retry can succeed."""
        return all(url in self._by_url and self._by_url[url].needs_https for url in urls)

    @property
    def reason(self) -> str:
        """The most informative reason code."""
        reasons = (attempt.reason for attempt in self._by_url.values())
        return min(reasons, key=lambda reason: VAGUE_REASONS.index(reason) if reason in VAGUE_REASONS else -1)

    def __str__(self) -> str:
        urls: dict[str, list[str]] = {}
        for url, attempt in sorted(self._by_url.items()):
            urls.setdefault(attempt.detail.removesuffix("."), []).append(url)
        return "; ".join(f"{detail} (at {', '.join(at)})" for detail, at in urls.items())
