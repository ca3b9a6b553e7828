"""The page of the state browser: the path so far on one side, the possible next steps on the other.

Theory of operation
-------------------
The server makes each whole page from the choices in its address, and every choice is a plain link; a script only adds
keyboard shortcuts. So browser and server share no state, and the browser's back button works.
"""

from __future__ import annotations

from collections.abc import Sequence
from string import Template
from urllib.parse import urlencode

from linearizability.report import html_document
from linearizability.report.formatting import escaped
from linearizability.report.html_document import document
from model_checks.cli.state_browser.walk import Next, StateBrowser, state_digest, write_choices
from model_checks.counterexamples.disabled_actions import Answer, Why
from model_checks.counterexamples.html_fragments import state_tables, status_table, step_body
from model_checks.counterexamples.narrative import tell
from model_checks.counterexamples.notation import action_name, action_text
from model_checks.counterexamples.page import banner, constants, headline
from model_checks.counterexamples.property_results import Standing
from model_checks.counterexamples.sequence_diagram import draw
from model_checks.counterexamples.spec_introspection import Narration
from model_checks.explorer.result import Path

NEXT_MAX = 400
"""The most enabled actions shown for a state: more than any model of a few servers has."""

DISABLED_MAX = 400
"""The most disabled actions shown; the reader can ask about any other."""


LINKS = (
    '<link rel="stylesheet" href="/story.css">\n<link rel="stylesheet" href="/explore.css">\n'
    '<script src="/explore.js" defer></script>'
)


def asset(name: str) -> str:
    return html_document.asset(name, __package__)


def address(choices: Sequence[int], path: Path | None = None, *, page: str = "/") -> str:
    """The address of a path; if ``path`` is given, with the digest of its last state."""
    query = {"path": write_choices(choices)}
    if path is not None:
        query["at"] = state_digest(path.states[-1])
    return f"{page}?{urlencode(query)}"


def render(browser: StateBrowser, choices: Sequence[int], asked: Why | str | None = None) -> str:
    """The page of these choices. ``asked`` is the answer to a question about an action, or why there is none.

    Raises ``WrongWay``.
    """
    subject = browser.subject
    path = browser.path(choices)
    story = tell(subject.specification, subject.constants, path, subject.profile)
    known = {
        status.checked.name for status in story.statuses if status.standing in (Standing.VIOLATED, Standing.REACHED)
    }
    nexts = list(browser.nexts(path, known))
    disabled = browser.disabled(path)
    steps = len(path.actions)
    last = story.steps[-1] if story.steps else None
    main = Template(asset("explore.html")).substitute(
        constants=constants(story),
        bar=_bar(choices, path),
        banner=banner(story) if story.violated else "",
        diagram=draw(story, lambda number: address(choices[: number + 1])),
        count=steps,
        heading=escaped(last.headline()) if last else "in the beginning",
        bound=_bound(subject.specification.within(subject.constants, path.states[-1])),
        done="" if last is None else step_body(last),
        state=state_tables(story.narration, path.states[-1], last.changes if last else ()),
        nexts=_nexts(nexts, choices),
        next_count=len(nexts),
        statuses=status_table(story.statuses),
        asked=_answer(asked, nexts, choices),
        path=escaped(write_choices(choices)),
        disabled=_disabled(disabled),
        example=escaped(_example(disabled, nexts)),
    )
    title = f"{subject.profile}, step {steps} – Telegraft"
    return document(title, f"Telegraft, explore {subject.profile}", main, links=LINKS)


def _bar(choices: Sequence[int], path: Path) -> str:
    """Links back, to the start, and to this path as an address, a story and a file."""
    back = (
        f'<a id="back" rel="prev" href="{escaped(address(choices[:-1]))}">← back</a>'
        if len(choices) > 1
        else "<span>← back</span>"
    )
    return (
        f'{back}<a href="{escaped(address(choices[:1]))}">⇤ start over</a>'
        f'<a id="share" href="{escaped(address(choices, path))}">link to this path</a>'
        f'<a href="{escaped(address(choices, path, page="/story.html"))}">as a story</a>'
        f'<a download="path.json" href="{escaped(address(choices, path, page="/path.json"))}">as a file</a>'
    )


