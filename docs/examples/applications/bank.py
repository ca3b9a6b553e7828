"""Moves money between accounts, in transactions at PostgreSQL's default level, READ COMMITTED.

BUG=read-modify-write  computes the new balances from rows that it has not locked
"""

from common import database, selected_bug
from flask import Flask, Response, request

BUG = selected_bug("read-modify-write")

app = Flask(__name__)


@app.post("/transfers")
def transfer() -> Response:
    payer = int(request.json["from"])
    payee = int(request.json["to"])
    amount = request.json["amount"]

    # Two transfers in opposite directions would deadlock, so all take their rows in the same order.
    select = "SELECT id, balance FROM accounts WHERE id IN (%s, %s) ORDER BY id"
    if BUG != "read-modify-write":
        select += " FOR UPDATE"

    connection = database()
    with connection.transaction():
        balances = dict(connection.execute(select, [payer, payee]).fetchall())
        if balances[payer] < amount:
            return Response("Insufficient funds", status=409)

        balances[payer] -= amount
        balances[payee] += amount
        for account, balance in balances.items():
            connection.execute("UPDATE accounts SET balance = %s WHERE id = %s", [balance, account])
    return Response(status=201)


@app.get("/accounts")
def list_balances() -> dict[int, int]:
    return dict(database().execute("SELECT id, balance FROM accounts").fetchall())
