// Browsers resolve modules only by URL, so the build copies Preact next to the page as preact.js and hooks.js.
export * from "preact";
