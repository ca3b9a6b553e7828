"""The state browser: navigation by links, escaping, security headers, and rejection of foreign hosts."""

from collections.abc import Iterator
from typing import Any
from urllib.parse import parse_qs, quote, urlsplit

import httpx2
import pytest
import trio

from telegraft.model_checks.cli.state_browser import app as app_module
from telegraft.model_checks.cli.state_browser import page as page_module
from telegraft.model_checks.cli.state_browser.app import PortInUse, create_app, serve_browser
from telegraft.model_checks.cli.state_browser.page import url_for
from telegraft.model_checks.cli.state_browser.path_replay import StateBrowser, format_choices
from telegraft.model_checks.counterexamples.path_file import loads
from telegraft.model_checks.counterexamples.spec_introspection import ModelInstance
from telegraft.model_checks.counterexamples.tests import hostile, lock, paths
from telegraft.model_checks.counterexamples.tests.html_parser import Document, check_harmless
from telegraft.model_checks.counterexamples.tests.lock import Constants

BUGGY = ModelInstance("lock", lock, paths.BUGGY)
LOSSY = ModelInstance("lock", lock, paths.LOSSY)
HOSTILE = ModelInstance(hostile.ALL, hostile, hostile.Constants())
BASE = "http://127.0.0.1:8190"


def client(model: ModelInstance, base: str = BASE) -> httpx2.AsyncClient:
    return httpx2.AsyncClient(transport=httpx2.ASGITransport(app=create_app(StateBrowser(model))), base_url=base)


async def get(model: ModelInstance, url: str, status: int = 200) -> Document:
    async with client(model) as http:
        response = await http.get(url)
    assert response.status_code == status, response.text
    document = Document(response.text)
    check_harmless(document, scripts=len(document.of("script")))
    assert all(attrs.get("src") == "/explore.js" for attrs in document.of("script")), "no script in the page itself"
    return document


def at(model: ModelInstance, path: Any) -> str:
    return url_for(StateBrowser(model).choices_of(path))


def links(document: Document, kind: str) -> list[str]:
    return [str(attrs["href"]) for attrs in document.of("a", kind)]


# --- choosing --------------------------------------------------------------------------------------------------------


@pytest.mark.long
async def test_a_violation_is_reached_by_following_links() -> None:
    """Choose by what the page says an action is, five times, and the page says what is violated."""
    url = "/"
    for number, wanted in enumerate(("Ask(2, 1)", "Give(1, ", "Take(", "Use(1)", "Use(2)")):
        document = await get(BUGGY, url)
        assert len(document.of("a", "row")) == number + 1, "the diagram grows"
        titles = {str(attrs["title"]): str(attrs["href"]) for attrs in document.of("a", "choice")}
        (title,) = [title for title in titles if title.startswith(wanted)]
        url = titles[title]
    document = await get(BUGGY, url)
    words = document.words()
    assert "Violated: MutualExclusion (Dijkstra 1965), at step 5." in words
    assert "violates MutualExclusion" in words
    assert url == at(BUGGY, paths.two_holders())


async def test_each_choice_shows_its_effect() -> None:
    path = paths.walk(paths.BUGGY, *paths.two_holders().actions[:4])
    words = (await get(BUGGY, at(BUGGY, path))).words()
    assert "What can happen next: " in words
    assert "violates MutualExclusion" in words, "of Use(2), before it is taken"
    assert "reaches Server2Holds" in words
    assert "servers[2].role" in words


async def test_page_links_to_every_earlier_step() -> None:
    document = await get(BUGGY, at(BUGGY, paths.two_holders()))
    choices = StateBrowser(BUGGY).choices_of(paths.two_holders())
    assert links(document, "row") == [url_for(choices[: number + 1]) for number in range(6)]
    (back,) = [attrs for attrs in document.of("a") if attrs.get("id") == "back"]
    assert back["href"] == url_for(choices[:-1])
    assert not [attrs for attrs in (await get(BUGGY, "/")).of("a") if attrs.get("id") == "back"]


async def test_the_outcome_of_every_property_is_shown() -> None:
    document = await get(BUGGY, at(BUGGY, paths.two_holders()))
    rows = [attrs["class"] for attrs in document.of("tr") if attrs.get("class")]
    assert rows == ["violated", "violated", "holds", "holds", "holds", "reached", "holds"]


@pytest.mark.long
async def test_steps_that_loop_or_exceed_the_bounds_are_marked() -> None:
    words = (await get(LOSSY, at(LOSSY, paths.walk(paths.LOSSY, lock.Ask(2, 1))))).words()
    assert "leads back to the state of step" not in words
    used = paths.walk(paths.LOSSY, *(action for _ in range(2) for action in (lock.Use(1), lock.Leave(1))))
    words = (await get(LOSSY, at(LOSSY, used))).words()
    assert "leads outside the bound max_uses" in words
    outside = paths.walk(paths.LOSSY, *used.actions, lock.Use(1))
    assert "This state is outside the bound max_uses" in (await get(LOSSY, at(LOSSY, outside))).words()


