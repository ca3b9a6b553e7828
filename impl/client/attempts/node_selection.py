"""Chooses the node for a client's next request.

A client may reach nodes at other addresses than they advertise, such as through a proxy, so it uses only the URLs that
it was given. Every response names the leader's id, which is matched to a URL through the given mapping or through the
ids that nodes have reported. Failing that, the leader's advertised address is used if it is among the given URLs.

Followers forward requests, so going to the leader only saves a hop. After a failure, the next attempt goes to the
reported leader, unless that has already failed in this call, and otherwise to the next node in round-robin order.

A client with *readers* has a second selector for reads, which lists the readers first and ignores the leader.
"""

from collections.abc import Callable, Mapping, Sequence
from random import Random
from urllib.parse import urlsplit

import httpx2

from telegraft.impl.client.errors import Unsendable

READER_RETURN_S = 30.0
"""The interval at which a client's reads return to its first reader, if a failure has moved them."""

SILENT_NODE_S = 10.0
"""How long a client stays with a working node rather than return to a leader at which an attempt timed out."""


class NodeSelector:
    """Chooses which of a cluster's node URLs a client tries next. ``current`` is the one to try first."""

    def __init__(self, nodes: Sequence[str] | Mapping[int, str]) -> None:
        """Take a list of base URLs, or a mapping from node id to base URL. Raises ``ValueError`` if it is empty or
        invalid."""
        if isinstance(nodes, str):
            raise Unsendable(f"pass the nodes as a list of URLs, not as the string {_without_login(nodes)!r}")
        self._url_of = {node_id: _base(url) for node_id, url in nodes.items()} if isinstance(nodes, Mapping) else {}
        self._ids_given = bool(self._url_of)
        given = self._url_of.values() if isinstance(nodes, Mapping) else map(_base, nodes)
        self.urls = tuple(dict.fromkeys(given))
        for url in self.urls:
            if not _is_address(url):
                raise Unsendable(f"{_without_login(url)!r} is not a node URL; expected the form http://127.0.0.1:8101")
        if not self.urls:
            raise Unsendable("a client needs the URL of at least one node, such as http://127.0.0.1:8101")
        self.current = self.urls[0]
        self._silent_until: dict[str, float] = {}

    def record_timeout(self, url: str, now: float) -> None:
        self._silent_until[url] = now + SILENT_NODE_S

    def record_reply(self, url: str, leader: str | None, now: Callable[[], float]) -> None:
        """Select the leader that the node at ``url`` has reported, or else that node."""
        self.current = leader or url
        if leader in self._silent_until and now() < self._silent_until[leader]:
            self.current = url  # perhaps only this client cannot reach the leader

    def id_of(self, url: str) -> int:
        """Return the id of the node at a URL; 0 if unknown."""
        return next((node_id for node_id, known in self._url_of.items() if known == url), 0)

    def url_of(self, node_id: int) -> str | None:
        """Return the URL of a node; None if unknown."""
        return self._url_of.get(node_id)

    def learn(self, url: str, node_id: int) -> None:
        """Record that the node at ``url`` reported this id, unless the client was given an explicit mapping."""
        if self._ids_given or self._url_of.get(node_id) == url or url not in self.urls:
            return
        others = {known: at for known, at in self._url_of.items() if at != url}
        self._url_of = others | {node_id: url}  # replaced, because other threads may be iterating over it

    def leader(self, leader_id: int, leader_url: str) -> str | None:
        """Return the URL at which to reach the leader with this id and advertised address; None if unknown."""
        known = self._url_of.get(leader_id)
        if known is not None:
            return known
        advertised = _base(leader_url)
        return advertised if advertised in self.urls and not self._ids_given else None

    def after(self, failed: str, leader: str | None, failed_in_call: set[str]) -> str:
        """Return the URL to try after a request to ``failed`` has failed: the leader's, or else the next untried one.
        The set of URLs already tried, ``failed_in_call``, is cleared once it contains every node."""
        if leader is not None and leader not in failed_in_call:
            return leader
        if len(failed_in_call) >= len(self.urls):
            failed_in_call.clear()
        start = self.urls.index(failed) + 1
        ring = self.urls[start:] + self.urls[:start]
        return next((url for url in ring if url not in failed_in_call), ring[0])


class ReaderSelector(NodeSelector):
    """Chooses the node for a read: the ``readers`` in a random order, then the ``others``."""

    def __init__(self, readers: Sequence[str], others: Sequence[str], rng: Random) -> None:
        self.readers = NodeSelector(readers).urls
        super().__init__([*rng.sample(self.readers, len(self.readers)), *others])
        self._return_at = 0.0

    def return_if_due(self, now: float) -> None:
        """Select the first reader again, at most every ``READER_RETURN_S``."""
        if now >= self._return_at:
            self.current = self.urls[0]
            self._return_at = now + READER_RETURN_S


def _without_login(url: str) -> str:
    """Mask all that may be a password in a malformed URL."""
    return "***@" + url.rpartition("@")[2] if "@" in url else url


def _base(url: str) -> str:
    return url.rstrip("/")


def _is_address(url: str) -> bool:
    """Return whether this is an HTTP or HTTPS URL with a host and a valid port, if any."""
    try:
        httpx2.URL(url)  # unlike ``urlsplit``, it refuses a line break
        parts = urlsplit(url)
        return parts.scheme in ("http", "https") and bool(parts.hostname) and parts.port != 0
    except ValueError, httpx2.InvalidURL:
        return False
