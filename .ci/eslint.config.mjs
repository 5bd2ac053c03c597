import js from "@eslint/js";
import globals from "globals";

export default [
  js.configs.recommended,
  { ignores: ["bindings/**"], languageOptions: { globals: globals.browser } },
  {
    files: ["bindings/**/*.mjs"],
    languageOptions: { globals: globals.nodeBuiltin },
    rules: { "no-unused-vars": ["error", { varsIgnorePattern: "^_$" }] },
  },
  {
    files: ["bindings/apps/node_hosts/next/**/*.js"],
    languageOptions: { globals: globals.nodeBuiltin, parserOptions: { ecmaFeatures: { jsx: true } } },
  },
  { files: ["bindings/**/*.cjs"], languageOptions: { globals: globals.node } },
];
