"""Web Push (RFC 8030): notifications for browsers in which the web UI is closed. Start reading at ``sender``."""
