import js from "@eslint/js";
import globals from "globals";

export default [
    // A function also matches programs that have no extension.
    { ...js.configs.recommended, files: [() => true] },
    { files: ["dist/**"], languageOptions: { globals: { ...globals.browser, cockpit: "readonly" } } },
    { ignores: ["dist/**"], languageOptions: { globals: globals.node } },
];
