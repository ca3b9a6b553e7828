"""Defines what violations, doubts, warnings and hints have in common: a code, fields, and a sentence for a command.

To add one, define it in ``violations.py``, ``doubts.py``, ``warnings.py`` or ``hints.py``. Its docstring becomes its
row in the manual.
"""

from collections.abc import Callable, Collection
from typing import Annotated, Any, ClassVar, NamedTuple

from pydantic import BaseModel, ConfigDict, GetPydanticSchema, PlainSerializer, PlainValidator, WrapValidator

from telegraft.harness.message import Message, Text, joined, prefixed


class Command(NamedTuple):
    """The command that shows a sentence. Advice is about options of ``harness run``, which other commands may lack."""

    options: Collection[str] | None  # None for ``harness run`` itself
    has_schedule: bool = False  # ``--schedule`` excludes ``--faults``

    def redirect(self, *advised: str) -> str:
        """Return the words that must follow advice to use these options, if this command would refuse them."""
        if self.options is not None and not all(option in self.options for option in advised):
            return " with `telegraft harness run`"
        return " instead of --schedule" if self.has_schedule and "--faults" in advised else ""


HARNESS_RUN = Command(None)
NO_COMMAND = Command(())

KINDS: dict[str, type[Remark]] = {}
"""Each remark by its code, in the order of their definitions."""


class Remark(BaseModel):
    """Its sentence is ``template`` with the fields filled in, unless it overrides ``sentence``."""

    model_config = ConfigDict(frozen=True, defer_build=True)

    code: ClassVar[str]
    template: ClassVar[str] = "{detail}"

    def __init_subclass__(cls, code: str = "") -> None:
        super().__init_subclass__()
        if code:
            assert code not in KINDS, f"the code {code} is taken"
            cls.code = code
            KINDS[code] = cls

    def sentence(self, command: Command) -> str:
        return self.template.format_map(dict(self))


class Doubt(Remark):
    """A reason why a run cannot be valid. ``template`` is its cause, and ``remedy`` the advice that follows it.

    If those do not suffice, override ``message``, from which the sentence is derived.
    """

    remedy: ClassVar[str] = ""

    def message(self, command: Command) -> Message:
        fields = dict(self)
        if self.template.endswith("{detail}"):  # which may have parts of its own
            cause: Text = prefixed(self.template.removesuffix("{detail}").format_map(fields), fields["detail"])
        else:
            cause = self.template.format_map(fields)
        return joined(cause, self.remedy)

    def sentence(self, command: Command) -> str:
        return str(self.message(command))


Detail = Annotated[
    str | Message,
    GetPydanticSchema(lambda _, schema_of: schema_of(str)),
    WrapValidator(lambda text, validate: text if isinstance(text, Message) else validate(text)),
    PlainSerializer(str),
]
"""The free text of a doubt. Unlike a ``str`` field, it keeps the parts of a ``Message``."""


class Suspicion(Remark):
    """A warning: something that may be wrong with the set-up, and does not change the verdict."""


class PossibleCause(Suspicion):
    """A warning that is shown only if the history has a violation that no mistake explains."""


class Hint(Remark):
    """Something that helps to understand a verdict, and does not change it."""


class Problem(Doubt, code="problem"):
    """Any other problem, which has only a text."""

    detail: Detail


def _read(value: Any, unknown: Callable[..., Remark]) -> Remark:
    if isinstance(value, Remark):
        return value
    if not isinstance(value, dict) or not isinstance(value.get("code"), str):
        raise ValueError("expected an object with a code")
    if kind := KINDS.get(value["code"]):
        return kind.model_validate(value)
    return unknown(detail=value["code"])  # a code that this release lacks


def coded(unknown: Callable[..., Remark]) -> tuple[PlainValidator, PlainSerializer]:
    """Return the annotations that store a remark as an object with its code and its fields."""
    write = PlainSerializer(lambda remark: {"code": remark.code, **remark.model_dump()})
    return PlainValidator(lambda value: _read(value, unknown)), write


CODED = coded(Problem)

Advice = Annotated[Remark, *CODED]