@pytest.mark.long
async def test_a_step_back_to_a_state_of_the_path_is_reported() -> None:
    path = paths.walk(paths.LOSSY, lock.Ask(2, 1), lock.Drop(paths.REQUEST))
    assert "leads back to the state of step 1" in (await get(LOSSY, at(LOSSY, path))).words()


# --- sharing ---------------------------------------------------------------------------------------------------------


async def test_the_shared_link_leads_to_the_same_page_and_notices_a_change(monkeypatch: pytest.MonkeyPatch) -> None:
    document = await get(BUGGY, at(BUGGY, paths.two_holders()))
    (share,) = [str(attrs["href"]) for attrs in document.of("a") if attrs.get("id") == "share"]
    assert parse_qs(urlsplit(share).query).keys() == {"path", "at"}
    assert (await get(BUGGY, share)).words() == document.words()
    changed = BUGGY._replace(constants=paths.BUGGY._replace(forgets_log=True, keeps_token=False))
    await get(changed, share, status=400)
    refused = await get(BUGGY, share[:-1] + ("0" if share[-1] != "0" else "1"), status=400)
    assert "the specification has changed since this link was made" in refused.words()


async def test_the_file_of_a_path_can_be_replayed() -> None:
    choices = format_choices(StateBrowser(BUGGY).choices_of(paths.two_holders()))
    async with client(BUGGY) as http:
        response = await http.get(f"/path.json?path={choices}")
    assert response.headers["content-type"] == "application/json"
    assert response.headers["content-disposition"] == 'attachment; filename="path.json"'
    assert loads(response.content, lambda name: BUGGY) == (BUGGY, paths.two_holders())


async def test_every_link_of_the_toolbar_is_served() -> None:
    document = await get(BUGGY, at(BUGGY, paths.two_holders()))
    targets = [str(attrs["href"]) for attrs in document.of("a") if "at=" in str(attrs["href"])]
    assert len(targets) == 3, "the link, the trace and the file"
    async with client(BUGGY) as http:
        assert [(await http.get(target)).status_code for target in targets] == [200] * 3


async def test_the_trace_of_a_path_is_the_whole_page_with_its_own_policy() -> None:
    choices = format_choices(StateBrowser(BUGGY).choices_of(paths.two_holders()))
    async with client(BUGGY) as http:
        response = await http.get(f"/story.html?path={choices}")
    assert "script-src 'sha256-" in response.headers["content-security-policy"]
    assert "frame-ancestors 'none'" in response.headers["content-security-policy"]
    assert len(Document(response.text).of("article")) == 6


# --- why not ---------------------------------------------------------------------------------------------------------


@pytest.mark.long
@pytest.mark.parametrize(
    ("action", "explanation"),
    [
        ("Use(2)", "Use(2) is not enabled; the guard that failed: server has the token."),
        ("Ask(2, 1)", "Ask(2, 1) is enabled."),
        ("Usee(2)", "no action is named Usee: did you mean Use?"),
        ("Use(<script>)", "cannot be read"),
        ("9" * 4001, "an action has at most 4,000 characters"),
    ],
)
async def test_query_explains_whether_an_action_is_enabled(action: str, explanation: str) -> None:
    assert explanation in (await get(BUGGY, f"/?path=0&why={quote(action, safe='')}")).words()


async def test_disabled_actions_are_listed_with_their_guards() -> None:
    document = await get(BUGGY, "/")
    words = document.words()
    assert "server uses the token" in words
    assert "Leave(1)" in words


# --- hostile input ---------------------------------------------------------------------------------------------------


@pytest.mark.long
async def test_markup_in_a_specification_is_escaped() -> None:
    for url in ("/", "/?path=0.0.0.0", "/?path=0.0.0.0.0.0&why=" + quote(hostile.ALL, errors="replace")):
        document = await get(HOSTILE, url)
        assert len(document.of("script")) == 1


NO_PATHS = ["x", "0.", ".0", "-1", "0..1", "0.x", "0 1", "٠", "0.99999999", "1e3", "<b>", "0\x00", "0\n"]


@pytest.mark.long
@pytest.mark.parametrize("path", NO_PATHS)
async def test_an_invalid_path_is_rejected(path: str) -> None:
    assert "Invalid path" in (await get(BUGGY, f"/?path={quote(path)}", status=400)).words()


@pytest.mark.parametrize("page", ["/", "/story.html", "/path.json"])
async def test_choices_that_are_not_there_are_rejected(page: str) -> None:
    assert "there is no initial state 1: there are 1" in (await get(BUGGY, f"{page}?path=1", 400)).words()
    assert "step 1 of the path chooses action 99" in (await get(BUGGY, f"{page}?path=0.99", 400)).words()
    assert "chooses action 2, and 2 are enabled there" in (await get(BUGGY, f"{page}?path=0.2", 400)).words()
    long = ".".join("0" for _ in range(1002))
    assert "more than 1,000 steps" in (await get(BUGGY, f"{page}?path={long}", 400)).words()


