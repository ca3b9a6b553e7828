"""A griffe extension for the ways in which this project declares attributes."""

import re
from typing import Any

import griffe


class AttributeConventions(griffe.Extension):
    """A comment can take the place of a docstring, and ``self.x = parameter`` gives a type but no default."""

    def __init__(self, source: str) -> None:
        self._lines = source.split("\n")

    def on_attribute_instance(self, *, node: Any, attr: griffe.Attribute, agent: Any, **kwargs: Any) -> None:
        if not attr.docstring and (comment := self._comment(node.lineno)):
            attr.docstring = griffe.Docstring(f"{comment[0].upper()}{comment[1:]}.")

        if isinstance(agent.current, griffe.Function):
            types = {parameter.name: parameter.annotation for parameter in agent.current.parameters}
            attr.annotation = attr.annotation or types.get(str(attr.value))
            attr.value = None

    def _comment(self, line_number: int) -> str:
        """Return the comment that begins at the end of a line."""
        _, _, comment = self._lines[line_number - 1].partition("  # ")
        if not comment:
            return ""
        for line in self._lines[line_number:]:
            if not re.match(r" *# [^A-Z]", line):  # a capital letter begins a comment on what follows
                break
            comment += line.lstrip().removeprefix("#")
        return comment
