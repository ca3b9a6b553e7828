"""Peer transport: framed messages (``framing``) over TCP (``tcp``), optionally with TLS."""
