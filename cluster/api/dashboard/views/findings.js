// The doctor: all nodes look for problems, and say what to do. The last diagnosis stays until the next,
// whichever view began it.

import { send } from "../api.js";
import { makeCell, useCell } from "../cell.js";
import { serverTime } from "../clock.js";
import { Ago, Card, Empty, html, Page, StateDot, toast, Waiting } from "../components.js";

export const lastDiagnosis = makeCell({ findings: null, at: 0, isRunning: false });

export default function Doctor() {
  const { findings, at, isRunning } = useCell(lastDiagnosis);
  return html`<${Page} title="Doctor" over="Looks for what is wrong, and says what to do" aside=${html`<${DoctorButton} />`}>
    ${findings
      ? html`<${Findings} findings=${findings} at=${at} good="No problems found" />`
      : html`<${Card}>
          ${isRunning
            ? html`<${Waiting} />`
            : html`<${Empty} title="No diagnosis yet">
                All nodes check their engine, disks, clocks and certificates, and send packets to each other. It takes a few seconds.
              </${Empty}>`}
        </${Card}>`}
  </${Page}>`;
}

async function diagnose() {
  if (lastDiagnosis.get().isRunning) return;
  lastDiagnosis.set({ ...lastDiagnosis.get(), isRunning: true });
  try {
    const findings = await send("POST", "/stackyard/diagnosis", undefined, { joined: 1 });
    lastDiagnosis.set({ findings, at: serverTime(), isRunning: false });
  } catch (error) {
    lastDiagnosis.set({ ...lastDiagnosis.get(), isRunning: false });
    toast(error.message, "bad");
  }
}

export function DoctorButton({ title = "Look for problems" }) {
  const { isRunning } = useCell(lastDiagnosis);
  return html`<button type="button" class="primary" disabled=${isRunning} onClick=${diagnose}>
    ${isRunning ? "All nodes are looking…" : title}
  </button>`;
}

export function Findings({ findings, at, good }) {
  const aside = html`<span class="muted small"><${Ago} time=${at} /></span>`;
  if (!findings.length) {
    return html`<${Card}><p class="all-good"><${StateDot} state="ready" label=${good} /> ${aside}</p></${Card}>`;
  }
  return html`<${Card} title="Findings" aside=${aside}>
    <ul class="findings rows">
      ${findings.map(
        (one) => html`<li key=${`${one.Check} ${one.Node} ${one.Text}`}>
          <p><${StateDot} state=${one.Severity} /> <b>${one.Node || "Cluster"}</b> <span class="muted">${one.Check}</span></p>
          <p>${one.Text}</p>
          ${one.Remedy && html`<p class="muted">${one.Remedy}</p>`}
        </li>`,
      )}
    </ul>
  </${Card}>`;
}
