import Database from "libsql";

import { createApp } from "./app.js";

const port = process.env.PORT || 8080;

createApp(new Database("orders.db")).listen(port, "127.0.0.1", (error) => {
  if (error) {
    throw error;
  }
  console.log(`listening on 127.0.0.1:${port}`);
});
