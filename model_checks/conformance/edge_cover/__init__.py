"""Edge cover: drives real Raft cores over every edge of the specification's state graph."""
