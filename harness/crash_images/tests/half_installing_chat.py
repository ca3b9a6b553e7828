"""The chat with a bug in the installation of a snapshot, which only a kill between two file calls shows.

A node saves the snapshot that it has received, and then resets its log. This one assumes at a start that it did both.
"""

from telegraft.harness.chat import system

NODE = """
import runpy
from telegraft.impl.node.disk import data_directory
data_directory.log_contains = lambda snapshot, base, entries: True
runpy.run_module("telegraft.harness.chat.node_main", run_name="__main__")
"""


class HalfInstallingChat(system.Chat):
    name = "half-installing-chat"
    patience_s = 20.0  # which shortens the search after the finding

    def commands(self, site):
        [command] = super().commands(site)
        module = command.index("-m")
        return [[*command[:module], "-c", NODE, *command[module + 2 :]]]
