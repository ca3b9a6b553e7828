"""I Hate Money 7.2.1 adds a member twice if two requests arrive at once, although it rejects a name that is taken.

This needs no fault. The control sends the same requests one after the other. The script needs gunicorn, and uses
SQLite; the bug also occurs on PostgreSQL 15.
"""

import os
import sys
from base64 import b64encode
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import chdir, suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from urllib.error import HTTPError

from crash import http, server

PORT = 24246
ROUNDS = 20
COMMAND = f"{sys.executable} -m gunicorn --bind 127.0.0.1:{PORT} --threads 2 ihatemoney.wsgi:application"

SETTINGS = """
import os
import ihatemoney.currency_convertor

# Avoid the download of exchange rates.
ihatemoney.currency_convertor.CurrencyConverter.get_rates = lambda _: {"XXX": 1}

SQLALCHEMY_DATABASE_URI = f"sqlite:///{os.getcwd()}/budget.db"
SECRET_KEY = "example"
MAIL_SUPPRESS_SEND = True
PASSWORD_HASH_METHOD = "pbkdf2:sha256:1"
"""


def count_duplicates(project: str, threads: int) -> int:
    fields = {"id": project, "name": project, "password": "example", "contact_email": "owner@example.org"}
    http(PORT, "/api/projects", fields)
    members = f"/api/projects/{project}/members"
    login = "Basic " + b64encode(f"{project}:example".encode()).decode()

    def add(name: str) -> None:
        with suppress(HTTPError):
            http(PORT, members, {"name": name}, Authorization=login)

    with ThreadPoolExecutor(threads) as pool:
        for number in range(ROUNDS):
            list(pool.map(add, [f"member{number}"] * 2))
    names = Counter(member["name"] for member in http(PORT, members, Authorization=login))
    assert len(names) == ROUNDS
    return names.total() - ROUNDS


with TemporaryDirectory() as folder, chdir(folder):
    settings = Path(folder, "ihatemoney.cfg")
    settings.write_text(SETTINGS)
    os.environ |= {"IHATEMONEY_SETTINGS_FILE_PATH": str(settings), "HOME": folder}
    with server(COMMAND, PORT, lambda: http(PORT, "/api/currencies")):
        for mode, threads in (("concurrent", 2), ("sequential", 1)):
            print(f"{mode}: {count_duplicates(mode, threads)} of {ROUNDS} members exist twice")
