"""zvec 0.8.0 cannot open a collection whose newest manifest or log is empty."""

import zvec
from crash import JOURNAL_COMMIT_S, Crash, main

NAMES = [f"doc{number}" for number in range(60)]


def store(collection: zvec.Collection, names: list[str]) -> zvec.Collection:
    statuses = collection.insert([zvec.Doc(id=name, vectors={"point": [1.0, 2.0]}) for name in names])
    assert all(status.ok() for status in statuses)
    collection.flush()
    return collection


def prepare() -> None:
    point = zvec.VectorSchema("point", zvec.DataType.VECTOR_FP32, 2)
    store(zvec.create_and_open("data", zvec.CollectionSchema("points", vectors=point)), NAMES[:30])


def write() -> object:
    return store(zvec.open("data"), NAMES[30:])


def read() -> str:
    return f"{len(zvec.open('data').fetch(NAMES))} of 60 documents"


main(
    prepare,
    write,
    read,
    manifest=Crash("write", "data/manifest.2"),
    log=Crash("write", "data/0/2.wal"),
    power=Crash(cut_after_s=JOURNAL_COMMIT_S),
)
