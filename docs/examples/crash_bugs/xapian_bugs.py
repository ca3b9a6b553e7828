"""Xapian 1.4.22 (Debian's python3-xapian) loses its last commit in a power loss, or becomes corrupt.

Its administrator's guide says that a database stays valid through a power cut. After a power loss in the second of two
commits (`commit`), `iamglass` refers to overwritten blocks. Between commits (`power`), only the last one is lost.
"""

import xapian
from crash import Crash, main


def store(revisions: range) -> object:
    database = xapian.WritableDatabase("data")
    for revision in revisions:
        document = xapian.Document()
        document.set_data(f"revision {revision}")
        document.add_term(f"term{revision}")
        database.replace_document(1, document)
        database.commit()
    return database


def read() -> str:
    return xapian.Database("data").get_document(1).get_data().decode()


main(
    lambda: store(range(1, 9)),
    lambda: store(range(9, 11)),
    read,
    power=Crash(cut_after_s=0),
    commit=Crash("fdatasync:when=2", "data/docdata.glass", cut_after_s=0),  # in the commit of revision 10
)
