// This is a CommonJS module because `require` honours NODE_PATH, and .ci/run installs the linters below target/.
const { configs } = require("@eslint/js");

module.exports = [
  configs.recommended,
  {
    rules: {
      // The type checker reports undefined names, and knows the browser's globals.
      "no-undef": "off",
      eqeqeq: "error",
      "max-lines": ["error", 300],
      "max-lines-per-function": ["error", 70],
      "no-eval": "error",
      "no-nested-ternary": "error",
      "no-restricted-properties": [
        "error",
        ...["innerHTML", "outerHTML", "insertAdjacentHTML"].map((property) => ({ property })),
      ],
      "no-shadow": "error",
      "no-var": "error",
      "prefer-const": "error",
    },
  },
];
