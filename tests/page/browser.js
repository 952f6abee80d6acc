// The system's Chromium, and what the tests ask of a page in it.

import assert from 'node:assert/strict';
import { existsSync } from 'node:fs';
import path from 'node:path';
import { fileURLToPath } from 'node:url';
import { chromium } from 'playwright-core';

/** The bound of every wait, for a machine that is busy. */
const PATIENCE_MS = 120_000;
const ROOT = fileURLToPath(new URL('../..', import.meta.url));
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
    await new Promise(done => setTimeout(done, 50));
  }
}

export const unfold = page => page.$$eval('details', all => all.forEach(details => { details.open = true; }));
export const screenshot = (page, name) => page.screenshot({ path: path.join(SCREENSHOTS, `${name}.png`), fullPage: true, caret: 'initial' });

/** No field was missing, or of another type than the page expects. */
export async function assertWhole(page) {
  assert.doesNotMatch(await page.locator('body').innerHTML(), /undefined|NaN|null|Infinity|∞|\[object|Unreadable data/);
}
