import js from '@eslint/js';
import ts from 'typescript-eslint';

export default [
  { ignores: ['src/schema.d.ts'] },
  js.configs.recommended,
  ...ts.configs.recommended,
  { rules: { '@typescript-eslint/explicit-module-boundary-types': 'error' } },
];
