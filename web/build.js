// Writes the files that the binary embeds. With --check, fails if the committed ones differ.

import { readFileSync, writeFileSync } from 'node:fs';
import { basename, join } from 'node:path';
import process from 'node:process';
import { build } from 'esbuild';

const ASSETS = '../crates/redrive-ops/assets';

/** @type {(path: string) => string} */
const read = path => readFileSync(path, 'utf8');

/** @type {(name: string) => string} */
const license = name => `${name} ${JSON.parse(read(`node_modules/${name}/package.json`)).version}\n\n${read(`node_modules/${name}/LICENSE`).trim()}\n`;

const { outputFiles } = await build({
  entryPoints: { 'console.min': 'src/main.tsx' },
  outdir: ASSETS,
  bundle: true,
  minify: true,
  format: 'esm',
  target: 'es2022',
  write: false,
  banner: { js: '/* Generated from web/. Includes Preact and uPlot; see licenses.txt. */' },
});

const files = {
  ...Object.fromEntries(outputFiles.map(file => [basename(file.path), file.text])),
  'index.html': read('src/index.html'),
  'licenses.txt': Object.keys(JSON.parse(read('package.json')).dependencies).map(license).join('\n\n'),
};

for (const [name, text] of Object.entries(files)) {
  const path = join(ASSETS, name);
  if (!process.argv.includes('--check')) {
    writeFileSync(path, text);
  } else if (read(path) !== text) {
    process.stderr.write(`${name} does not match its sources\nhint: run \`npm --prefix web run build\`\n`);
    process.exitCode = 1;
  }
}
