"""Built-in adapters for third-party systems."""
