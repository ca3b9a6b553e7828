"""Renders the state browser's page: the path so far, and the possible next steps.

Each page is built from the choices in its URL and every choice is a plain link, so the back button works. The script
only adds keyboard shortcuts.
"""

from collections.abc import Sequence
from string import Template
from urllib.parse import urlencode

from linearizability.shared_output import html_document
from linearizability.shared_output.formatting import escaped
from linearizability.shared_output.html_document import document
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


LINKS = (
    '<link rel="stylesheet" href="/story.css">\n<link rel="stylesheet" href="/explore.css">\n'
    '<script src="/explore.js" defer></script>'
)


def asset(name: str) -> str:
    return html_document.asset(name, __package__)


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

    main = Template(asset("explore.html")).substitute(
        constants=constants(trace),
        bar=_navigation(choices, path),
        banner=banner(trace) if trace.violated else "",
        diagram=draw(trace, lambda number: url_for(choices[: number + 1])),
        count=steps,
        heading=escaped(last.headline()) if last else "initial state",
        bound=_bound(model.specification.within(model.constants, path.states[-1])),
        done="" if last is None else step_body(last),
        state=state_tables(trace.narration, path.states[-1], last.changes if last else ()),
        next_steps=_next_step_list(next_steps, choices),
        next_count=len(next_steps),
        statuses=status_table(trace.statuses),
        asked=_answer(query, next_steps, choices),
        path=escaped(format_choices(choices)),
        disabled=_disabled(disabled),
        example=escaped(_example(disabled, next_steps)),
    )
    title = f"{model.profile}, step {steps} – Telegraft"
    return document(title, f"Telegraft, explore {model.profile}", main, links=LINKS)


def _navigation(choices: Sequence[int], path: Path) -> str:
    """Return the navigation links: back, restart, and this path as a link, a trace and a file."""
    back = (
        f'<a id="back" rel="prev" href="{escaped(url_for(choices[:-1]))}">← back</a>'
        if len(choices) > 1
        else "<span>← back</span>"
    )
    return (
        f'{back}<a href="{escaped(url_for(choices[:1]))}">⇤ start over</a>'
        f'<a id="share" href="{escaped(url_for(choices, path))}">link to this path</a>'
        f'<a href="{escaped(url_for(choices, path, page="/story.html"))}">as a trace</a>'
        f'<a download="path.json" href="{escaped(url_for(choices, path, page="/path.json"))}">as a file</a>'
    )


def _bound(name: str | None) -> str:
    if name is None:
        return ""
    message = f"This state is outside the bound {name}: the checker does not explore its successors."
    return f'<p class="bound">{escaped(message)}</p>'


def _next_step_list(next_steps: Sequence[NextStep], choices: Sequence[int]) -> str:
    if not next_steps:
        return '<p class="nothing">No action is enabled: every behavior ends in this state.</p>'
    items = "".join(_choice(one, choices) for one in next_steps[:MAX_NEXT_STEPS])
    more = f"<p>{len(next_steps) - MAX_NEXT_STEPS} more are not shown.</p>" if len(next_steps) > MAX_NEXT_STEPS else ""
    return f'<ol class="choices">{items}</ol>{more}'


def _choice(one: NextStep, choices: Sequence[int]) -> str:
    step = one.step
    notes = ""
    if one.bound is not None:
        notes += f'<p class="bound">leads outside the bound {escaped(one.bound)}</p>'
    if one.back_to is not None:
        notes += f'<p class="nothing">leads back to the state of step {one.back_to}</p>'
    kind = ' class="broken"' if step.violated else ""
    return (
        f'<li{kind}><a class="choice" href="{escaped(url_for([*choices, one.number]))}" title="{escaped(step.text)}">'
        f"{headline(step)}</a>{step_body(step)}{notes}</li>"
    )


def _answer(query: Explanation | str | None, next_steps: Sequence[NextStep], choices: Sequence[int]) -> str:
    if query is None:
        return ""
    if isinstance(query, str):
        return f'<p class="answer wrong" role="status">{escaped(query)}</p>'
    take = ""
    if query.enablement is Enablement.ENABLED:
        number = next(one.number for one in next_steps if one.step.text == action_text(query.action))
        take = f' <a href="{escaped(url_for([*choices, number]))}">Take it</a>'
    return f'<p class="answer" role="status">{escaped(query.text())}.{take}</p>'


def _example(disabled: Sequence[Explanation], next_steps: Sequence[NextStep]) -> str:
    """Return the shortest action text, preferring disabled actions, as an example for the page's query field."""
    actions = [action_text(answer.action) for answer in disabled] or [choice.step.text for choice in next_steps]
    return min(actions, key=len, default="")


def _disabled(answers: Sequence[Explanation]) -> str:
    """Return a table of the disabled actions, with one row per name and guard."""
    grouped: dict[tuple[str, str], list[str]] = {}
    for answer in answers[:MAX_DISABLED]:
        grouped.setdefault((action_name(answer.action), answer.reason), []).append(action_text(answer.action))
    rows = "".join(
        f"<tr><td>{', '.join(f'<code>{escaped(text)}</code>' for text in texts)}</td><td>{escaped(reason)}</td></tr>"
        for (_, reason), texts in grouped.items()
    )
    if not rows:
        return "<p>Every action that is known is enabled here.</p>"
    head = "<thead><tr><th>not enabled here</th><th>the guard that failed</th></tr></thead>"
    return f'<div class="scroll"><table class="disabled">{head}<tbody>{rows}</tbody></table></div>'


def render_initial_states(browser: StateBrowser) -> str:
    """Return the page for choosing one of several initial states."""
    narration = Narration(browser.model.specification, browser.model.constants, browser.initial[0])
    starts = "".join(
        f'<li><a class="choice" href="{escaped(url_for([number]))}">initial state {number}</a>'
        f"{state_tables(narration, state)}</li>"
        for number, state in enumerate(browser.initial[:MAX_NEXT_STEPS])
    )
    main = f'<h1>{len(browser.initial):,} initial states: where to begin?</h1><ol class="choices">{starts}</ol>'
    name = browser.model.profile
    return document(f"{name} – Telegraft", f"Telegraft, explore {name}", main, links=LINKS)


def render_error(heading: str, message: str) -> str:
    """Return an error page with a link to the start."""
    main = f'<div class="banner violated"><h1>{escaped(heading)}</h1><p>{escaped(message)}</p></div>'
    links = '<link rel="stylesheet" href="/story.css">'
    return document(f"{heading} – Telegraft", "Telegraft", f'{main}<p><a href="/">Start over</a></p>', links=links)
