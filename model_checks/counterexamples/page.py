"""A story as one HTML page: the diagram, the steps one by one, each whole state on demand.

Theory of operation
-------------------
The page is complete without a script: the diagram is SVG, the steps are a list, every row of the diagram is a link to
its step, and states fold open by themselves. The script adds the stepping: one step at a time, by keys and buttons, the
row of the diagram marked, the number of the step in the address.
"""

from __future__ import annotations

from string import Template

from linearizability.report import html_document
from linearizability.report.formatting import escaped
from linearizability.report.html_document import block, document, sentence
from model_checks.counterexamples.html_fragments import state_tables, status_table, step_body
from model_checks.counterexamples.narrative import Step, Story
from model_checks.counterexamples.notation import brief_of, told_fields_of
from model_checks.counterexamples.sequence_diagram import draw
from model_checks.counterexamples.text import as_text, ending, headlines, opening
from spec.language import Eventually

HOW_TO_READ = (
    "How to read the diagram: each server has a lane, and time runs downward. A dot marks the server that acts. "
    "A dashed arrow is a message that was read and stays in flight, a cross is a lost message, and a dotted stub is "
    "a message still in flight at the end. The boxes on a lane show the server’s log where it changes and at the end: "
    "the term of each entry, filled if the server considers it committed."
)


def asset(name: str) -> str:
    return html_document.asset(name, __package__)


def style() -> str:
    """Return the stylesheet, which the state browser also uses."""
    return html_document.stylesheet("story.css", __package__)


def render(story: Story, path_file: str | None) -> str:
    """The page. ``path_file`` is the replayable file of the story, which the page carries along as text; None if there
    is nothing to replay it with."""
    main = Template(asset("story.html")).substitute(
        banner=banner(story),
        constants=constants(story),
        diagram=draw(story),
        steps=steps(story),
        count=len(story.steps),
        opens_at=opens_at(story),
        statuses=status_table(story.statuses),
        text=block(as_text(story)),
        file=replayable(path_file) if path_file is not None else "",
    )
    title, brand = f"{headlines(story)[0]} – {story.name} – Telegraft", f"Telegraft, a behavior of {story.name}"
    return document(title, brand, main, footer=HOW_TO_READ, style=style(), script=asset("story.js"))


def replayable(path_file: str) -> str:
    summary = "The path as a file: save it and run it again with <code>telegraft model replay FILE</code>"
    return f"<details><summary>{summary}</summary><pre>{block(path_file)}</pre></details>"


def banner(story: Story) -> str:
    """The result that the story shows. A violation is named before anything else."""
    first, *others = opening(story)
    more = "".join(f"<p>{escaped(sentence(line))}</p>" for line in others)
    return f'<div class="banner {"violated" if story.violated else "holds"}"><h1>{escaped(first)}</h1>{more}</div>'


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
