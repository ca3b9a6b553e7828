"""A story as one HTML page: the diagram, the steps one by one, each whole state on demand.

Theory of operation
-------------------
The page is complete without a script: the diagram is SVG, the steps are a list, every row of the diagram is a link to
its step, and states fold open by themselves. The script adds the stepping: one step at a time, by keys and buttons, the
row of the diagram marked, the number of the step in the address.

The file loads nothing. Its content security policy allows the one script by its hash and the styles, and no network; a
text that slipped through the escaping could do nothing. The bytes depend on the story and this package alone.
"""

from __future__ import annotations

import base64
import hashlib
from functools import cache
from importlib.resources import files
from string import Template

from linearizability.report.formatting import escaped
from model_checks.counterexamples.html_fragments import state_tables, status_table, step_body
from model_checks.counterexamples.narrative import Step, Story
from model_checks.counterexamples.notation import brief_of, told_fields_of
from model_checks.counterexamples.sequence_diagram import draw
from model_checks.counterexamples.text import as_text, ending, headlines, opening
from spec.language import Eventually


@cache
def asset(name: str) -> str:
    return (files("model_checks.counterexamples") / "assets" / name).read_text(encoding="utf-8")


def policy(code: str) -> str:
    """The content security policy for a page whose only script is ``code``."""
    digest = base64.b64encode(hashlib.sha256(code.encode()).digest()).decode()
    allowed = f"style-src 'unsafe-inline'; script-src 'sha256-{digest}'"
    return f"default-src 'none'; {allowed}; base-uri 'none'; form-action 'none'"


def render(story: Story, path_file: str | None) -> str:
    """The page. ``path_file`` is the replayable file of the story, which the page carries along as text; None if there
    is nothing to replay it with."""
    script = asset("story.js")
    title = f"{headlines(story)[0]} – {story.name} – Telegraft"
    return Template(asset("story.html")).substitute(
        title=escaped(title),
        policy=policy(script),
        style=asset("story.css"),
        name=escaped(story.name),
        banner=banner(story),
        constants=constants(story),
        diagram=draw(story),
        steps=steps(story),
        count=len(story.steps),
        opens_at=opens_at(story),
        statuses=status_table(story.statuses),
        text=block(as_text(story)),
        file=replayable(path_file) if path_file is not None else "",
        script=script,
    )


def replayable(path_file: str) -> str:
    summary = "The path as a file: save it and run it again with <code>telegraft model replay FILE</code>"
    return f"<details><summary>{summary}</summary><pre>{block(path_file)}</pre></details>"


def banner(story: Story) -> str:
    """The result that the story shows. A violation is named before anything else."""
    first, *others = opening(story)
    more = "".join(f"<p>{escaped(sentence(line))}</p>" for line in others)
    return f'<div class="banner {"violated" if story.violated else "holds"}"><h1>{escaped(first)}</h1>{more}</div>'


def sentence(words: str) -> str:
    words = words.strip()
    return words[:1].upper() + words[1:] + ("" if words.endswith(".") else ".")


def opens_at(story: Story) -> int:
    """The step that the page shows first: that of the violation; for a liveness property, the last one."""
    if not story.violated:
        return min(1, len(story.steps))
    first = story.violated[0]
    return len(story.steps) if isinstance(first.checked, Eventually) or first.since is None else first.since


def constants(story: Story) -> str:
    fields = told_fields_of(story.constants)
    if fields is None:
        return ""
    pairs = "".join(
        f"<div><dt>{escaped(name)}</dt><dd>{escaped(brief_of(value))}</dd></div>" for name, value in fields.items()
    )
    return f'<dl class="constants">{pairs}</dl>'


def steps(story: Story) -> str:
    """The beginning and every step, as articles."""
    first = state_tables(story.narration, story.path.states[0])
    parts = [
        '<article class="step" id="step-0"><h3><span class="number">0</span> in the beginning</h3>'
        f'<details class="state" open><summary>the whole state</summary>{first}</details></article>'
    ]
    parts += [article(story, step) for step in story.steps]
    return "".join(parts)


def article(story: Story, step: Step) -> str:
    last = step.number == len(story.steps)
    after = f'<p class="ending">{escaped(ending(story))}</p>' if last and ending(story) else ""
    whole = state_tables(story.narration, story.path.states[step.number], step.changes)
    return (
        f'<article class="step{" broken" if step.violated else ""}" id="step-{step.number}">'
        f'<h3><span class="number">{step.number}</span> {headline(step)}</h3>{step_body(step)}{after}'
        f'<details class="state"><summary>the whole state</summary>{whole}</details></article>'
    )


def headline(step: Step) -> str:
    actor = f'<span class="actor">{escaped(step.actor)}</span> ' if step.actor else ""
    return f"{actor}<code>{escaped(step.words)}</code>"


def block(text: str) -> str:
    """Escape a text line by line, since the escaping would also replace line ends, which are control characters."""
    return "\n".join(escaped(line) for line in text.split("\n"))
