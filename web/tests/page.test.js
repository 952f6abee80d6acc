// The page in Chromium, fed with fixtures: `npm test` here, after `scripts/setup test`.

import assert from 'node:assert/strict';
import { after, before, describe, it } from 'node:test';
import { IS_FULL_TIER, SCREENSHOTS, assertFits, assertWhole, inEveryLook, inTwoLooks, launch, look, says, tab, unfold, words } from './browser.js';
import { NOW, STATES, busy, callsHung, deadLetters, empty, failing, incidents, keyBlocked, lag, pausedByOperator, stalled, waitingOnly } from './fixtures.js';
import { serve } from './server.js';

const RENDER_GOAL_MS = 200;

/** What a person must be able to read in each state, with nothing unfolded. */
const TOLD = {
  'effect': [/1 problem needs attention Calls fail Needs attention .* Effect: The breaker is open/],
  'incidents': [/2 problems need attention Every call of tenant #1 times out Needs attention payments started 1m 35s ago 457 records Example, 4s ago: timeout/,
    /Pipeline Status Last 15 minutes Rate Errors Latency Due Waiting Held Dead letters payments Needs attention 260\/s 2.1%/, /invoices Warning .* emails Healthy/],
  'failing': [/payments Failing 1 problem needs attention The last 2000 calls failed/, /breaker off/, /Nothing succeeds/],
  'busy': [/2 warnings 1208 open dead letters Warning .* 51026 due.* Warning/, /Source ≤ 51,026 due the oldest for 42s/, /Drained in 1m 22s/,
    /Arriving 1,240\/s Finishing 2,150\/s/, /Handler 2,150\/s · 2.1% errors 3 workers · breaker closed · limit 3,000\/s/, /38 behind their keys/,
    /source \/ 7 has ≤ 6,200 due/, /Dead letters 1,204 open/,
    /1,204 open, the oldest 2h 3 claimed, the oldest 10m 40 replaying 1 with a deleted dead letter 880 recovered 2 will not be fixed/,
    /▲ Retention may delete the dead letter of a case in 1d 1h.* Owned by team-payments. Runbook/],
  'waiting-only': [/Healthy No problems .* Source 0 due/, /waiting the next is due in 2s retry.5s .* retry.1m .* retry.1h/, /5.3K until 20m/, /Keeps up/],
  'stalled': [/payments Stalled/, /nothing was committed for 4m/, /Does not drain/],
  'breaker-open': [/payments Circuit breaker open/, /Breaker open on 3 of 3 workers/],
  'retention-risk': [/payments Retention risk/, /source ▲ 25m left of 6h/, /Drained in 2h/],
  'empty': [/Healthy No problems/, /0 due .* 0 waiting .* 0 open/],
  'lost': [/payments Records lost/, /Lost · task 3/],
  'stopped': [/payments Stopped/, /No worker is alive/, /Forecast Needs a worker heartbeat/, /Dead letter cases Not known/],
  'unknown': [/payments Unknown .* did not answer/],
  'several': [/2 problems need attention/, /invoices Open transaction .* refunds Blocked .* payments Paused/],
};
/** The same for each pipeline of the state `several`. */
const PAGES = {
  refunds: /Dead letters · blocked .* Blocked · task 4 .* Restoring · task 5 Growing · task 7 .* Isolating · task 6/,
  invoices: /[\d,]+ behind an open transaction .* source \/ 7 has ≤ 500 uncommitted/,
  payments: /payments Paused .* Paused · tasks 1, 2 · by on-call · ticket OPS-1/,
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

  test('draws the topology of pipelines with sources, jobs or a consumer', async () => {
    const { total } = busy();
    const topics = [{ topic: 'db.orders', partitions: 3, retention_risk: false, trouble: null, uncopied: total }];
    const cases = {
      sources: [{ sources: { group: 'g', matched: 4, partitions: 12, topics, uncopied: total } }, /Sources .* input topic payments .* ≤ 51,026 uncopied in 4 topics db.orders/],
      jobs: [{ jobs: { in_progress: 7, awaiting_slot: 2, deadline_seconds: 60, full_tasks: [], tasks: [] } }, /7 in progress · 2 waiting for max-open/],
      consumer: [{ return_to: 'payments.again' }, /Failure topic .* Return to your consumer .* Returned 0\/s to payments.again/],
    };
    for (const [name, [more, told]] of Object.entries(cases)) {
      await show(lag(waitingOnly(more)));
      assert.match(await words(page, '.flow'), told);
      await inTwoLooks(page, name);
    }
  });

  test('marks a waiting count only if it is not exact', async () => {
    const { lanes } = waitingOnly();
    const counted = accuracy => lag(waitingOnly({
      timeline: null, lanes: lanes.map(lane => lane.waiting ? { ...lane, waiting: 11, waiting_accuracy: accuracy } : lane),
    }));
    await show(counted('exact'));
    assert.match(await words(page, '.tiers'), /33 waiting .* retry.5s 11 waiting/);
    assert.doesNotMatch(await words(page, 'main'), /[≤≈] [\d,]+ waiting/);
    await show(counted('estimate'));
    assert.match(await words(page, '.tiers'), /≈ 33 waiting .* retry.5s ≈ 11 waiting/);
  });

  test('never calls a pipeline with a problem healthy', async () => {
    await show(lag(empty({ name: 'a' }), keyBlocked({ name: 'b' }), failing({ name: 'c' })));
    assert.deepEqual(await page.locator('.overview .badge').allTextContents(), ['Failing', 'Warning', 'Healthy']);
    assert.equal(await page.title(), '1 problem · shop · redrive');
  });

  test('counts causes in the headline, and shows the next step', async () => {
    const [cause] = lag(deadLetters()).problems;
    await show({ ...lag(empty()), problems: [{ ...cause, hint: 'set `max-open`' }, { ...cause, id: 'effect', caused_by: cause.id }] });
    assert.equal(await words(page, '#headline'), '1 warning');
    assert.match(await words(page, '.problem'), /Next step: set max-open Effect/);
  });

  test('lists the workers, and those that were lost', async () => {
    await page.getByRole('link', { name: 'Workers' }).click();
    await show(STATES.incidents);
    assert.match(await words(page), /3\/0 invoices Lost 40s ago shop-3 Alive .* 0\/0 payments shop-0 Running/);
    await inEveryLook(page, 'workers');
    await show(lag(callsHung()));
    assert.match(await words(page), /48 hung calls for 25s/);
    await show(STATES.stopped);
    assert.match(await words(page), /No worker sends heartbeats/);
  });

  test('links to no records without a login', async () => {
    await show(incidents('acme'));
    assert.deepEqual(await page.locator('.problem .button').allTextContents(), ['Runbook', 'Show workers']);
    assert.deepEqual(await page.locator('header :is(a, input)').allTextContents(), ['Overview', 'Workers']);
  });

  test('draws bars to scale', async () => {
    await show(STATES['retention-risk']);
    const percent = selector => page.$eval(selector, bar => Math.round(100 * bar.offsetWidth / bar.parentNode.offsetWidth));
    assert.deepEqual([await percent('.retention i'), await percent('.forecast i')], [93, 33]);
  });

  test('orders the pipelines by their problems, and then by name', async () => {
    await show(lag(waitingOnly({ name: 'b' }), empty({ name: 'a' }), pausedByOperator({ name: 'c' }), stalled({ name: 'd' })));
    assert.deepEqual(await page.locator('.overview a').allTextContents(), ['d', 'c', 'a', 'b']);
  });

  test('is used by keyboard in the order in which it is read', async () => {
    await show(lag(stalled()));
    const steps = [
      ['Tab', /^Overview/], ['Tab', /^Workers/], ['Tab', /^Command line/], ['Enter', /^Command line/], ['Tab', /^Copy redrive lag payments/], ['Enter', /^Copied/],
      ['Tab', /^Command line/], ['Tab', /^3 workers/], ['Tab', /^5 minutes/], ['Tab', /^15 minutes/], ['Tab', /^1 hour/], ['Tab', /^24 hours/],
      ['Tab', /^Worst partitions$/], ['Enter', /^Worst partitions$/], ['Tab', /^Worst partitions of payments$/], ['Tab', /^Next$/], ['Tab', /^Topics$/],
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
    await page.getByRole('table').getByRole('link', { name: 'payments' }).focus();
    for (const payments of [stalled(), waitingOnly()]) {
      await show(lag(payments, busy({ name: 'refunds' })));
      assert.equal(await words(page, '.overview a'), payments.exit_code ? 'payments' : 'refunds');
      assert.equal(await focused(), 'payments');
    }
    await page.keyboard.press('Enter');
    await page.getByText('Worst partitions').press('Enter');
    await page.$eval('h1', ({ firstChild: name }) => getSelection().setBaseAndExtent(name, 0, name, name.length));
    for (const payments of [stalled(), busy(), waitingOnly()]) {
      await show(lag(payments, busy({ name: 'refunds' })));
      assert.deepEqual([await focused(), await selection(), await page.locator('details[open]').count()], ['Worst partitions', 'payments', 1]);
    }
  });

  test('lists 50 pipelines, the worst first', async () => {
    const healthy = Array.from({ length: 48 }, (_, number) => waitingOnly({ name: `orders-${number}`, size: 2 }));
    await show(lag(...healthy, stalled(), busy({ name: 'refunds' })));
    const names = await page.locator('.overview a').allTextContents();
    assert.deepEqual([names.length, ...names.slice(0, 3)], [50, 'payments', 'refunds', 'orders-0']);
    await inTwoLooks(page, 'overview');
  });

  test('names the periods of the history in each range, and shows an empty history as gaps', async () => {
    await show(STATES.busy);
    await says(page, /Lag from 09:12:00 until now, and 1 earlier Failures from 08:48:00 until 08:52:00 Paused from .* Breaker open from 08:52:00 until 09:06:00 Replay from .* Worker lost at 08:45:00/);
    await page.getByRole('button', { name: '15 minutes' }).click();
    await says(page, /Lag before 09:15:10 until now Paused before 09:15:10 until 09:16:00 Replay/);
    await page.getByRole('button', { name: '24 hours' }).click();
    await says(page, /Failures from 08:50:00 .* in steps of 5m/);
    server.limitHistory(0);
    await pass(5);
    await says(page, /24 hours Due lag peaks due \(≤\) – age of the oldest –/);
    await inTwoLooks(page, 'no-history');
  });

  test('fits the default range of the history to a young deployment', async () => {
    server.limitHistory(3);
    await show(STATES.busy);
    await says(page, /Lag from/);
    assert.equal(await words(page, '[aria-pressed=true]'), '5 minutes');
    server.limitHistory(10);
    await pass(5);
    await page.getByRole('button', { name: '15 minutes', pressed: true }).waitFor();
  });

  test('shows markup in any text as text, however long', async () => {
    const markup = `"'><img src=x>\`<img src=x>\`${'w'.repeat(250)}`;
    await look(page, 400, 'light');
    await show(JSON.parse(JSON.stringify(STATES.several), (field, value) => typeof value === 'string' && !['state', 'label', 'kind', 'severity'].includes(field) ? value + markup : value));
    await assertFits(page, 'long names');
    await page.locator('.overview a').first().click();
    await says(page, /Topics/);
    await unfold(page);
    assert.equal(await words(page, 'h1'), `invoices${markup}`);
    assert.equal(await page.locator('img').count(), 0);
    await assertFits(page, 'long texts');
  });

  test('says that the connection is lost, keeps the last numbers, and comes back after a 502', async () => {
    await says(page, /Waiting for data/);
    await show(STATES['waiting-only']);
    server.fail();
    await says(page, /Not live .* Connection lost.* from 2026-01-15 09:30:00 UTC.* 0 due/);
    assert.doesNotMatch(await words(page), /No problems|Healthy/);
    await inEveryLook(page, 'connection-lost');
    await pass(2);
    await page.waitForFunction(() => window.failures === 2);
    server.send(STATES.stalled);
    await pass(2);
    await says(page, /● Live .* Stalled/);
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
    await says(page, /● Live .* Stalled/);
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
    await show({ app: 'shop', pipelines: [{ pipeline: 'payments' }] });
    assert.match(await words(page), /Not live .* Unreadable data.* 51,026 due/);
  });

  test('renders no more elements for 1,000 partitions than for 100', async () => {
    const elements = async size => {
      await show(lag(stalled({ size })));
      await says(page, /Lag from/);
      await unfold(page);
      assert.match(await words(page, 'tbody tr'), /^source \/ 7 ≤ 9,100 /);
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
    assert.match(await words(page, 'tbody tr'), /^source \/ 7 ≤ 9,100 /);
    for (const [what, times] of Object.entries({ 'from nothing': first, 'an update': updates })) {
      const [, , median, , slowest] = times.map(Math.round).sort((a, b) => a - b);
      t.diagnostic(`1,000 partitions × 6 lanes, ${what}: median ${median} ms, slowest ${slowest} ms; the goal is ${RENDER_GOAL_MS} ms`);
      assert(median <= 5 * RENDER_GOAL_MS, `${what} took ${median} ms, over five times the goal`);
    }
  });
});
