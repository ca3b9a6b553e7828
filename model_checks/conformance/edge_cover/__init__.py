"""Edge cover: makes the real Raft implementation take every transition in the specification's state graph."""
