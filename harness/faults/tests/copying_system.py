"""The adapter of ``copying_store``."""

import sys
from pathlib import Path

from telegraft.harness.systems.tests import small_system

OPTIONS = {"bug": "trust an interrupted copy"}


class CopyingStore(small_system.SmallStore):
    name = "copying store"
    options = OPTIONS

    def commands(self, site):
        primary = 0 if site.node == 1 else site.sites[1].advertise["client"]
        server = Path(__file__).with_name("copying_store.py")
        return [[sys.executable, "-I", "-S", server, site.bind["client"], primary, str("bug" in self.chosen)]]
