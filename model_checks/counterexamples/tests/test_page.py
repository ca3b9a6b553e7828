"""The HTML page of a trace is complete without JavaScript, escaped, well formed and deterministic."""

import base64
import hashlib
import os
import subprocess
import sys
from collections.abc import Callable
from functools import partial

import pytest

from linearizability.shared_output import formatting as markup
from telegraft.model_checks.counterexamples.annotated_trace import Trace, build_trace
from telegraft.model_checks.counterexamples.page import render, script
from telegraft.model_checks.counterexamples.path_file import dumps
from telegraft.model_checks.counterexamples.sequence_diagram import ARROW_COLUMNS, CAPTION_COLUMNS
from telegraft.model_checks.counterexamples.spec_introspection import ModelInstance
from telegraft.model_checks.counterexamples.tests import hostile, lock
from telegraft.model_checks.counterexamples.tests.golden_traces import TRACES, golden_trace
from telegraft.model_checks.counterexamples.tests.html_parser import Document, check_harmless
from telegraft.model_checks.counterexamples.trace_diagram import draw
from telegraft.model_checks.explorer.result import Path


def page(name: str) -> str:
    constants, path, _ = TRACES[name]
    return render(golden_trace(name), dumps(ModelInstance("lock", lock, constants), path()))


def hostile_trace() -> tuple[Trace, str]:
    subject = ModelInstance(hostile.ALL, hostile, hostile.Constants())
    path = hostile.path()
    return build_trace(hostile, subject.constants, path, subject.profile), dumps(subject, path)


def hostile_page() -> str:
    return render(*hostile_trace())


PAGES: dict[str, Callable[[], str]] = {**{name: partial(page, name) for name in TRACES}, "hostile": hostile_page}


@pytest.mark.parametrize("name", PAGES)
def test_the_page_is_well_formed_and_harmless(name: str) -> None:
    document = Document(PAGES[name]())
    check_harmless(document, scripts=1)
    ids = [attrs["id"] for _, attrs in document.tags if "id" in attrs]
    assert len(ids) == len(set(ids)), "ids are unique"
    assert len(document.of("h1")) == 1
    links = {attrs["href"] for attrs in document.of("a")}
    assert links == {f"#step-{number}" for number in range(len(links))}
    assert {f"step-{number}" for number in range(len(links))} <= set(ids), "every row leads to a step"


@pytest.mark.parametrize("name", PAGES)
def test_the_policy_allows_exactly_the_script_of_the_page(name: str) -> None:
    document = Document(PAGES[name]())
    policy = next(attrs["content"] or "" for attrs in document.of("meta") if attrs.get("http-equiv"))
    (script,) = ["".join(document.texts["script"])]
    digest = base64.b64encode(hashlib.sha256(script.encode()).digest()).decode()
    assert policy.startswith("default-src 'none'; ")
    assert f"script-src 'sha256-{digest}'; " in policy


def test_hostile_texts_are_shown_and_do_nothing() -> None:
    text = hostile_page()
    for hidden in "\u2028\u2029\u0000\u001b\u202e":
        assert hidden not in text
    text.encode("utf-8")
    words = Document(text).words()
    for shown in hostile.TEXTS[:6]:
        assert " ".join(shown.split()) in words
    assert "\\u202e" in words


def test_without_a_script_everything_is_there() -> None:
    document = Document(page("two_holders"))
    words = document.words()
    for explanation in (
        "Violated: MutualExclusion (Dijkstra 1965), at step 5.",
        "servers[2].role",
        "violates MutualExclusion",
        "reaches Server2Holds",
        "Token(uses=0)",
        "keeps_token",
        "HolderHasToken",
    ):
        assert explanation in words
    assert len(document.of("article")) == 6
    assert not [attrs for attrs in document.of("article") if "hidden" in attrs]
    assert len(document.of("path", "arrow")) == 2
    assert len(document.of("polygon", "head")) == 2
    assert len(document.of("circle", "actor")) == 5
    assert len(document.of("circle", "broken")) == 2


