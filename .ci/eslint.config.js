// The rules for the console's JavaScript. `.ci/lint` installs the two packages and runs eslint.
const js = require("@eslint/js");
const globals = require("globals");

module.exports = [js.configs.recommended, { languageOptions: { globals: globals.browser } }];
