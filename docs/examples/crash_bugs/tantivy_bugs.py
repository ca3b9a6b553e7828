"""tantivy 0.27.0 loses its last commit in a power loss, and cannot repeat a commit that a kill interrupted.

The docstring of `commit` says that the documents are persisted, and that indexing can resume there after a crash or a
hardware failure. After the kill, a leftover `.del` file makes the update fail until `garbage_collect_files` is called.
"""

from pathlib import Path

import tantivy
from crash import Crash, main

SCHEMA = tantivy.SchemaBuilder().add_text_field("name").build()


def store(numbers: range) -> object:
    writer = tantivy.Index(SCHEMA, str(Path.cwd())).writer(num_threads=1)
    for number in numbers:
        writer.delete_documents_by_term("name", str(number))
        writer.add_document(tantivy.Document(name=str(number)))
    writer.commit()
    return writer


def write() -> object:
    return store(range(29, 60))  # replaces one document


def read() -> str:
    found = f"{tantivy.Index.open('.').searcher().num_docs} of 60 documents"
    try:
        write()
    except ValueError as error:
        return f"{found}; repeating the update fails: {error}"
    return found


main(lambda: store(range(30)), write, read, kill=Crash("/^rename", "meta.json"), power=Crash(cut_after_s=0))
