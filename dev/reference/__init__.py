"""The generated part of each page in ``docs/reference``; see ``telegraft.dev.reference.generate``."""
