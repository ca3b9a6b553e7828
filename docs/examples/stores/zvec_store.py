"""Sets in zvec, with a document for each element."""

from pathlib import Path

import zvec
from host import serve

if Path("data").exists():
    elements = zvec.open("data")
else:
    owner = zvec.FieldSchema("owner", zvec.DataType.STRING)
    point = zvec.VectorSchema("point", zvec.DataType.VECTOR_FP32, 2)
    elements = zvec.create_and_open("data", zvec.CollectionSchema("elements", fields=owner, vectors=point))


def add(key: str, value: int) -> None:
    status = elements.insert(zvec.Doc(id=f"{value}_{key}", fields={"owner": key}, vectors={"point": [1.0, 2.0]}))
    if not status.ok():
        raise RuntimeError(status)


def read(key: str) -> list[int]:
    documents = elements.query(filter=f"owner = '{key}'", topk=1024)
    return [int(document.id.partition("_")[0]) for document in documents]


serve(add, read, elements.optimize)
