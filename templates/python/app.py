"""Stores each order once, however often redrive sends it."""

import sqlite3
from contextlib import closing

from fastapi import FastAPI, HTTPException, Request
from fastapi.exceptions import RequestValidationError
from fastapi.responses import JSONResponse
from pydantic import BaseModel, Field

DATABASE = "orders.db"

app = FastAPI()


class Order(BaseModel):
    id: int = Field(strict=True, gt=0, lt=2**63)
    simulate: str | None = None  # only for the simulated failures


def connect() -> sqlite3.Connection:
    db = sqlite3.connect(DATABASE)
    db.execute("CREATE TABLE IF NOT EXISTS orders (idempotency_key TEXT PRIMARY KEY, id INTEGER NOT NULL)")
    return db


@app.post("/orders")
def accept(order: Order, request: Request) -> dict[str, int]:
    key = request.headers.get("Idempotency-Key")
    if not key:
        raise HTTPException(400, "missing Idempotency-Key header")

    # BEGIN simulated failures: delete this block after the first run.
    if order.simulate == "outage" and request.headers.get("Redrive-Attempt") == "1":
        raise HTTPException(503, "simulated outage")
    if order.simulate == "bug" and "Redrive-Replay-Id" not in request.headers:
        raise HTTPException(422, "simulated bug")
    # END simulated failures

    with closing(connect()) as db, db:
        # A repeated call has the same key, so it inserts nothing and returns the stored order.
        db.execute("INSERT INTO orders VALUES (?, ?) ON CONFLICT DO NOTHING", (key, order.id))
        (stored,) = db.execute("SELECT id FROM orders WHERE idempotency_key = ?", (key,)).fetchone()
    return {"accepted": stored}


@app.exception_handler(RequestValidationError)
def reject(_request: Request, error: RequestValidationError) -> JSONResponse:
    # FastAPI's default response repeats the body, which fails with a 500 if the record is not UTF-8.
    problems = [{"loc": problem["loc"], "msg": problem["msg"]} for problem in error.errors()]
    return JSONResponse({"detail": problems}, status_code=422)
