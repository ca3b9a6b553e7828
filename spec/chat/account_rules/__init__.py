"""The rules for accounts, their sessions, and the rights that they grant. Start at ``accounts``."""
