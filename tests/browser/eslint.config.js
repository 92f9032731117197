// The recommended rules of eslint and the tree's limits, for the console's pages and their tests.

"use strict";

const { configs } = require("@eslint/js");
const { browser, node } = require("globals");

module.exports = [
  configs.recommended,
  {
    rules: {
      eqeqeq: "error",
      "prefer-const": "error",
      "no-implied-eval": "error",
      "max-lines-per-function": ["error", 60],
    },
  },
  { files: ["src/**"], languageOptions: { globals: browser } },
  // The tests pass functions to the page.
  {
    files: ["tests/**"],
    languageOptions: { sourceType: "commonjs", globals: { ...node, ...browser } },
  },
];
