"""Derives the specification actions for the state with which a process starts.

They depend on what it has found:

    a disk that a crash can leave                       Restart; also Store and Install for a received snapshot
    the same, but another snapshot or log base          Restart, Rebase
    less than that, as a new incarnation                Forget, Rebase, Reincarnate
    less than that, as an earlier one (a rollback)      Forget, Rebase; the event ``Forgot`` must follow
"""

from collections.abc import Callable, Hashable, Iterator, Sequence
from dataclasses import dataclass

from telegraft.impl.raft.messages import HardState, NodeId
from telegraft.impl.raft.observation import Observed
from telegraft.model_checks.conformance.shadow_state import NotRefined, ShadowState
from telegraft.spec.language import Disabled
from telegraft.spec.raft.rules import common_length
from telegraft.spec.raft.state import Action, Image, Log, Server


def is_new_incarnation(shadow: ShadowState, node_id: NodeId, incarnation: int) -> bool:
    retired = [one.number for one in shadow.state.history.retired if one.server == node_id]
    return incarnation not in (shadow.server(node_id).incarnation, *retired)


@dataclass(frozen=True, slots=True)
class Recovery:
    """What one process has found on its disk."""

    shadow: ShadowState
    node_id: NodeId
    incarnation: int
    hard_state: HardState
    suffix: Log  # the entries after the base
    after: Observed
    known_index: int  # the last that any earlier process of the node knew to be committed

    @property
    def _server(self) -> Server:
        return self.shadow.server(self.node_id)

    def run(self, *, may_be_rolled_back: bool) -> None:
        """Take the actions that lose the least. Raises ``NotRefined`` or ``Disabled``."""
        is_new = is_new_incarnation(self.shadow, self.node_id, self.incarnation)
        is_retired = not is_new and self.incarnation != self._server.incarnation
        if is_retired and not may_be_rolled_back:
            raise self._problem(f"it continues as incarnation {self.incarnation}, which has ended")

        if is_retired:
            self._forget()
        elif not self._explains(self._restart) and not self._explains(self._restart_with_another_base):
            if is_new or may_be_rolled_back:
                self._forget()
            else:
                self._restart()  # again, so that the failure is reported as one of an ordinary restart
        if is_new:
            self._take("Reincarnate", self.incarnation)

    def _explains(self, attempt: Callable[[], None]) -> bool:
        """Return whether the attempt's actions lead to the observed state. If not, undo them."""
        shadow = self.shadow
        before = shadow.saved(self.node_id)
        try:
            attempt()
            shadow.compare(self.node_id, "restart", self.after)
        except Disabled, NotRefined:
            shadow.restore(self.node_id, before)
            shadow.steps = []
            return False
        return True

    def _take(self, name: str, *arguments: Hashable) -> None:
        self.shadow.take(self.node_id, Action(name, self.node_id, arguments))

    def _problem(self, text: str) -> NotRefined:
        return NotRefined(self.node_id, "restart", text)

    def _images(self) -> Iterator[tuple[int, Image]]:
        """Yield the numbered images of the server's disk that have the recovered term and vote."""
        for number, image in enumerate(self._server.disk):
            if HardState(image.current_term, image.voted_for) == self.hard_state:
                yield number, image

    # --- nothing is lost ---------------------------------------------------------------------------------------------

    def _restart(self) -> None:
        after = self.after
        if after.snapshot_index > self._server.snapshot_index:
            self.shadow.select_snapshot(self.node_id, after.snapshot_index, None)
            self._take("Store")

        for number, image in self._images():
            if image.base_index == after.base_index and image.log[after.base_index : len(image.log)] == self.suffix:
                self._take("Restart", number, after.commit_index)
                return
        for number, image in self._images():
            if not self.suffix and image.base_index < after.base_index:
                self._take("Restart", number, image.base_index)
                self._begin_at_snapshot()
                return

        images = _describe_disk(self._server.disk)
        raise self._problem(f"no image of its disk is {self.hard_state} with {len(self.suffix)} entries: {images}")

    def _begin_at_snapshot(self) -> None:
        """Model a crash after a snapshot was stored but before the log was reset to it.

        The driver resets the log before it starts the core. By then the disk has the snapshot's term, because the
        sender got a response in that term or a later one.
        """
        self.shadow.select_snapshot(self.node_id, self.after.base_index, None)
        self._take("Install")
        self._take("Fsync", len(self._server.disk) - 1)

    def _restart_with_another_base(self) -> None:
        after = self.after
        log = self._whole_log()
        if max(after.snapshot_index, after.commit_index) > self.known_index:
            raise self._problem(f"it has never known more than {self.known_index} entries to be committed")
        if log[: after.commit_index] != self.shadow.committed[: after.commit_index]:
            raise self._problem("it has applied entries that are not committed")

        for number, image in self._images():
            has_moved = (after.base_index, after.snapshot_index) != (image.base_index, self._server.snapshot_index)
            if has_moved and image.log == log:
                self._take("Restart", number, image.base_index)
                self._take("Rebase", after.base_index, after.snapshot_index, after.commit_index)
                return
        raise self._problem("no image of its disk has these entries after another base")

    # --- something is lost -------------------------------------------------------------------------------------------

    def _forget(self) -> None:
        after = self.after
        log = self._whole_log()
        kept = common_length([log, self._server.log])
        older = log[kept : len(log)]
        self._take("Forget", self.hard_state.term, kept, older, self.hard_state.voted_for, self.incarnation)
        self._take("Rebase", after.base_index, after.snapshot_index, after.commit_index)

    def _whole_log(self) -> Log:
        log: Log = self.shadow.committed[: self.after.base_index] + self.suffix
        return log


def _describe_disk(disk: Sequence[Image]) -> str:
    return "; ".join(
        f"term {image.current_term}, vote {image.voted_for}, entries {image.base_index + 1} to {len(image.log)}"
        for image in disk
    )
