"""Sets in Milvus Lite, with a row for each element."""

from host import serve
from milvus_lite import CollectionSchema, DataType, FieldSchema, MilvusLite

database = MilvusLite("data")
if not database.has_collection("elements"):
    name = FieldSchema("name", DataType.VARCHAR, max_length=100, is_primary=True)
    owner = FieldSchema("owner", DataType.VARCHAR, max_length=100)
    point = FieldSchema("point", DataType.FLOAT_VECTOR, dim=2)
    database.create_collection("elements", CollectionSchema([name, owner, point]))
elements = database.get_collection("elements")
elements.load()


def add(key: str, value: int) -> None:
    elements.insert([{"name": f"{value}_{key}", "owner": key, "point": [1.0, 2.0]}])


def read(key: str) -> list[int]:
    rows = elements.query(f"owner == '{key}'", output_fields=["name"])
    return [int(row["name"].partition("_")[0]) for row in rows]


serve(add, read, elements.flush, every=10)
