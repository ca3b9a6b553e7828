"""The chat with a bug in the installation of a snapshot, which only a kill between two file calls shows.

A node saves the snapshot that it has received, and then resets its log. This one assumes at a start that it did both.

As a script, this is ``brief_search``. At the small size, its search begins with the renames of received snapshots,
since each image costs the starts of three nodes.
"""

from telegraft.dev.sizes import sized
from telegraft.harness.chat import system
from telegraft.harness.crash_images import search
from telegraft.harness.crash_images.order import rounds_of
from telegraft.harness.crash_images.tests.brief_search import launch

NODE = """
import runpy
from telegraft.impl.node.disk import data_directory
data_directory.log_contains = lambda snapshot, base, entries: True
runpy.run_module("telegraft.harness.chat.node_main", run_name="__main__")
"""


class HalfInstallingChat(system.Chat):
    name = "half-installing-chat"
    patience_s = 20.0  # which shortens the search after the finding

    def __init__(self, model="", chosen=None):
        super().__init__(model, chosen)
        self.settings = system.NodeSettings(options=sized({"snapshot_entries": 80, "keep_entries": 20}, {}))

    def commands(self, site):
        [command] = super().commands(site)
        module = command.index("-m")
        return [[*command[:module], "-c", NODE, *command[module + 2 :]]]


def installations_first(takes):
    rounds = rounds_of(takes)
    rounds.first.sort(key=lambda take: not (take.place.is_return and ".draft.part to " in take.place.call))
    return rounds


if __name__ == "__main__":
    search.rounds_of = sized(installations_first, rounds_of)
    launch(gap_s=3.0, serving_s=3.0)  # a real kill during an installation would end the run before its search
