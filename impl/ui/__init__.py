"""The chat's user interfaces, for browsers and terminals."""
