"""The commands for a chat's messages and their files. Start at ``send``."""
