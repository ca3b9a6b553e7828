"""The Python client. Start with ``telegraft.impl.client.client.Client``."""
