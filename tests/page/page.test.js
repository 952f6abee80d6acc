// The page in Chromium, fed with fixtures: `npm test` here, after `scripts/setup test`.

import assert from 'node:assert/strict';
import { after, before, describe, it } from 'node:test';
import { IS_FULL_TIER, SCREENSHOTS, assertFits, assertWhole, inEveryLook, inTwoLooks, launch, look, says, tab, unfold, words } from './browser.js';
import { NOW, STATES, busy, callsHung, deadLetters, empty, failing, keyBlocked, lag, pausedByOperator, stalled, waitingOnly } from './fixtures.js';
import { serve } from './server.js';

const RENDER_GOAL_MS = 200;

/** What a person must be able to read in each state, with nothing unfolded. */
const TOLD = {
  'failing': [/1 pipeline needs attention/, /payments ✕ FAILING needs attention the last 2000 calls failed/, /Next redrive dlq groups/,
    /recent failure: http-422 \(permanent\) · 2,000 times, last 8s ago The handler rejects/, /breaker off/, /Nothing succeeds/],
  'busy': [/payments ▲ BEHIND .* also ▲ DEAD_LETTERS 1208 open dead letters Next redrive dlq groups/, /breaker closed/, /Due ≤ 51,026 the oldest for 42s/, /Drained in 1m 22s/, /λ arrivals 1,240\/s μ completions 2,150\/s/,
    /2,389\/s, limit 3,000\/s/, /38 behind their keys/, /source \/ 7 has ≤ 6,200 due/, /replay 0 due/,
    /1,204 open, the oldest 2h 3 claimed, the oldest 10m 40 replaying 1 evidence-lost 880 recovered 2 wont-fix/,
    /▲ Retention may delete the dead letter of a case in 1d 1h.* Owned by team-payments. Runbook/],
  'waiting-only': [/Due 0 nothing is late/, /not late; the next is due in 2s/, /Stuck Nothing/, /At risk Nothing/, /5.3K until 20m/, /Keeps up/],
  'stalled': [/STALLED needs attention/, /Stuck for 4m/, /also ▲ BEHIND/, /Does not drain/, /At risk Not yet/],
  'breaker-open': [/payments ⊘ BREAKER_OPEN needs attention/, /Stuck 12 tasks circuit breaker open/, /Breaker open on 3 of 3 workers: failing/, /Next redrive status payments/,
    /also ✕ FAILING .* recent failure: connect \(transient\) · once, 12s ago/],
  'retention-risk': [/At risk in 25m/, /source ▲ 25m left of 6h/, /Drained in 2h/],
  'empty': [/No pipeline needs attention/, /✓ OK nothing is due/, /Due 0 .* Waiting 0 .* Stuck Nothing .* At risk Nothing/],
  'lost': [/At risk ≤ 1,204 lost/, /Lost · task 3/, /Next redrive lag ack payments/],
  'stopped': [/Stuck Everything/, /Handler No worker is alive/, /Forecast Needs a worker heartbeat/,
    /Dead letter cases Not known/],
  'unknown': [/did not answer/, /Due Not known .* Waiting Not known .* Stuck Not known .* At risk Not known/],
  'several': [/2 pipelines need attention/, /BLOCKED refunds 0 due .* LSO_STUCK invoices .* PAUSED payments/],
};
/** The same for each pipeline of the state `several`. */
const PAGES = {
  refunds: /Stuck 1 task blocked: dlq .* Restoring · task 5 Isolating · task 6 .* Dead letters · blocked/,
  invoices: /Stuck for 3m [\d,]+ behind an open transaction .* source \/ 7 has ≤ 500 uncommitted/,
  payments: /payments ❚❚ PAUSED .* Stuck 2 tasks paused by an operator .* Paused · tasks 1, 2 · by on-call .* ticket OPS-1/,
};

