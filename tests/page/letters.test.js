// The section of dead letters in Chromium, against a server that is played here. tests/broker/rights_http.rs has it against a real one.

import assert from 'node:assert/strict';
import { after, before, describe, it } from 'node:test';
import { assertFits, assertWhole, inEveryLook, launch, look, says, tab, unfold, words } from './browser.js';
import { NOW, busy, lag } from './fixtures.js';
import { serve } from './server.js';

const ID = 'payments/3/17#1';
const letter = more => ({
  case: ID, state: 'open', claim_version: 1, owner: null, lease_until: null, replay_id: null, at: NOW, place: 'shop.payments.dlq/3/4',
  class: 'permanent', reason: 'http-422', detail: 'no such customer (c-17)', event_id: 'e-1', operation_id: 'op-1', attempts: 3, replays: 0,
  version: 7, schema_id: null, payload_ref: null, key: 'c-17', value: { hidden: '<412 bytes json>' },
  headers: [['trace', { b64: 'AP8B' }], ['blank', ''], ['gone', null], ['token', { masked: '***' }], ['redrive-attempt', '3']], ...more,
});
const dossier = (more, ofLetter) => ({
  case: ID, state: 'open', claim_version: 1, letter: letter(ofLetter), applied_version: 6, team: 'team-payments', runbook: 'https://wiki.example/payments',
  timeline: [{ at: NOW - 60_000, place: 'payments/3/17', what: 'written to the source' }, { at: NOW, place: 'case #1', what: 'dead → open' }], ...more,
});
const group = name => [{ name, count: 1200, first: NOW - 60_000, last: NOW, example: ID }];
const job = more => ({
  id: 'replay-1', kind: 'replay', by: 'ada', ticket: 'OPS-1', filter: ['--reason=http-422'], options: {}, state: 'running', why: null, success: false,
  started: NOW, rate: 20, planned: 1197, sent: 300, under_way: 20, results: { recovered: 280 }, left_out: { claimed: 3 }, left: [], troubles: [],
  differences: [], ...more,
});
const PREVIEW = {
  matched: 1200, to_send: 1197, groups: { 'permanent http-422': 1197 }, foreseen: { stale: 4 }, replayed_before: 0, left_out: { claimed: 3 },
  left_out_first: [], destination: 'shop.payments.replay', rate: 20, seconds: 60, refusal: null,
};
const person = role => ({ name: 'ada', role, tokens: true, pipelines: ['payments', 'refunds'] });
const usual = () => ({
  'GET session': [200, person('operator')],
  'POST ls': [200, { letters: [letter(), letter({ case: 'payments/3/16#2', state: 'claimed', owner: 'bob', key: null })], without_evidence: [], more: 1198, unread: 0 }],
  'POST groups': [200, {
    total: 1200, by: { 'class': group('permanent'), 'reason': group('http-422'), 'detail': group('http-422: no such customer (#)'), 'origin': group('payments/3'), 'schema-id': [] },
  }],
  'POST show': [200, dossier()],
  'POST replay': [200, { preview: PREVIEW, why: { claimed: 'somebody else has claimed them' } }],
  'GET jobs': [200, { jobs: [job()] }],
  'GET jobs/replay-1': [200, job()],
});

