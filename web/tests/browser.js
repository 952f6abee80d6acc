// The system's Chromium, and what the tests ask of a page in it.

import assert from 'node:assert/strict';
import { existsSync } from 'node:fs';
import path from 'node:path';
import { fileURLToPath } from 'node:url';
import axe from 'axe-core';
import { chromium } from 'playwright-core';

/** The bound of every wait, for a machine that is busy. */
const PATIENCE_MS = 120_000;
const ROOT = fileURLToPath(new URL('../..', import.meta.url));
/** The gate audits one look of most views. The full tier audits two, and takes screenshots. */
export const IS_FULL_TIER = process.env.REDRIVE_TEST_TIER === 'full';
export const SCREENSHOTS = path.resolve(ROOT, process.env.CARGO_TARGET_DIR || 'target', 'page');

export function launch() {
  const names = process.env.REDRIVE_CHROMIUM ? [process.env.REDRIVE_CHROMIUM] : ['chromium', 'chromium-browser', 'google-chrome'];
  const folders = process.env.PATH.split(path.delimiter);
  const executablePath = names.flatMap(name => folders.map(folder => path.resolve(folder, name))).find(existsSync);
  assert(executablePath, `found no ${names.join(' or ')}; run \`scripts/setup test\`, or give its path in REDRIVE_CHROMIUM`);
  return chromium.launch({ executablePath, args: ['--disable-gpu', '--disable-quic'], timeout: PATIENCE_MS });
}

/** A new tab, and its faults: exceptions, and what the Content Security Policy refused. */
export async function tab(browser) {
  const page = await browser.newPage({ viewport: { width: 1280, height: 800 } });
  const faults = [];
  page.setDefaultTimeout(PATIENCE_MS);
  page.on('pageerror', error => faults.push(error.stack));
  page.on('console', message => /Content.Security.Policy/.test(message.text()) && faults.push(message.text()));
  return { page, faults };
}

/** What can be read in an element, on one line. */
export const words = async (page, selector = 'body') => (await page.locator(selector).first().innerText()).replace(/\s+/g, ' ');

/** Waits until the page says so. */
export async function says(page, pattern) {
  const deadline = performance.now() + PATIENCE_MS;
  let text;
  while (!pattern.test(text = await words(page))) {
    assert(performance.now() < deadline, `not within ${PATIENCE_MS} ms: ${pattern}; the page says: ${text}`);
    await new Promise(done => setTimeout(done, 20));
  }
}

export const unfold = page => page.$$eval('details', all => all.forEach(details => { details.open = true; }));
export const screenshot = (page, name) => page.screenshot({ path: path.join(SCREENSHOTS, `${name}.png`), fullPage: true, caret: 'initial' });

/** No field was missing, or of another type than the page expects. */
export async function assertWhole(page) {
  assert.doesNotMatch(await page.locator('body').innerHTML(), /undefined|NaN|null|Infinity|∞|\[object|Unreadable data/);
}

export async function look(page, width, colorScheme) {
  await page.setViewportSize({ width, height: 800 });
  await page.emulateMedia({ colorScheme });
}

/** Only a table may be wider than its place, and then it scrolls by itself. */
export async function assertFits(page, where) {
  const wide = await page.$$eval('html, .card, .problem, .panels > *, .node > :is(p, ol), .column', all =>
    all.filter(box => box.scrollWidth > box.clientWidth + 1).map(box => `${box.tagName}: ${box.textContent.slice(0, 40)}`));
  assert.deepEqual(wide, [], `${where}: too wide: ${wide}`);
}

async function assertAccessible(page, where) {
  if (!await page.evaluate(() => 'axe' in window)) await page.evaluate(`${axe.source};0`);
  const found = await page.evaluate(async () => (await window.axe.run({ resultTypes: ['violations'], preload: false })).violations
    .map(({ id, nodes: [node] }) => `${id}: ${node.html}: ${node.failureSummary}`));
  assert.deepEqual(found, [], `${where}: ${found.join('\n')}`);
}

/** Structure depends on the width and colours on the scheme, so these two looks show axe all of both. */
const [NARROW, WIDE] = [[400, 'dark'], [1280, 'light']];

async function inLooks(page, name, looks, audited) {
  for (const each of looks) {
    const where = [name, ...each].join('-');
    await look(page, ...each);
    if (IS_FULL_TIER) await screenshot(page, where);
    await assertFits(page, where);
    if (audited.includes(each)) await assertAccessible(page, where);
  }
}

/** Checks the layout at both widths. The gate audits the wide look only with `auditsBoth`. */
export const inTwoLooks = (page, name, { auditsBoth = false } = {}) =>
  inLooks(page, name, [NARROW, WIDE], auditsBoth || IS_FULL_TIER ? [NARROW, WIDE] : [NARROW]);

/** The same, and in the full tier also each width in the other scheme. */
export async function inEveryLook(page, name, options) {
  if (IS_FULL_TIER) await inLooks(page, name, [[1280, 'dark'], [400, 'light']], []);
  await inTwoLooks(page, name, options);
}
