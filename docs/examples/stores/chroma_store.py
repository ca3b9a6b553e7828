"""Sets in Chroma. Each element is stored as a vector of its bytes, so that a read needs the vector index."""

import chromadb
from host import serve

FREQUENT_SAVES = {"hnsw": {"sync_threshold": 8}}

client = chromadb.PersistentClient("data", chromadb.Settings(anonymized_telemetry=False))
elements = client.get_or_create_collection("elements", configuration=FREQUENT_SAVES, embedding_function=None)


def add(key: str, value: int) -> None:
    elements.add(f"{value}_{key}", list(map(float, value.to_bytes(8))), {"owner": key})


def read(key: str) -> list[int]:
    found = elements.get(where={"owner": key}, include=["embeddings"])
    return [int.from_bytes(map(int, vector)) for vector in found["embeddings"]]


serve(add, read)
