// Stores each order once, however often redrive sends it.

import express from "express";

export function createApp(db) {
  db.exec("CREATE TABLE IF NOT EXISTS orders (idempotency_key TEXT PRIMARY KEY, id INTEGER NOT NULL)");
  const insert = db.prepare("INSERT INTO orders VALUES (?, ?) ON CONFLICT DO NOTHING");
  const select = db.prepare("SELECT id FROM orders WHERE idempotency_key = ?");
  const app = express();

  app.post("/orders", express.json(), (request, response) => {
    const key = request.get("Idempotency-Key");
    if (!key) {
      return response.status(400).json({ error: "missing Idempotency-Key header" });
    }
    const order = request.body;
    if (!Number.isSafeInteger(order?.id) || order.id < 1) {
      return response.status(422).json({ error: "id must be a positive integer" });
    }

    // BEGIN simulated failures: delete this block after the first run.
    if (order.simulate === "outage" && request.get("Redrive-Attempt") === "1") {
      return response.status(503).json({ error: "simulated outage" });
    }
    if (order.simulate === "bug" && !request.get("Redrive-Replay-Id")) {
      return response.status(422).json({ error: "simulated bug" });
    }
    // END simulated failures

    // A repeated call has the same key, so it inserts nothing and returns the stored order.
    insert.run(key, order.id);
    response.json({ accepted: select.get(key).id });
  });

  app.use((error, request, response, next) => {
    if (error.type !== "entity.parse.failed") {
      return next(error);
    }
    response.status(422).json({ error: "the order is not a JSON object" });
  });

  return app;
}
