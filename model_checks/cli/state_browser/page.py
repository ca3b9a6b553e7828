"""Renders the state browser's page: the path so far, and the possible next steps.

Each page is built from the choices in its URL and every choice is a plain link, so the back button works. The script
only adds keyboard shortcuts.
"""

from collections.abc import Sequence
from urllib.parse import urlencode

from linearizability.shared_output.html_document import document, filled
from linearizability.shared_output.markup import EMPTY, Html, html
from telegraft.model_checks.cli.state_browser.path_replay import NextStep, StateBrowser, format_choices, state_digest
from telegraft.model_checks.counterexamples.annotated_trace import build_trace
from telegraft.model_checks.counterexamples.disabled_actions import Enablement, Explanation
from telegraft.model_checks.counterexamples.page import (
    banner,
    constants,
    headline,
    state_tables,
    status_table,
    step_body,
)
from telegraft.model_checks.counterexamples.property_results import Outcome
from telegraft.model_checks.counterexamples.spec_introspection import Narration
from telegraft.model_checks.counterexamples.trace_diagram import draw
from telegraft.model_checks.explorer.notation import action_name, action_text
from telegraft.model_checks.explorer.result import Path

MAX_NEXT_STEPS = 400
"""Maximum enabled actions shown; more than any model with a few servers has."""

MAX_DISABLED = 400
"""Maximum disabled actions shown; any other can be queried."""


LINKS = html(
    t'<link rel="stylesheet" href="/story.css">\n<link rel="stylesheet" href="/explore.css">\n'
    t'<script src="/explore.js" defer></script>'
)


def url_for(choices: Sequence[int], path: Path | None = None, *, page: str = "/") -> str:
    """Return the URL of the path given by the action indexes ``choices``; ``path`` adds a digest of its last state."""
    query = {"path": format_choices(choices)}
    if path is not None:
        query["at"] = state_digest(path.states[-1])
    return f"{page}?{urlencode(query)}"


def render(browser: StateBrowser, choices: Sequence[int], query: Explanation | str | None = None) -> str:
    """Return the HTML page for the path given by the action indexes ``choices``. Raises ``InvalidPath``. ``query`` is
    the answer to the user's question whether an action is enabled, or an error message."""
    model = browser.model
    path = browser.path(choices)
    trace = build_trace(model.specification, model.constants, path, model.profile)
    known = {status.checked.name for status in trace.statuses if status.outcome in (Outcome.VIOLATED, Outcome.REACHED)}
    next_steps = list(browser.next_steps(path, known))
    disabled = browser.disabled(path)
    steps = len(path.actions)
    last = trace.steps[-1] if trace.steps else None

    main = filled(
        "explore.html",
        __package__,
        constants=constants(trace),
        bar=_navigation(choices, path),
        banner=banner(trace) if trace.violated else EMPTY,
        diagram=draw(trace, lambda number: url_for(choices[: number + 1])),
        count=steps,
        heading=last.headline() if last else "initial state",
        bound=_bound(model.specification.within(model.constants, path.states[-1])),
        done=EMPTY if last is None else step_body(last),
        state=state_tables(trace.narration, path.states[-1], last.changes if last else ()),
        next_steps=_next_step_list(next_steps, choices),
        next_count=len(next_steps),
        statuses=status_table(trace.statuses),
        asked=_answer(query, next_steps, choices),
        path=format_choices(choices),
        disabled=_disabled(disabled),
        example=_example(disabled, next_steps),
    )
    title = f"{model.profile}, step {steps} – Telegraft"
    return document(title, f"Telegraft, explore {model.profile}", main, links=LINKS)


def _navigation(choices: Sequence[int], path: Path) -> Html:
    """Return the navigation links: back, restart, and this path as a link, a trace and a file."""
    link = t'<a id="back" rel="prev" href="{url_for(choices[:-1])}">← back</a>'
    back = link if len(choices) > 1 else t"<span>← back</span>"
    return html(
        t'{back}<a href="{url_for(choices[:1])}">⇤ start over</a>'
        t'<a id="share" href="{url_for(choices, path)}">link to this path</a>'
        t'<a href="{url_for(choices, path, page="/story.html")}">as a trace</a>'
        t'<a download="path.json" href="{url_for(choices, path, page="/path.json")}">as a file</a>'
    )


