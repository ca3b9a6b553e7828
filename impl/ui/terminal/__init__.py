"""``telegraft chat``: the chat in a terminal.

Theory of operation
-------------------
``keys`` and ``line`` turn what is typed into a line of text. ``talk`` carries out these lines, and ``chats`` keeps the
user's chats up to date, both with a ``Client``. ``screen`` turns their state into the lines of a terminal. ``terminal``
connects them to a real one.
"""
