"""Sets in Ladybug, with a node for each element."""

import ladybug
from host import serve

graph = ladybug.Connection(ladybug.Database("graph", buffer_pool_size=256 << 20, max_db_size=1 << 30), num_threads=1)
graph.execute("CREATE NODE TABLE IF NOT EXISTS Element (name STRING PRIMARY KEY, owner STRING, number INT64)")


def add(key: str, value: int) -> None:
    element = {"name": f"{value}_{key}", "owner": key, "number": value}
    graph.execute("CREATE (:Element {name: $name, owner: $owner, number: $number})", element)


def read(key: str) -> list[int]:
    rows = graph.execute("MATCH (element:Element {owner: $owner}) RETURN element.number", {"owner": key})
    return [row[0] for row in rows.get_all()]


serve(add, read, lambda: graph.execute("CHECKPOINT"))
