from contextlib import closing
from pathlib import Path

import pytest
from fastapi.testclient import TestClient

from app import app, connect

client = TestClient(app, headers={"Content-Type": "application/json", "Idempotency-Key": "orders/0/0"})


@pytest.fixture(autouse=True)
def empty_database(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("app.DATABASE", tmp_path / "orders.db")


def stored_ids() -> list[int]:
    with closing(connect()) as db:
        return [row[0] for row in db.execute("SELECT id FROM orders")]


def test_a_repeated_call_stores_the_order_once() -> None:
    for _ in range(2):
        response = client.post("/orders", json={"id": 1})
        assert (response.status_code, response.json()) == (200, {"accepted": 1})
    assert stored_ids() == [1]


@pytest.mark.parametrize("body", ['{"id": "one"}', "{}", "not JSON"])
def test_an_invalid_order_is_rejected(body: str) -> None:
    assert client.post("/orders", content=body).status_code == 422
    assert stored_ids() == []
