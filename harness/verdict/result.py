"""Defines ``Result``: what a run writes to verdict.json, and what every output reads."""

from collections import Counter
from collections.abc import Iterator, Mapping
from typing import Self

from pydantic import model_validator

from telegraft.harness.message import Message, Text, as_message
from telegraft.harness.verdict import doubts, hints, warnings  # noqa: F401 - a code is known once it is imported
from telegraft.harness.verdict.hints import ProcessingStopped
from telegraft.harness.verdict.remarks import Command, Hint
from telegraft.harness.verdict.result_keys import ResultKeys
from telegraft.harness.verdict.violations import FAILED_RESTART, CrashImage, Violation

FAILED_SYNCS = "disk-failing"
"""The fault family that makes syncs fail."""

IMAGE_FAMILIES = ("crash-images", "start-errors")
"""The fault families that have no faults in the schedule. ``faults`` counts each once for the whole run."""


def without_images(faults: Mapping[str, int]) -> dict[str, int]:
    return {family: times for family, times in faults.items() if family not in IMAGE_FAMILIES}


class Result(ResultKeys):
    """The result of a run."""

    @model_validator(mode="after")
    def _complete(self) -> Self:
        if self.verdict == "invalid" and not self.coded_violations:
            raise ValueError("an invalid run needs `coded_violations`")
        self.coded_hints = [*self.coded_hints, *(hint for hint in self._hints() if hint not in self.coded_hints)]
        return self

    def _hints(self) -> Iterator[Hint]:
        """Yield the hints that follow from the other keys."""
        if self.machine.busy:
            yield hints.MachineBusy(slowdown=self.machine.slowdown, detail=self.machine.busy)
        if self.rate.harness_limit:
            yield hints.RateLimited(detail=self.rate.harness_limit)

        if self._rests_on_images:  # they combine only with kills, and each finding says what was lost
            return
        if self.verdict == "valid" and self.faults_not_tried:
            yield hints.FaultsNotTried(families=self.faults_not_tried)
        if self.verdict == "valid" and self.system and not self.adapter:
            yield hints.CoverMore()
        if self.verdict != "invalid":
            return

        if self.startup_names_lost:
            yield hints.StartupNamesLost(paths=self.startup_names_lost)
        if self.unsynced_writes_lost and self.beyond_ext4 is not None:
            yield hints.FilesLost(files=self.files_lost, beyond_ext4=self.beyond_ext4)

    @property
    def _rests_on_images(self) -> bool:
        """Whether the verdict is about crash images. In a cluster, the real kills may give a violation of their own."""
        if not self.crash_images:
            return False
        return self.crash_images.nodes == 1 or self.verdict != "invalid" or isinstance(self.violation, CrashImage)

    def suspect_syncs(self) -> None:
        """Add the hint that a sync may be missing. A failed restart and a crash image name what was lost instead."""
        hint = hints.SyncSuspected(
            was_during_sync=self.power_losses_during_sync > 0, has_failed_syncs=bool(self.faults.get(FAILED_SYNCS))
        )
        is_explained = self.anomaly == FAILED_RESTART or self._rests_on_images
        if self.unsynced_writes_lost and not is_explained and hint not in self.coded_hints:
            self.coded_hints = [*self.coded_hints, hint]

    def hint_sentences(self, command: Command, *kinds: type[Hint]) -> list[str]:
        """Return the sentences of the hints of these kinds."""
        return [hint.sentence(command) for kind in kinds for hint in self.coded_hints if isinstance(hint, kind)]

    def outlined(self, text: Text) -> Message:
        """Return a text of this result with its parts. One without an outline is split at its first line break."""
        for outline in self.outlines:
            if outline.text == text:
                return Message(outline.text, outline.summary, outline.details, outline.brief)
        return as_message(text)

    def reason_for(self, command: Command) -> Text:
        """Return the reason with advice for ``command``, which need not be the one that made the run."""
        if self.verdict == "unknown" and self.coded_doubts:
            return self.coded_doubts[0].message(command)
        missed = self.hint_sentences(command, doubts.FaultsMissed, hints.FaultsLeftOut)
        if self.verdict == "valid" and missed:
            others = [outcome.reason for outcome in (self.check, self.protocol) if outcome]
            return "; ".join([self.history_reason, *others, *missed])
        return self.reason

    @property
    def violation(self) -> Violation:
        """The violation that leads the verdict of an invalid run."""
        return self.coded_violations[0]

    @property
    def processing_stopped_s(self) -> float | None:
        """When an application's workers stopped for good, if they did."""
        return next((hint.at_s for hint in self.coded_hints if isinstance(hint, ProcessingStopped)), None)

    @property
    def can_shrink(self) -> bool:
        """Whether ``harness shrink`` takes this kind of run."""
        has_images = self.crash_images or any(family in self.faults for family in IMAGE_FAMILIES)
        return self.phases is None and not has_images

    @property
    def real_faults(self) -> dict[str, int]:
        """The number of faults by family, apart from crash images."""
        return without_images(self.faults)

    @property
    def has_failed_control(self) -> bool:
        """Whether one client violated the model by itself, so that the run ended before its faults."""
        return bool(self.failed_control)

    @property
    def fault_totals(self) -> Counter[str]:
        """The number of faults by outcome (see ``telegraft.harness.faults.ledger``), and under ``all`` their sum."""
        totals = Counter(all=sum(self.faults.values()))
        for row in self.fault_outcomes.values():
            totals.update(row)
        return totals
