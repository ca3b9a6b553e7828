"""The effect of each chat command on the database, and the reply to each query."""
