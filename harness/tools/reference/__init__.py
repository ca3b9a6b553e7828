"""The generated part of each page in ``docs/reference``; see ``telegraft.harness.tools.api_reference``."""
