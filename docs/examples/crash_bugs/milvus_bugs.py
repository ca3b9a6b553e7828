"""Milvus Lite 3.2.2 doubles rows after a kill in `flush`, and cannot open them after a power loss that follows it."""

from crash import Crash, main
from milvus_lite import CollectionSchema, DataType, FieldSchema, MilvusLite


def prepare() -> None:
    number = FieldSchema("number", DataType.INT64, is_primary=True)
    point = FieldSchema("point", DataType.FLOAT_VECTOR, dim=2)
    MilvusLite("data").create_collection("points", CollectionSchema([number, point]))


def write() -> object:
    database = MilvusLite("data")
    collection = database.get_collection("points")
    collection.insert([{"number": number, "point": [1.0, 2.0]} for number in range(60)])
    collection.flush()
    return database


def read() -> str:
    database = MilvusLite("data")
    collection = database.get_collection("points")
    collection.load()
    return f"{len(collection.query('number >= 0'))} rows; expected 60"


LOG = "data/collections/points/wal/wal_data_000001.arrow"
main(prepare, write, read, kill=Crash("/^unlink", LOG), power=Crash(cut_after_s=0))
