"""How the text of a message is read: the names that it mentions, and the terms that find it. Start at ``search``."""