describe('the section of dead letters', () => {
  let browser, page, faults, server, answers, asked;

  before(async () => {
    browser = await launch();
    ({ page, faults } = await tab(browser));
  });
  after(() => browser?.close());

  const test = (name, body) => it(name, async () => {
    [answers, asked] = [usual(), []];
    server = await serve((request, sent) => {
      const what = request.replace('dlq/payments/', '');
      asked.push([what, sent]);
      const answer = answers[what] ?? [404, { error: `there is no ${what}` }];
      return Array.isArray(answer) ? answer : answer();
    });
    server.send(lag(busy({ at: Date.now() + 3_600_000 })));
    try {
      await look(page, 1280, 'light');
      await body();
      assert.deepEqual(faults.splice(0), []);
    } finally {
      server.close();
    }
  });

  const open = (view = '') => page.goto(server.url + (view && `#letters/payments/${view}`));
  const click = name => page.getByRole('button', { name, exact: true }).or(page.getByRole('link', { name, exact: true })).first().click();
  const fill = (label, text) => page.getByLabel(label, { exact: true }).fill(text);
  const last = what => asked.findLast(([request]) => request === what)?.[1];
  const buttons = () => page.locator('main button:visible').allTextContents();

  /** It says so, is whole, fits 1280 and 400 px, and is accessible in light and dark. */
  async function shows(name, pattern) {
    await says(page, pattern);
    await assertWhole(page);
    await inEveryLook(page, `letters-${name}`);
    await look(page, 1280, 'light');
  }

  test('asks for a token, says why one is refused, and leads from the cases of a pipeline to its list and groups', async () => {
    answers['GET session'] = answers['POST session'] = [401, { error: 'the token is not known', hint: null }];
    await open();
    await fill('Token', 'wrong');
    await click('Sign in');
    await says(page, /the token is not known/);
    answers['POST session'] = [200, person('operator')];
    await click('Sign in');
    await click('1,204 open');
    await shows('list', /payments\/3\/17#1 open .* c-17 no such customer .* claimed bob .* absent .* 1,198 older ones/);
    assert.deepEqual(last('POST ls'), { filter: { state: 'open' }, rows: 50 });

    await click('Groups');
    await says(page, /1,200 dead letters/);
    await click('http-422: no such customer (#)');
    await says(page, /older ones/);
    assert.deepEqual(last('POST ls').filter, { 'state': 'open', 'reason': 'http-422', 'detail-matches': '^no such customer \\(\\S+\\)' });
  });

  test('shows a case with its time line, values only when asked, and changes it by the claim-version that it has shown', async () => {
    await open(`case?id=${encodeURIComponent(ID)}`);
    await shows('case', /Value <412 bytes json> .* trace base64:AP8B blank empty gone absent token \*\*\* Time line .* written to the source .* dead → open/);
    assert.deepEqual(last('POST show'), { case: ID });
    answers['POST show'] = [200, dossier({ claim_version: 4 }, { value: '{"sum":12}' })];
    await click('Show values');
    await says(page, /Value {"sum":12}/);

    answers['POST close'] = [409, { error: 'case is claimed by `bob`' }];
    answers['POST show'] = [200, dossier({ state: 'claimed by `bob` until noon', claim_version: 5 }, { state: 'claimed' })];
    await fill('Note', 'refunded by hand');
    await page.keyboard.press('Enter');
    await click('Close');
    await says(page, /case is claimed by bob .* claimed by bob until noon/);
    assert.deepEqual(last('POST close'), { 'filter': { cases: [ID] }, 'claim-version': 4, 'as': 'wont-fix', 'note': 'refunded by hand', 'yes': true });
    assert.equal(last('POST claim'), undefined);

    answers['POST release'] = [202, { error: null, responses: [{ result: 'queued', words: 'no worker is running', request: 'r-1' }] }];
    await click('Release');
    await says(page, /Not done yet, queued: no worker is running. redrive answer r-1/);
  });

  test('replays no more than was previewed, follows the job, and steers it', async () => {
    await open('replay?reason=http-422');
    await fill('Canary', '5');
    await click('Preview');
    await says(page, /1,197 of 1,200 would be sent .* 20\/s, for about 1m .* 4 stale .* 3 as somebody else has claimed them/);
    await fill('Canary', '50');
    assert.deepEqual(await buttons(), ['Preview']);
    await click('Preview');
    await says(page, /would be sent/);
    await fill('Ticket', 'OPS-1');
    answers['POST replay'] = [202, job()];
    await click('Replay 1,197');
    await shows('job', /replay-1 running 300 of 1,197 sent · 280 ended · 20 under way/);
    assert.deepEqual(last('POST replay'),
      { filter: { reason: 'http-422' }, options: { canary: 50, verified: false, all: false, limit: 1197 }, ticket: 'OPS-1', yes: true });

    await fill('New rate', '5/s');
    for (const [label, verb, state] of [['Pause', 'pause', 'paused'], ['Resume', 'resume', 'interrupted'], ['Go on here', 'go-on', 'running']]) {
      answers[`POST jobs/replay-1/${verb}`] = () => answers['GET jobs/replay-1'] = [200, job({ state })];
      await click(label);
      await says(page, new RegExp(`replay-1 ${state}`));
    }
    answers['POST jobs/replay-1/rate'] = [200, job({ rate: 5 })];
    await click('Set the rate');
    answers['GET jobs/replay-1'] = [502, { error: 'the brokers are away' }];
    await says(page, /Not live. the brokers are away/);
    assert.deepEqual(last('POST jobs/replay-1/rate'), { rate: '5/s' });
    answers['GET jobs/replay-1'] = [200, job({ state: 'stopped', why: 'the canary has failed', under_way: 0 })];
    await says(page, /stopped the canary has failed .* Not sent 897/);
    assert.deepEqual(await buttons(), []);
  });

  test('offers a viewer nothing that it may not do', async () => {
    answers['GET session'] = [200, person('viewer')];
    for (const [view, told] of [['case?id=x', /Values are for operators/], ['job?id=replay-1', /running/], ['replay', /Replays are for operators/]]) {
      await open(view);
      await says(page, told);
      assert.deepEqual(await buttons(), []);
    }
  });

  test('shows markup in whatever a record holds as text, however long, and any time', async () => {
    const markup = `"'><img src=x>\`<img src=x>\`${'w'.repeat(250)}`;
    const marked = (field, value) => typeof value === 'string' && field !== 'state' ? value + markup : field === 'at' ? 9e18 : value;
    answers = { ...JSON.parse(JSON.stringify(usual()), marked), 'GET session': [200, person('admin')] };
    answers['POST show'][1].runbook = 'javascript:alert(1)';
    await look(page, 400, 'light');
    for (const [view, told] of [['list', /older ones/], ['groups', /1,200 dead/], ['jobs', /Ticket/], ['job?id=replay-1', /under way/], ['case?id=x', /Time line/]]) {
      await open(view);
      await says(page, told);
      await unfold(page);
      assert((await words(page, 'main')).includes(markup), view);
      assert.equal(await page.locator('img, main a:not([href^="#letters/"])').count(), 0, view);
      await assertFits(page, view);
    }
  });
});
