"""Process-level support: configuration, output and logging, the inner event loop, ``sockets`` and ``processes``."""
