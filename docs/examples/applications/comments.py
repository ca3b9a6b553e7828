"""Stores the comments on posts.

BUG=retry        retries an insert without an idempotency key
BUG=early-reply  commits after it has sent the response
"""

from uuid import uuid4

import psycopg
from common import database, selected_bug
from flask import Flask, Response, request

BUG = selected_bug("retry", "early-reply")

INSERT = "INSERT INTO comments VALUES (%s, %s, %s) ON CONFLICT (request_id) DO NOTHING"

app = Flask(__name__)


@app.post("/posts/<post>/comments")
def add_comment(post: str) -> Response:
    request_id = None if BUG == "retry" else uuid4()
    row = [post, request.json["comment"], request_id]
    response = Response(status=201)

    if BUG == "early-reply":
        connection = database()
        connection.execute("BEGIN")
        connection.execute(INSERT, row)
        response.call_on_close(connection.commit)
        return response

    try:
        database().execute(INSERT, row)
    except psycopg.OperationalError:
        database().execute(INSERT, row)
    return response


@app.get("/posts/<post>/comments")
def list_comments(post: str) -> dict[str, list[int]]:
    rows = database().execute("SELECT comment FROM comments WHERE post = %s", [post]).fetchall()
    return {"comments": [comment for (comment,) in rows]}
