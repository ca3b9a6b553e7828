"""Process-level support: configuration, output and logging, shutdown, ports and the inner event loop."""
