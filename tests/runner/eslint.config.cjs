// ESLint's own recommendations. lint.py tells node where the packages are.
// @ts-expect-error: they lie in the tests' cache, where tsc does not look.
const js = require("@eslint/js");
// @ts-expect-error: as above.
const globals = require("globals");

module.exports = [
  js.configs.recommended,
  { files: ["src/console/**"], languageOptions: { globals: globals.browser } },
  { files: ["tests/**"], languageOptions: { globals: { ...globals.browser, ...globals.node } } },
  { ignores: ["src/console/**"], languageOptions: { globals: globals.node } },
];
