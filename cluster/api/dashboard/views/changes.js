// What differs between two states of a stack, service by service, as `differences.js` finds it.

import { html } from "../components.js";

export function Changes({ changes, service }) {
  if (!changes.length) return html`<p class="muted">No service changed</p>`;
  return html`<ul class="changes">
    ${changes.map(
      ({ name, state, changes: settings }) => html`<li key=${name}>
        ${(!service || state !== "changed") && html`<b>${name}</b> ${state !== "changed" && html`<span class="muted">${state}</span>`}`}
        <dl>
          ${settings.map(
            ({ what, before, after, note }) => html`<div key=${what}>
              <dt>${what}</dt>
              <dd>
                ${note ?? html`${before && html`<del>${before}</del>`} ${before && html`<span aria-hidden="true">→ </span>`}<ins>${after || "none"}</ins>`}
              </dd>
            </div>`,
          )}
        </dl>
      </li>`,
    )}
  </ul>`;
}
