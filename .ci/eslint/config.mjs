// The rules for the console's JavaScript: `make lint-js`.
import js from "@eslint/js";
import globals from "globals";

export default [
  js.configs.recommended,
  {
    languageOptions: { globals: globals.browser },
    rules: {
      eqeqeq: ["error", "smart"],
      // `{ unwanted, ...rest }` leaves a field out.
      "no-unused-vars": ["error", { ignoreRestSiblings: true }],
      "no-var": "error",
      "prefer-const": ["error", { destructuring: "all" }],
      // A browser defines these, so no-undef would miss a forgotten variable of such a name.
      "no-restricted-globals": ["error", "close", "event", "length", "name", "open", "parent", "status", "stop", "top"],
    },
  },
];
