"""Defines the types of the values in a service's file."""

import re
import shlex
from collections.abc import Sequence
from typing import Annotated

from pydantic import AfterValidator, BeforeValidator, Field

Location = Sequence[str | int]
"""The keys that lead to a value."""


def _split(command: object) -> object:
    if isinstance(command, str):
        if "\N{NO-BREAK SPACE}" in command:
            raise ValueError("it has a no-break space; use a plain one, or write the command as a list")
        return shlex.split(command.replace("\\\n", ""))
    return [_as_text(word) for word in command] if isinstance(command, list) else command


def _as_text(value: object) -> object:
    return str(value).lower() if isinstance(value, int | float) else value


def matching(pattern: str, expected: str) -> AfterValidator:
    def validate(text: str) -> str:
        if not re.fullmatch(pattern, text):
            raise ValueError(f"expected {expected}, not {text!r}")
        return text

    return AfterValidator(validate)


Text = Annotated[str, BeforeValidator(_as_text), matching(r"[^\0]*", "text without a null character")]
Words = Annotated[list[Text], BeforeValidator(_split, json_schema_input_type=str | list[str])]
Seconds = Annotated[float, Field(gt=0, allow_inf_nan=False)]