def _bound(name: str | None) -> str:
    if name is None:
        return ""
    words = f"This state is outside the bound {name}: the checker does not go on from here."
    return f'<p class="bound">{escaped(words)}</p>'


def _nexts(nexts: Sequence[Next], choices: Sequence[int]) -> str:
    if not nexts:
        return '<p class="nothing">Nothing is enabled: this is the end of every behaviour that comes here.</p>'
    items = "".join(_choice(one, choices) for one in nexts[:NEXT_MAX])
    more = f"<p>{len(nexts) - NEXT_MAX} more are not shown.</p>" if len(nexts) > NEXT_MAX else ""
    return f'<ol class="choices">{items}</ol>{more}'


def _choice(one: Next, choices: Sequence[int]) -> str:
    step = one.step
    notes = ""
    if one.bound is not None:
        notes += f'<p class="bound">leads outside the bound {escaped(one.bound)}</p>'
    if one.back_to is not None:
        notes += f'<p class="nothing">leads back to the state of step {one.back_to}</p>'
    kind = ' class="broken"' if step.violated else ""
    return (
        f'<li{kind}><a class="choice" href="{escaped(address([*choices, one.number]))}" title="{escaped(step.text)}">'
        f"{headline(step)}</a>{step_body(step)}{notes}</li>"
    )


def _answer(asked: Why | str | None, nexts: Sequence[Next], choices: Sequence[int]) -> str:
    if asked is None:
        return ""
    if isinstance(asked, str):
        return f'<p class="answer wrong" role="status">{escaped(asked)}</p>'
    if asked.answer is Answer.ENABLED:
        texts = [one.step.text for one in nexts]
        number = nexts[texts.index(action_text(asked.action))].number
        take = f' <a href="{escaped(address([*choices, number]))}">Take it</a>'
        return f'<p class="answer" role="status">{escaped(asked.text())}.{take}</p>'
    return f'<p class="answer" role="status">{escaped(asked.text())}.</p>'


def _example(disabled: Sequence[Why], nexts: Sequence[Next]) -> str:
    """An example of an action to ask about: the one with the shortest text."""
    return min([action_text(answer.action) for answer in disabled] or [one.step.text for one in nexts] or [""], key=len)


def _disabled(answers: Sequence[Why]) -> str:
    """Known actions that are not enabled: one line for each name and guard."""
    grouped: dict[tuple[str, str], list[str]] = {}
    for answer in answers[:DISABLED_MAX]:
        grouped.setdefault((action_name(answer.action), answer.reason), []).append(action_text(answer.action))
    rows = "".join(
        f"<tr><td>{', '.join(f'<code>{escaped(text)}</code>' for text in texts)}</td><td>{escaped(reason)}</td></tr>"
        for (_, reason), texts in grouped.items()
    )
    if not rows:
        return "<p>Every action that is known is enabled here.</p>"
    head = "<thead><tr><th>not enabled here</th><th>the guard that failed</th></tr></thead>"
    return f'<div class="scroll"><table class="disabled">{head}<tbody>{rows}</tbody></table></div>'


def render_starts(browser: StateBrowser) -> str:
    """The page on which one of several initial states is chosen."""
    narration = Narration(browser.subject.specification, browser.subject.constants, browser.initial[0])
    starts = "".join(
        f'<li><a class="choice" href="{escaped(address([number]))}">initial state {number}</a>'
        f"{state_tables(narration, state)}</li>"
        for number, state in enumerate(browser.initial[:NEXT_MAX])
    )
    main = f'<h1>{len(browser.initial):,} initial states: where to begin?</h1><ol class="choices">{starts}</ol>'
    name = browser.subject.profile
    return document(f"{name} – Telegraft", f"Telegraft, explore {name}", main, links=LINKS)


def render_error(heading: str, words: str) -> str:
    """A page that says what went wrong, with a link to the start."""
    main = f'<div class="banner violated"><h1>{escaped(heading)}</h1><p>{escaped(words)}</p></div>'
    links = '<link rel="stylesheet" href="/story.css">'
    return document(f"{heading} – Telegraft", "Telegraft", f'{main}<p><a href="/">Start over</a></p>', links=links)
