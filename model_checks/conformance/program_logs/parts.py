"""Splits a log into the parts that are each one run of the model.

The lines wait in a temporary file, so a part costs only its name, their offsets and a digest until its turn comes.
A *shared* line lacks the field by which the log is split, and is a step of every part.
"""

import json
from array import array
from bisect import bisect
from collections.abc import Iterator
from typing import IO, Any

from linearizability.history import HistoryError
from telegraft.model_checks.conformance.program_logs.logged_step import LoggedStep
from telegraft.model_checks.conformance.program_logs.model import LogModel
from telegraft.model_checks.conformance.program_logs.reader import LogReader
from telegraft.model_checks.conformance.program_logs.signatures import DIGEST_BYTES, Signatures, digest
from telegraft.model_checks.conformance.program_logs.values import ANY, folded, resolve

MAX_SUGGESTED_KEYS = 20


class Parts:
    """The parts of a log up to its first unusable line, in the order of their first lines."""

    def __init__(self, model: LogModel, field: str, reader: LogReader, spool: IO[bytes]) -> None:
        self.field = field
        self._reader = reader
        self._spool = spool
        self._shared = array("q")
        self._end: int | None = None  # the first line that belongs to a part, and does not say to which
        self.offsets: dict[str, array[int]] = {}
        self.signatures = Signatures(model, field)
        self.courses: dict[str, bytes] = {}  # by part, a digest of the signatures of its steps
        self._shared_digests = bytearray()
        self.shared_lines = array("q")
        self.shared_names: dict[str, int] = {}  # folded, with the first line of each
        self.keys: set[str] = set()  # some of those that shared lines have
        self._distribute()

    def steps(self, part: str, start: int = 0) -> Iterator[LoggedStep]:
        """Yield the steps from the first line of a part to its last, with the shared ones between them."""
        span = self.shared_span(part)
        for offset in sorted(self.offsets[part] + self._shared[span.start : span.stop])[start:]:
            step = self._load(offset)
            if self._end is not None and step.line >= self._end:
                return
            yield step

    def all_steps(self) -> Iterator[LoggedStep]:
        """Yield each step once, in no particular order."""
        for offsets in (self._shared, *self.offsets.values()):
            yield from map(self._load, offsets)

    def shared_span(self, part: str) -> range:
        """Return the indexes of the shared lines between the first and the last line of a part."""
        offsets = self.offsets[part]
        return range(bisect(self._shared, offsets[0]), bisect(self._shared, offsets[-1]))

    def shared_steps(self, start: int = 0) -> Iterator[LoggedStep]:
        for index in range(start, len(self._shared)):
            step = self._load(self._shared[index])
            if step.line == self._end:
                return
            yield step

    def is_shared(self, name: str) -> bool:
        """Return whether the lines of an action are shared."""
        return folded(name) in self.shared_names

    def _distribute(self) -> None:
        own_names = set()
        offset = 0
        for text, step in self._reader.lines():
            values = self._parts_named(step)
            if len(values) > 1 or ANY in values:
                self._reader.error = HistoryError(f'"{self.field}" must have one known value', line=step.line)
                break

            if values:
                self._extend(values.pop(), step, offset)
                own_names.add(folded(step.name))
            else:
                self._shared.append(offset)
                self.shared_lines.append(step.line)
                self._shared_digests += digest(self.signatures.of(step))
                self.shared_names.setdefault(folded(step.name), step.line)
                if len(self.keys) < MAX_SUGGESTED_KEYS:
                    self.keys.update(step.others, step.named)
            offset += self._spool.write(f"{step.line} {text}\n".encode())

        # A line whose field was forgotten would be a wrong step in all parts but one.
        for name in own_names & self.shared_names.keys():
            line = self.shared_names.pop(name)
            self._end = min(line, self._end or line)
        if self._end is not None:
            fault = f'the line has no "{self.field}" (SPLIT_BY), but other lines of its action have'
            self._reader.error = HistoryError(fault, line=self._end, advice="Log it on all of them, or on none")

    def _parts_named(self, step: LoggedStep) -> set[str]:
        names = set()
        for keys in (step.others, step.named):
            if keys and (key := resolve(self.field, keys)):
                names.add(_text(keys[key]))
        names.discard("")
        return names

    def _extend(self, part: str, step: LoggedStep, offset: int) -> None:
        offsets = self.offsets.get(part)
        if offsets is None:
            offsets = self.offsets[part] = array("q")
            course = bytes(DIGEST_BYTES)
        else:
            course = self.courses[part]
            if self._shared and self._shared[-1] > offsets[-1]:
                first = bisect(self._shared, offsets[-1])
                course = digest(course + self._shared_digests[first * DIGEST_BYTES :])
        offsets.append(offset)
        self.courses[part] = digest(course + self.signatures.of(step))

    def _load(self, offset: int) -> LoggedStep:
        self._spool.seek(offset)
        number, _, text = self._spool.readline().decode().partition(" ")
        step = self._reader.step(int(number), text)
        key = resolve(self.field, step.named)
        return step if key is None else step._replace(part_key=key)


def _text(value: Any) -> str:
    """Return the name of a part. Programs in different languages may write one identifier as 7, 7.0 and "7"."""
    if value is None:
        return ""
    if isinstance(value, float) and value.is_integer():
        return str(int(value))
    return value if isinstance(value, str) else json.dumps(value, sort_keys=True, ensure_ascii=False, default=str)
