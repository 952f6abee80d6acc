// Serves the page below a path, as a proxy may, with the events that a test sends.

import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { text } from 'node:stream/consumers';

const PAGE = readFileSync(new URL('../../crates/redrive-ops/assets/page.html', import.meta.url), 'utf8');
const LETTERS = readFileSync(new URL('../../crates/redrive-ops/assets/letters.js', import.meta.url), 'utf8');
const POLICY = "default-src 'none'; script-src 'unsafe-inline'; style-src 'unsafe-inline'; connect-src 'self'; img-src data:";
const BASE = '/behind/a/proxy/';

/** With `operate` it is the listener for operations: that gives `[status, answer]` for a method with its path, and a body. */
export async function serve(operate, adminAddress = null) {
  const page = operate ? PAGE.replace('// letters.js\n', () => LETTERS)
    : PAGE.replace('ADMIN_ADDRESS = null', `ADMIN_ADDRESS = ${JSON.stringify(adminAddress)}`);
  const streams = new Set();
  let latest = ':\n\n';
  const http = createServer(async (request, response) => {
    if (request.url === BASE) {
      response.writeHead(200, { 'content-type': 'text/html', 'content-security-policy': POLICY }).end(page);
    } else if (request.url === `${BASE}events` && latest) {
      response.writeHead(200, { 'content-type': 'text/event-stream' }).write(latest);
      streams.add(response.on('close', () => streams.delete(response)));
    } else if (operate) {
      const body = await text(request);
      const [status, answer] = await operate(`${request.method} ${request.url.replace(BASE, '')}`, body && JSON.parse(body));
      response.writeHead(status, { 'content-type': 'application/json' }).end(JSON.stringify(answer));
    } else {
      response.writeHead(502).end();
    }
  });
  await once(http.listen(0, '127.0.0.1'), 'listening');
  return {
    url: `http://127.0.0.1:${http.address().port}${BASE}`,
    send(lag) {
      latest = `data: ${JSON.stringify(lag)}\n\n`;
      for (const stream of streams) stream.write(latest);
    },
    /** Ends the streams, and answers 502 until the next `send`. */
    fail() {
      latest = null;
      for (const stream of streams) stream.destroy();
    },
    /** The streams that are open stay so, and get nothing more. */
    forget: () => streams.clear(),
    close: () => http.close().closeAllConnections(),
  };
}