/** Runs in the browser: its time passes only by `pass`, and each event is timed until its frame is painted. */
function instrument(now) {
  const later = setTimeout;
  const timers = new Map();
  let last = 0;
  Date.now = () => now;
  // Timers of a second and more are the page's; shorter ones are axe's.
  window.setTimeout = (run, ms) => ms >= 1000 ? (timers.set(--last, { run, at: now + ms }), last) : later(run, ms);
  window.setInterval = run => timers.set(--last, { run, at: 0, repeats: true });
  const clear = clearTimeout;
  window.clearTimeout = id => timers.delete(id) || clear(id);
  window.pass = seconds => {
    now += seconds * 1000;
    for (const [id, { run, at, repeats }] of [...timers]) if (at <= now && (repeats || timers.delete(id))) run();
  };
  window.renders = [];
  window.failures = 0;
  window.EventSource = class extends EventSource {
    constructor(url) {
      super(url);
      this.addEventListener('error', () => window.failures++);
      this.addEventListener('message', () => {
        const began = performance.now();
        requestAnimationFrame(() => later(() => window.renders.push(performance.now() - began)));
      });
    }
  };
}

describe('the page', () => {
  let browser, page, faults, server;

  before(async () => {
    browser = await launch();
    ({ page, faults } = await tab(browser));
    await page.addInitScript(instrument, NOW);
  });
  after(async () => {
    await browser?.close();
    if (IS_FULL_TIER) console.log(`screenshots: ${SCREENSHOTS}`);
  });

  /** A test on a page that was just opened, and has no numbers yet. */
  const test = (name, body) => it(name, async t => {
    server = await serve();
    try {
      await look(page, 1280, 'light');
      await page.goto(server.url);
      await body(t);
      assert.deepEqual(faults.splice(0), []);
    } finally {
      server.close();
    }
  });

  /** Sends it, and tells how many milliseconds it took to show. */
  async function show(data) {
    await page.evaluate(() => { window.renders = []; });
    server.send(data);
    await page.waitForFunction(() => window.renders.length);
    return page.evaluate(() => window.renders[0]);
  }

  const pass = seconds => page.evaluate(seconds => window.pass(seconds), seconds);
  const focused = () => page.evaluate(() => document.activeElement.ariaLabel ?? document.activeElement.textContent.split(' · ')[0]);
  const selection = () => page.evaluate(() => getSelection().toString());

  // One after the other on one page, so that what a state leaves behind is seen in the next.
  test('tells each state in words, fits 1280 and 400 px, and is accessible in light and dark', async () => {
    for (const [name, data] of Object.entries(STATES)) {
      await show(data);
      await inEveryLook(page, name, { auditsBoth: name === 'several' });
      await assertWhole(page);
      const text = await words(page);
      for (const pattern of TOLD[name]) assert.match(text, pattern, `${name} lacks ${pattern}: ${text}`);
    }
    for (const [name, pattern] of Object.entries(PAGES)) {
      await page.goto(`${server.url}#pipeline-${name}`);
      await says(page, pattern);
    }
    await show(STATES['breaker-open']);
    await unfold(page);
    await inEveryLook(page, 'unfolded', { auditsBoth: true });
  });

  test('gives no all-clear that the numbers do not bear out', async () => {
    const [risk, unknown, blocked] = ['retention-risk', 'unknown', 'several'].map(name => STATES[name].pipelines.at(-1));
    const paused = pausedByOperator();
    const cases = [
      [{ ...paused, total: risk.total, needs_attention: true, findings: [...paused.findings, ...risk.findings] }, /1 pipeline needs attention.* At risk in 25m/],
      [{ ...risk, total: { ...risk.total, expires_in_seconds: null } }, /At risk The backlog/],
      [{ ...unknown, total: risk.total, lanes: risk.lanes }, /Stuck Not known .* No worker heartbeats/],
      [{ ...blocked, total: null, lanes: [], blocked: [{ tasks: [], by: 'broker', why: '' }] }, /Due Not known .* Stuck A worker blocked: broker/],
    ];
    for (const [pipeline, told] of cases) {
      await show(lag(pipeline));
      assert.match(await words(page), told);
    }
  });

  test('shows hung calls and blocked keys in place of a healthy state', async () => {
    await show(lag(keyBlocked()));
    assert.match(await words(page), /1 pipeline with a warning.* payments ▲ KEY_BLOCKED task 7.* Stuck for 12m a key is blocked/);
    await show(lag(callsHung()));
    const text = await words(page);
    assert.match(text, /payments ▲ CALLS_HUNG .* also ▲ KEY_BLOCKED .* Next redrive versions ls --held/);
    assert.match(text, /Stuck 4 tasks hung calls take all slots .* 50 hung calls, the oldest for 25s/);
    assert.doesNotMatch(text, /WAITING/);
    await assertWhole(page);
    await inEveryLook(page, 'warnings');
  });

  test('draws bars to scale', async () => {
    await show(STATES['retention-risk']);
    const percent = selector => page.$eval(selector, bar => Math.round(100 * bar.offsetWidth / bar.parentNode.offsetWidth));
    assert.deepEqual([await percent('.retention i'), await percent('.forecast i')], [93, 33]);
  });

  test('puts first what needs a person, then the worse state', async () => {
    await show(lag(empty({ name: 'a' }), waitingOnly({ name: 'b' }), pausedByOperator({ name: 'c' }), stalled({ name: 'd' })));
    assert.deepEqual(await page.locator('.overview a').allTextContents(), ['d', 'c', 'b', 'a']);
    assert.equal(await page.title(), 'STALLED · shop · redrive');
  });

  test('never shows a pipeline with an incident as OK, and puts it before healthy ones', async () => {
    await show(lag(empty({ name: 'a' }), deadLetters({ name: 'b' }), failing({ name: 'c' })));
    assert.deepEqual(await page.locator('.overview .badge').allTextContents(), ['✕ FAILING', '▲ DEAD_LETTERS', '✓ OK']);
    assert.equal(await page.title(), 'FAILING · shop · redrive');
  });

  test('is used by keyboard in the order in which it is read', async () => {
    await show(lag(stalled()));
    const steps = [
      ['Tab', /^Copy redrive lag payments/], ['Enter', /^Copied/], ['Tab', /^15 minutes/], ['Tab', /^1 hour/], ['Tab', /^24 hours/],
      ['Tab', /^Worst partitions$/], ['Enter', /^Worst partitions$/], ['Tab', /^Worst partitions of payments$/], ['Tab', /^Lanes$/], ['Tab', /^Workers$/],
      ['Tab', /^JSON/], ['Tab', /^Metrics/],
    ];
    for (const [key, reached] of steps) {
      await page.keyboard.press(key);
      assert.match(await focused(), reached);
      assert.equal(await page.evaluate(() => getComputedStyle(document.activeElement).outlineStyle), 'solid');
    }
    await page.context().grantPermissions(['clipboard-read']);
    assert.equal(await page.evaluate(() => navigator.clipboard.readText()), 'redrive lag payments --partitions');
  });

  test('keeps focus, selection and what is unfolded while numbers, states and places change', async () => {
    await show(lag(busy({ name: 'refunds' }), waitingOnly()));
    await page.getByRole('link', { name: 'payments' }).focus();
    for (const payments of [stalled(), waitingOnly()]) {
      await show(lag(busy({ name: 'refunds' }), payments));
      assert.equal(await words(page, '.overview a'), payments.exit_code ? 'payments' : 'refunds');
      assert.equal(await focused(), 'payments');
    }
    await page.keyboard.press('Enter');
    await page.locator('summary').first().press('Enter');
    await page.$eval('h2', ({ firstChild: name }) => getSelection().setBaseAndExtent(name, 0, name, name.length));
    for (const payments of [stalled(), busy(), waitingOnly()]) {
      await show(lag(busy({ name: 'refunds' }), payments));
      assert.deepEqual([await focused(), await selection(), await page.locator('details[open]').count()], ['Worst partitions', 'payments', 1]);
    }
  });

  test('lists 50 pipelines, the worst first', async () => {
    const healthy = Array.from({ length: 48 }, (_, number) => waitingOnly({ name: `orders-${number}`, size: 2 }));
    await show(lag(...healthy, busy({ name: 'refunds' }), stalled()));
    const names = await page.locator('.overview a').allTextContents();
    assert.deepEqual([names.length, ...names.slice(0, 3)], [50, 'payments', 'refunds', 'orders-0']);
    await inTwoLooks(page, 'overview');
  });

  test('names the periods of the history in each range, and shows an empty history as gaps', async () => {
    await show(STATES.busy);
    await says(page, /Lag from 09:12:00 until now, and 1 earlier Failures from 08:48:00 until 08:52:00 Paused from .* Breaker open from 08:52:00 until 09:06:00 Replay from/);
    await page.getByRole('button', { name: '15 minutes' }).click();
    await says(page, /Lag before 09:15:10 until now Paused before 09:15:10 until 09:16:00 Replay/);
    await page.getByRole('button', { name: '24 hours' }).click();
    await says(page, /Failures from 08:50:00 .* in steps of 5m/);
    server.clearHistory();
    await pass(5);
    await says(page, /24 hours Due lag latest step due \(≤\) – age of the oldest –/);
    await inTwoLooks(page, 'no-history');
  });

  test('shows markup in any text as text, however long', async () => {
    const markup = `"'><img src=x>\`<img src=x>\`${'w'.repeat(250)}`;
    await look(page, 400, 'light');
    await show(JSON.parse(JSON.stringify(STATES.several), (field, value) => typeof value === 'string' && !['state', 'label'].includes(field) ? value + markup : value));
    await assertFits(page, 'long names');
    await page.locator('.overview a').first().click();
    await says(page, /Workers/);
    await unfold(page);
    assert.equal(await words(page, 'h2'), `refunds${markup}`);
    assert.equal(await page.locator('img').count(), 0);
    await assertFits(page, 'long texts');
  });

  test('says that the connection is lost, keeps the last numbers, and comes back after a 502', async () => {
    await says(page, /Waiting for data/);
    await show(STATES['waiting-only']);
    server.fail();
    await says(page, /Not live Connection lost.* as of 2026-01-15 09:30:00 UTC .* Due 0/);
    assert.doesNotMatch(await words(page), /No pipeline needs attention/);
    await inEveryLook(page, 'connection-lost');
    await pass(2);
    await page.waitForFunction(() => window.failures === 2);
    server.send(STATES.stalled);
    await pass(2);
    await says(page, /● Live .* STALLED/);
    assert.equal(await words(page, '#notice'), '');
  });

  test('says that data is stale where a stream is silent, and opens another', async () => {
    await show(STATES.busy);
    server.forget();
    server.send(lag(stalled({ at: NOW + 60_000 })));
    await pass(9);
    assert.equal(await words(page, '#notice'), '');
    await pass(2);
    assert.match(await words(page, '#notice'), /^Stale data/);
    await pass(50);
    await pass(2);
    await says(page, /● Live .* STALLED/);
  });

  test('tells a pipeline that is not refreshed from a clock that is behind', async () => {
    const at = NOW - 3_600_000;
    await show(lag(busy({ at }), empty({ name: 'refunds', at })));
    assert.match(await words(page, '#notice'), /for payments, refunds\./);
    await show(lag(busy({ at: at + 2000 }), empty({ name: 'refunds', at })));
    assert.match(await words(page, '#notice'), /for refunds\./);
  });

  test('does not say that it keeps up where all that arrives is put aside', async () => {
    await show(lag(waitingOnly({ rates: [5, 0], nothing_succeeds: true })));
    assert.match(await words(page, '.forecast'), /Nothing succeeds/);
  });

  test('says so where it cannot read an event', async () => {
    await show(STATES.busy);
    await show(lag({ pipeline: 'payments' }));
    assert.match(await words(page), /Not live Unreadable data.* BEHIND/);
  });

  test('renders no more elements for 1,000 partitions than for 100', async () => {
    const elements = async size => {
      await show(lag(stalled({ size })));
      await says(page, /Lag from/);
      await unfold(page);
      assert.match(await words(page, 'tbody tr'), /^source \/ 7 9,100 /);
      return page.locator('body *').count();
    };
    assert.equal(await elements(1000), await elements(100));
  });

  // A bound on speed, so only the soak checks it.
  if (process.env.REDRIVE_TEST_SIZE === 'full') test('renders 1,000 partitions in time', async t => {
    const [first, updates] = [[], []];
    for (let round = 0; round < 5; round++) {
      await show(lag());
      first.push(await show(lag(busy({ size: 1000 }))));
      await unfold(page);
      updates.push(await show(lag(stalled({ size: 1000 }))));
    }
    assert.match(await words(page, 'tbody tr'), /^source \/ 7 9,100 /);
    for (const [what, times] of Object.entries({ 'from nothing': first, 'an update': updates })) {
      const [, , median, , slowest] = times.map(Math.round).sort((a, b) => a - b);
      t.diagnostic(`1,000 partitions × 6 lanes, ${what}: median ${median} ms, slowest ${slowest} ms; the goal is ${RENDER_GOAL_MS} ms`);
      assert(median <= 5 * RENDER_GOAL_MS, `${what} took ${median} ms, over five times the goal`);
    }
  });
});
