// What comes after a problem, with the commands that the text has in backticks set as code.

import { html } from "../components.js";

export function NextStep({ text }) {
  if (!text) return null;
  return html`<p class="next-step">${withCode(text)}</p>`;
}

export const withCode = (text) => text.split("`").map((part, at) => (at % 2 ? html`<code>${part}</code>` : part));
