import assert from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";

import Database from "libsql";

import { createApp } from "./app.js";

async function start(t) {
  const db = new Database(":memory:");
  const server = createApp(db).listen(0, "127.0.0.1");
  t.after(() => server.close());
  await once(server, "listening");
  const url = `http://127.0.0.1:${server.address().port}/orders`;
  const headers = { "Content-Type": "application/json", "Idempotency-Key": "orders/0/0" };
  return {
    post: (body) => fetch(url, { method: "POST", headers, body }),
    storedIds: () => db.prepare("SELECT id FROM orders").all().map((row) => row.id),
  };
}

test("a repeated call stores the order once", async (t) => {
  const { post, storedIds } = await start(t);
  for (let call = 0; call < 2; call++) {
    const response = await post('{"id": 1}');
    assert.equal(response.status, 200);
    assert.deepEqual(await response.json(), { accepted: 1 });
  }
  assert.deepEqual(storedIds(), [1]);
});

test("an invalid order is rejected", async (t) => {
  const { post, storedIds } = await start(t);
  for (const body of ['{"id": "one"}', "{}", "not JSON"]) {
    assert.equal((await post(body)).status, 422, body);
  }
  assert.deepEqual(storedIds(), []);
});