@pytest.mark.parametrize(("name", "step"), [("two_holders", "5"), ("never_served", "3"), ("doubled", "1")])
def test_the_page_opens_where_something_is_wrong(name: str, step: str) -> None:
    document = Document(page(name))
    (steps,) = document.of("section", "steps")
    assert steps["data-opens-at"] == step
    assert "dataset.opensAt" in script()


def test_the_banner_says_what_the_property_misses() -> None:
    text = page("two_holders")
    banner = text[text.index('<div class="banner violated">') : text.index("</div>", text.index('<div class="banner'))]
    assert "It does not hold for servers 1 and 2." in banner


def test_logs_stand_in_the_diagram_where_they_change_and_at_the_end() -> None:
    document = Document(page("two_holders"))
    uses = [step for step in golden_trace("two_holders").steps if any("log" in change.where for change in step.changes)]
    assert len(uses) == 2
    assert len(document.of("g", "log")) == len(uses) + 1, "the last step changes one log, and shows both"
    assert "log, 1: Entry(use=1, by=1)" in document.words()


def test_what_changed_is_marked_in_the_whole_state() -> None:
    text = page("two_holders")
    article = text[text.index('id="step-5"') :]
    article = article[: article.index("</article>")]
    assert article.count('class="touched"') == 3
    assert '<td class="touched"><code>Role.HOLDING</code></td>' in article
    assert "<td><code>Role.HOLDING</code></td>" in article, "server 1 holds, too, and did before"


def test_a_lasso_shows_where_it_returns() -> None:
    for name in ("never_served", "staying"):
        document = Document(page(name))
        assert len(document.of("path", "loop")) == 1
        assert "forever" in document.words()
    assert not Document(page("doubled")).of("path", "loop")


def test_losses_copies_and_messages_in_flight_are_drawn() -> None:
    document = Document(page("doubled"))
    assert len(document.of("path", "cross")) == 1
    assert len(document.of("path", "lost")) == 1
    assert len(Document(page("never_served")).of("path", "open")) == 1


def test_the_drawing_keeps_within_its_frame_and_its_labels_within_their_room() -> None:
    story, _ = hostile_trace()
    document = Document(draw(story).source)
    width = min(float(svg["width"] or 0) for svg in document.of("svg"))
    height = min(float(svg["height"] or 0) for svg in document.of("svg"))
    for line in document.of("circle"):
        assert 0 <= float(line["cx"] or -1) <= width
        assert 0 <= float(line["cy"] or -1) <= height
    for text in document.texts["text"] + document.texts["p"]:
        assert len(text) <= 6 * max(CAPTION_COLUMNS, ARROW_COLUMNS)


@pytest.mark.parametrize(
    ("text", "limit", "shown"),
    [
        ("abc", 3, "abc"),
        ("abcd", 3, "ab…"),
        ("漢字漢字", 5, "漢字…"),
        ("漢字", 4, "漢字"),
        ("", 3, ""),
        ("a bcd", 3, "a…"),
    ],
)
def test_texts_are_cut_to_columns(text: str, limit: int, shown: str) -> None:
    assert markup.shortened(text, limit) == shown


@pytest.mark.long
def test_the_same_bytes_in_every_process() -> None:
    code = (
        "import hashlib; from telegraft.model_checks.counterexamples.tests.test_page import PAGES; "
        "print({name: hashlib.sha256(make().encode()).hexdigest() for name, make in PAGES.items()})"
    )
    here = str({name: hashlib.sha256(make().encode()).hexdigest() for name, make in PAGES.items()})
    for seed in ("0", "3"):
        run = subprocess.run(
            [sys.executable, "-P", "-c", code],
            env={**os.environ, "PYTHONHASHSEED": seed},
            capture_output=True,
            text=True,
            check=True,
        )
        assert run.stdout.strip() == here


def test_a_state_that_is_no_record_and_a_path_of_one_state() -> None:
    class Plain:
        def properties(self, constants: object) -> list[object]:
            return []

    story = build_trace(Plain(), None, Path((frozenset({"b", "a"}),), ()), "plain")
    document = Document(render(story, "{}"))
    assert "{a, b}" in document.words()
    assert "The specification states no property." in document.words()
