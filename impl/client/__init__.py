"""The Python client. Start with ``impl.client.client.Client``."""
