"""Makes one HTTP request to one node, in an event loop or on a blocking thread. Start at ``exchange``."""
