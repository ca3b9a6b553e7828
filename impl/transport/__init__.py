"""Peer transport: framed messages (``framing``) over TCP (``tcp``), on the ``stream`` that HTTP uses too."""
