"""A stand-in that counts orders and their items in two files. With "repairs", its start completes a torn order.

With "trusts-stat", it has no items if it cannot look at their file when it starts.
"""

import os
import socket
import sys
from contextlib import suppress

orders, items = (os.open(name, os.O_WRONLY | os.O_CREAT | os.O_APPEND) for name in ("orders", "items"))


has_items = "trusts-stat" not in sys.argv or os.path.exists("items")


def missing():
    return os.fstat(orders).st_size - os.fstat(items).st_size * has_items


if "repairs" in sys.argv:
    os.write(items, b"." * missing())

with socket.create_server(("0.0.0.0", 8000)) as server:
    while True:
        with suppress(OSError), server.accept()[0] as connection:
            request = connection.recv(100).strip()
            if request == b"order":
                os.write(orders, b".")
                os.write(items, b".")
            elif request == b"check" and missing():
                connection.sendall(b"%d without items\n" % missing())
            elif request == b"count":
                connection.sendall(b"%d" % os.fstat(orders).st_size)