def _bound(name: str | None) -> Html:
    if name is None:
        return EMPTY
    message = f"This state is outside the bound {name}: the checker does not explore its successors."
    return html(t'<p class="bound">{message}</p>')


def _next_step_list(next_steps: Sequence[NextStep], choices: Sequence[int]) -> Html:
    if not next_steps:
        return html(t'<p class="nothing">No action is enabled: every behavior ends in this state.</p>')
    items = html(_choice(one, choices) for one in next_steps[:MAX_NEXT_STEPS])
    omitted = len(next_steps) - MAX_NEXT_STEPS
    more = t"<p>{omitted} more are not shown.</p>" if omitted > 0 else EMPTY
    return html(t'<ol class="choices">{items}</ol>{more}')


def _choice(one: NextStep, choices: Sequence[int]) -> Html:
    step = one.step
    notes = EMPTY
    if one.bound is not None:
        notes += html(t'<p class="bound">leads outside the bound {one.bound}</p>')
    if one.back_to is not None:
        notes += html(t'<p class="nothing">leads back to the state of step {one.back_to}</p>')
    kind = t' class="broken"' if step.violated else EMPTY
    return html(
        t'<li{kind}><a class="choice" href="{url_for([*choices, one.number])}" title="{step.text}">'
        t"{headline(step)}</a>{step_body(step)}{notes}</li>"
    )


def _answer(query: Explanation | str | None, next_steps: Sequence[NextStep], choices: Sequence[int]) -> Html:
    if query is None:
        return EMPTY
    if isinstance(query, str):
        return html(t'<p class="answer wrong" role="status">{query}</p>')
    take = EMPTY
    if query.enablement is Enablement.ENABLED:
        number = next(one.number for one in next_steps if one.step.text == action_text(query.action))
        take = html(t' <a href="{url_for([*choices, number])}">Take it</a>')
    return html(t'<p class="answer" role="status">{query.text()}.{take}</p>')


def _example(disabled: Sequence[Explanation], next_steps: Sequence[NextStep]) -> str:
    """Return the shortest action text, preferring disabled actions, as an example for the page's query field."""
    actions = [action_text(answer.action) for answer in disabled] or [choice.step.text for choice in next_steps]
    return min(actions, key=len, default="")


def _disabled(answers: Sequence[Explanation]) -> Html:
    """Return a table of the disabled actions, with one row per name and guard."""
    grouped: dict[tuple[str, str], list[str]] = {}
    for answer in answers[:MAX_DISABLED]:
        grouped.setdefault((action_name(answer.action), answer.reason), []).append(action_text(answer.action))
    rows = html(
        t"<tr><td>{html(t', ').join(t'<code>{text}</code>' for text in texts)}</td><td>{reason}</td></tr>"
        for (_, reason), texts in grouped.items()
    )
    if not rows:
        return html(t"<p>Every action that is known is enabled here.</p>")
    head = t"<thead><tr><th>not enabled here</th><th>the guard that failed</th></tr></thead>"
    return html(t'<div class="scroll"><table class="disabled">{head}<tbody>{rows}</tbody></table></div>')


def render_initial_states(browser: StateBrowser) -> str:
    """Return the page for choosing one of several initial states."""
    narration = Narration(browser.model.specification, browser.model.constants, browser.initial[0])
    starts = html(
        t'<li><a class="choice" href="{url_for([number])}">initial state {number}</a>'
        t"{state_tables(narration, state)}</li>"
        for number, state in enumerate(browser.initial[:MAX_NEXT_STEPS])
    )
    main = html(t'<h1>{len(browser.initial):,} initial states: where to begin?</h1><ol class="choices">{starts}</ol>')
    name = browser.model.profile
    return document(f"{name} – Telegraft", f"Telegraft, explore {name}", main, links=LINKS)


def render_error(heading: str, message: str) -> str:
    """Return an error page with a link to the start."""
    main = html(t'<div class="banner violated"><h1>{heading}</h1><p>{message}</p></div>')
    main += html(t'<p><a href="/">Start over</a></p>')
    links = html(t'<link rel="stylesheet" href="/story.css">')
    return document(f"{heading} – Telegraft", "Telegraft", main, links=links)
