"""Helpers for TCP sockets, which the peer transport, the HTTP server and the client use. Start at ``accept``."""
