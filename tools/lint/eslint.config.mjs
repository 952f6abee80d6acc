import js from "@eslint/js";
import globals from "globals";

// A `.js` file may be CommonJS or an ES module. Both parse as a module, given the globals of Node.js.
export default [
  js.configs.recommended,
  { languageOptions: { globals: globals.node } },
  { files: ["web/tests/**"], languageOptions: { globals: globals.browser } },
];