@pytest.mark.long
@pytest.mark.parametrize(
    ("host", "answered"),
    [
        ("127.0.0.1:8190", True),
        ("127.0.0.1", True),
        ("localhost:8190", True),
        ("LOCALHOST:1", True),
        ("[::1]:8190", True),
        ("[::1]", True),
        ("evil.example", False),
        ("evil.example:8190", False),
        ("127.0.0.1.evil.example:8190", False),
        ("localhost.evil.example", False),
        ("127.0.0.1:8190@evil.example", False),
        ("evil.example#127.0.0.1:8190", False),
        ("127.0.0.1:", False),
        ("127.0.0.1:x", False),
        ("0.0.0.0:8190", False),
        ("", False),
    ],
)
@pytest.mark.parametrize("page", ["/", "/path.json?path=0", "/explore.js", "/nothing"])
async def test_only_the_loopback_is_answered(host: str, answered: bool, page: str) -> None:
    async with client(BUGGY) as http:
        response = await http.get(page, headers={"host": host})
    assert (response.status_code != 421) == answered
    assert "content-security-policy" in response.headers
    if not answered:
        assert "lock" not in response.text


async def test_two_hosts_and_no_host_are_not_answered() -> None:
    def scope(*hosts: bytes) -> dict[str, Any]:
        return {"headers": [(b"host", host) for host in hosts]}

    assert app_module.is_loopback(scope(b"localhost"))
    assert not app_module.is_loopback(scope())
    assert not app_module.is_loopback(scope(b"localhost", b"evil.example"))
    assert not app_module.is_loopback(scope(b"\xff"))


@pytest.mark.parametrize("method", ["POST", "PUT", "DELETE", "PATCH", "OPTIONS"])
async def test_writing_methods_are_rejected(method: str) -> None:
    async with client(BUGGY) as http:
        response = await http.request(method, "/")
    assert response.status_code == 405


PAGES = ["/", "/story.css", "/explore.css", "/explore.js", "/nothing", "/?path=x", "/../etc/passwd"]


@pytest.mark.parametrize("url", PAGES)
async def test_every_answer_carries_the_headers(url: str) -> None:
    async with client(BUGGY) as http:
        response = await http.get(url)
    assert response.headers["content-security-policy"] == app_module.POLICY
    assert response.headers["x-content-type-options"] == "nosniff"
    assert response.headers["cache-control"] == "no-store"
    assert "unsafe" not in app_module.POLICY


class Failing:
    """A specification whose step has a bug."""

    def __getattr__(self, name: str) -> Any:
        return getattr(lock, name)

    def step(self, constants: Constants, state: lock.State, action: Any) -> lock.State:
        if isinstance(action, lock.Use):
            raise KeyError("<b>no such server</b>")
        return lock.step(constants, state, action)


@pytest.mark.long
async def test_a_specification_that_fails_is_reported() -> None:
    browser = StateBrowser(BUGGY)
    browser.model = BUGGY._replace(specification=Failing())
    async with httpx2.AsyncClient(transport=httpx2.ASGITransport(app=create_app(browser)), base_url=BASE) as http:
        response = await http.get("/")
    assert response.status_code == 500
    assert "The specification raised KeyError: " in Document(response.text).words()
    assert "<b>" not in response.text


class Several:
    """A specification with many initial states and many actions."""

    def __getattr__(self, name: str) -> Any:
        return getattr(lock, name)

    def initial(self, constants: Constants) -> Iterator[lock.State]:
        start = next(lock.initial(constants))
        yield start
        yield start._replace(messages=(lock.Request(2, 1),))

    def actions(self, constants: Constants, state: lock.State) -> list[Any]:
        return list(lock.actions(constants, state)) * 3


@pytest.mark.long
async def test_several_initial_states_are_offered(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(page_module, "MAX_NEXT_STEPS", 4)
    model = BUGGY._replace(specification=Several())
    document = await get(model, "/")
    assert "2 initial states: where to begin?" in document.words()
    assert links(document, "choice") == ["/?path=0", "/?path=1"]
    document = await get(model, "/?path=1")
    assert len(document.of("a", "choice")) == 4
    assert "more are not shown" in document.words()


# --- on a port -------------------------------------------------------------------------------------------------------


async def test_browser_serves_on_loopback_until_shutdown() -> None:
    urls: list[str] = []
    started, shutdown = trio.Event(), trio.Event()

    def begin(url: str) -> None:
        urls.append(url)
        started.set()

    async with trio.open_nursery() as nursery:

        async def run() -> None:
            await serve_browser(StateBrowser(BUGGY), 0, started=begin, shutdown=shutdown)

        nursery.start_soon(run)
        with trio.fail_after(120):
            await started.wait()
            async with httpx2.AsyncClient(base_url=urls[0]) as http:
                response = await http.get("/")
                assert response.status_code == 200
                evil = await http.get("/", headers={"host": "evil.example"})
                assert evil.status_code == 421
            port = int(urls[0].rpartition(":")[2])
            with pytest.raises(PortInUse, match="choose another with --port"):
                await serve_browser(StateBrowser(BUGGY), port, started=begin)
        shutdown.set()
    assert urls[0].startswith("http://127.0.0.1:")
