// What the managers' trial says of a change: why they refuse it, or its effects and warnings.
// The managers word it; nothing is judged here.

import { html } from "../components.js";
import { sentence } from "../attention.js";
import { withCode } from "./next_step.js";
import { EffectList, worstFirst } from "./node_loss.js";

// `tried` is {answer} or {error}, and null while the trial runs.
export function Trial({ tried }) {
  return html`<section class="trial" aria-label="What would happen" aria-live="polite" aria-busy=${!tried}>
    ${!tried && html`<p class="muted">The managers check what would happen…</p>`}
    ${tried?.error && html`<p class="notice warn inside">The managers could not check what would happen: ${tried.error.message}</p>`}
    ${tried?.answer && html`<${Answer} ...${tried.answer} />`}
  </section>`;
}

function Answer({ Refusals: refusals = [], WayOut: wayOut, Effects: effects, Warnings: warnings = [] }) {
  if (refusals.length) {
    return html`<div class="notice bad inside" role="alert">
      <p><b>The managers refuse this.</b></p>
      ${[...refusals, wayOut].filter(Boolean).map((text) => html`<p key=${text}>${withCode(sentence(text))}</p>`)}
    </div>`;
  }
  return html`
    <h3>What would happen</h3>
    ${warnings.map((text) => html`<p key=${text} class="notice warn inside">${withCode(sentence(text))}</p>`)}
    <${EffectList} effects=${worstFirst(effects)} none="No running task is affected." />
  `;
}
