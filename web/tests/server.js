// Serves the page below a path, as a proxy may, with the events that a test sends.

import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { text } from 'node:stream/consumers';
import { history } from './history.js';

const read = path => readFileSync(new URL(`../../crates/redrive-ops/${path}`, import.meta.url), 'utf8');
const FILES = { 'console.min.js': 'text/javascript', 'console.min.css': 'text/css' };
const POLICY = /const POLICY: &str = "([^"]+)"/.exec(read('src/http/console.rs'))[1].replace(/\\\s+/g, '');
const BASE = '/behind/a/proxy/';

/** With `operate` it is the listener for operations: that gives `[status, answer]` for a method with its path, and a body. */
export async function serve(operate, adminAddress = null) {
  const page = read('assets/index.html').replace('{admin}', operate ? 'this' : adminAddress ?? 'off');
  let historyMinutes = Infinity;
  const streams = new Set();
  let latest = ':\n\n';
  const http = createServer(async (request, response) => {
    if (request.url === BASE) {
      response.writeHead(200, { 'content-type': 'text/html', 'content-security-policy': POLICY }).end(page);
    } else if (request.url.replace(BASE, '') in FILES) {
      const name = request.url.replace(BASE, '');
      response.writeHead(200, { 'content-type': FILES[name] }).end(read(`assets/${name}`));
    } else if (request.url.endsWith('/history')) {
      response.writeHead(200, { 'content-type': 'application/json' }).end(JSON.stringify(history(historyMinutes)));
    } else if (request.url.split('?')[0] === `${BASE}events` && latest) {
      response.writeHead(200, { 'content-type': 'text/event-stream' }).write(latest);
      streams.add(response.on('close', () => streams.delete(response)));
    } else if (operate) {
      const body = await text(request);
      const [status, answer] = await operate(`${request.method} ${request.url.replace(BASE, '')}`, body && JSON.parse(body), response) ?? [];
      if (status) response.writeHead(status, { 'content-type': 'application/json' }).end(JSON.stringify(answer));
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
    limitHistory: minutes => { historyMinutes = minutes; },
    close: () => http.close().closeAllConnections(),
  };
}
