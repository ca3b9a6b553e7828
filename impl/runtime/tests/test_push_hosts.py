"""The list of push hosts, as a pure function. Nothing here opens a connection."""

from itertools import product
from urllib.parse import urlsplit

import httpx2
import pytest
from pydantic import AnyUrl

from telegraft.impl.runtime.push_hosts import BROWSER_SERVICES, checked_entry, destination_of

ENTRIES = [checked_entry(text) for text in ("Push.Example", "*.wild.example", "HTTP://127.0.0.1:8090/")]


@pytest.mark.parametrize(
    "endpoint",
    [
        "https://fcm.googleapis.com/fcm/send/a_b:C-d",
        "https://jmt17.google.com/fcm/send/a_b:C-d",
        "https://updates.push.services.mozilla.com/wpush/v2/gAAA=",
        "https://web.push.apple.com/QAbc",
        "https://wns2-par02p.notify.windows.com/w/?token=BQ%2bx%3d",
    ],
)
def test_default_list_allows_each_browser_with_its_url_unchanged(endpoint):
    destination = destination_of(endpoint, BROWSER_SERVICES)
    assert f"{destination.origin}{destination.target}" == endpoint
    assert destination_of(endpoint, ()) is None


@pytest.mark.parametrize(
    ("endpoint", "origin"),
    [
        ("HTTPS://PUSH.example:443/a", "https://push.example"),
        ("https://a.b.wild.example/@other.example", "https://a.b.wild.example"),
        ("http://127.0.0.1:8090/a", "http://127.0.0.1:8090"),
    ],
)
def test_listed_endpoint_gives_its_normal_origin(endpoint, origin):
    assert str(destination_of(endpoint, ENTRIES).origin) == origin


REFUSED = {
    "userinfo": ["https://push.example@other.example/", "https://a@push.example/", "https://push.example:443@a/"],
    "suffix": ["https://push.example.other.example/", "https://apush.example/", "https://a.push.example/"],
    "wildcard": [
        "https://wild.example/",
        "https://awild.example/",
        "https://a.wild.example.other.example/",
        "https://.wild.example/",
        "https://*.wild.example/",
    ],
    "port": ["https://push.example:8443/", "https://push.example:/", "https://push.example:65979/"],
    "scheme": ["http://push.example/", "http://push.example:443/", "//push.example/", "https:push.example/"],
    "origin": ["http://127.0.0.1:809/", "http://127.0.0.1/", "https://127.0.0.1:8090/", "http://127.1:8090/"],
    "delimiter": [f"https://other.example{mark}.wild.example/" for mark in ("\\", "#", "?", "/", "%2f", ";", "\0")],
    "unicode": ["https://pu\u017fh.example/", "https://push\u3002example/", "https://\u00e9.wild.example/"],
    "case folding": ["https://\u017f.wild.example/", "http\u017f://push.example/"],
    "path": ["https://push.example/\u00e9"],
    "space": [" https://push.example/", "https://push.example/\n", "https://push.example/ HTTP/1.1\r\nHost: a"],
    "form": ["", "https://push.example./", "https://push.example/a#b", "https://push.example/" + "a" * 2048],
}


@pytest.mark.parametrize("kind", REFUSED)
def test_endpoint_that_only_resembles_a_listed_one_is_refused(kind):
    assert [endpoint for endpoint in REFUSED[kind] if destination_of(endpoint, ENTRIES)] == []


def test_three_url_parsers_find_the_same_host_in_every_allowed_endpoint():
    pieces = ["push.example", ".wild.example", "other", ":443", *"@/\\?#\t["]
    endpoints = ["https://" + "".join(chosen) for chosen in product(pieces, repeat=4)]
    allowed = {endpoint: parts for endpoint in endpoints if (parts := destination_of(endpoint, ENTRIES))}
    assert len(allowed) > 50
    for endpoint, parts in allowed.items():
        assert {urlsplit(endpoint).hostname, httpx2.URL(endpoint).host, AnyUrl(endpoint).host} == {parts.origin.host}


@pytest.mark.parametrize(
    "text", ["", "*", "*example", "a:443", "https://a/b", "https://*.a", "http://a:70000", "\u00e9"]
)
def test_malformed_entry_is_refused(text):
    with pytest.raises(ValueError, match="not a host or an origin"):
        checked_entry(text)
