"""Chroma 1.5.9 cannot read its vectors after a crash around the saving of its index, which follows 1,000 adds."""

import chromadb
from crash import Crash, main


def connect(name: str) -> chromadb.Collection:
    client = chromadb.PersistentClient("data", chromadb.Settings(anonymized_telemetry=False))
    return client.get_or_create_collection(name, embedding_function=None)


def store(name: str, numbers: range) -> None:
    connect(name).add(list(map(str, numbers)), [[float(number), 0.0] for number in numbers])


def prepare() -> None:
    store("old", range(1000))


def write() -> None:
    store("old", range(1000, 2000))
    store("new", range(1000))


def read() -> str:
    found = sum(len(connect(name).get(include=["embeddings"])["embeddings"]) for name in ("new", "old"))
    return f"{found} of 3000 vectors"


main(prepare, write, read, kill=Crash("write", "data/*/index_metadata.pickle"), power=Crash(cut_after_s=0))
