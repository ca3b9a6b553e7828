"""The generated part of each page in ``docs/reference``; see ``telegraft.dev.api_reference``."""
