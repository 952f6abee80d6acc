// The verbs of tests/broker/dead_letters/console/overview.rs.

import assert from 'node:assert/strict';
import path from 'node:path';
import axe from 'axe-core';
import { says } from './browser.js';

const FOLDER = process.env.REDRIVE_SCREENSHOTS;
const SIZES = { desktop: { width: 1280, height: 800 }, phone: { width: 390, height: 844 } };
/** From the overview until the button that applies the action is on the screen. */
const MOST_CLICKS = 3;
/** These open only from a link in another page: that page, and a part of the link's address. */
const LINKED = { case: ['list', '/case?'], job: ['jobs', '/job?'] };

function addresses(pipeline) {
  const views = (section, names) => Object.fromEntries(names.map(name => [name, `#${section}/${pipeline}/${name}`]));
  return {
    'overview': '#', 'pipeline': `#pipeline-${pipeline}`, 'workers': '#workers', 'audit': '#audit',
    'search-all': '#search?text=order-4711', 'search': `#records/${pipeline}/search?text=order-4711`,
    ...views('records', ['due', 'waiting', 'keys', 'expedite', 'cancel', 'pause', 'resume', 'resend', 'acknowledge']),
    ...views('letters', ['list', 'groups', 'jobs', 'replay', 'claim', 'close', 'export']),
  };
}

export function incidentVerbs(page) {
  const main = page.getByRole('main');
  const violations = [];
  let problem, clicks;

  const control = (within, pattern) => {
    const name = new RegExp(pattern);
    return within.getByRole('button', { name }).or(within.getByRole('link', { name })).first();
  };
  const link = (within, part) => within.getByRole('link').and(page.locator(`[href*="${part}"]`)).first();

  async function visit(hash) {
    await page.evaluate(async wanted => {
      location.hash = wanted;
      await new Promise(done => requestAnimationFrame(() => requestAnimationFrame(done)));
    }, hash);
  }

  async function capture(name) {
    await main.getByText(/^(Loading|Waiting for data)/).or(main.getByRole('progressbar')).first().waitFor({ state: 'hidden' });
    if (!await page.evaluate(() => 'axe' in window)) await page.evaluate(`${axe.source};0`);
    for (const [size, viewport] of Object.entries(SIZES)) {
      await page.setViewportSize(viewport);
      await page.screenshot({ path: path.join(FOLDER, `${name}-${size}.png`), fullPage: true, caret: 'initial' });
      const found = await page.evaluate(async () => (await window.axe.run({ resultTypes: ['violations'], preload: false })).violations
        .filter(({ impact }) => impact === 'serious' || impact === 'critical').map(({ id, nodes: [node] }) => `${id}: ${node.html}`));
      violations.push(...found.map(text => `${name}-${size}: ${text}`));
    }
    await page.setViewportSize(SIZES.desktop);
  }

  return {
    /** Waits until no problem on the overview needs attention. */
    async calm() {
      await visit('#');
      await says(page, /Overview (No problems|\d+ warnings?)/);
    },
    /** Waits until the first problem on the overview matches all patterns of a JSON list. */
    async problem(patterns) {
      await visit('#');
      const first = main.getByRole('article').first();
      problem = JSON.parse(patterns).reduce((found, pattern) => found.filter({ hasText: new RegExp(pattern, 'i') }), first);
      await problem.waitFor().catch(async () => assert.fail(`the first problem does not match ${patterns}: ${await main.innerText()}`));
    },
    /** Takes the action of that problem whose address has this part. The server chooses its label. */
    async follow(part) {
      await visit('#');
      await link(problem, part).click();
      clicks = 1;
    },
    /** `name pattern`, or `name pattern;text of its row` */
    async press(what) {
      const [pattern, hasText] = what.split(';');
      await control(hasText ? main.getByRole('row').or(main.getByRole('article')).filter({ hasText }) : main, pattern).click();
      clicks += 1;
    },
    ticket: text => main.getByLabel(/^Ticket/).fill(text),
    async confirm(pattern) {
      assert(clicks <= MOST_CLICKS, `the action is ${clicks} clicks away`);
      await main.getByRole('button', { name: new RegExp(pattern) }).click();
    },
    async capture(request) {
      if (!FOLDER) return;
      const { state, pipeline, pages } = JSON.parse(request);
      const all = addresses(pipeline);
      for (const name of pages.length ? pages : Object.keys(all)) {
        const [from, part] = LINKED[name] ?? [name];
        await visit(all[from]);
        if (part) await visit(await link(main, part).getAttribute('href'));
        await capture(`${name}-${state}`);
      }
    },
    /** Comes last, so that a violation does not cost the later screenshots. */
    accessible: () => assert.deepEqual(violations, [], violations.join(' | ')),
  };
}
