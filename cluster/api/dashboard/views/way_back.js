// What brings a service back after its update has failed: a button, and the same as a command.

import { rollBackService, rollBackStack } from "../actions.js";
import { canWrite, html } from "../components.js";
import { usePolled } from "../polled.js";

export function WayBack({ service }) {
  if (!["paused", "rollback_paused"].includes(service.rollout?.state)) return null;
  if (service.stack) return html`<${OfStack} key=${service.updatedAt} service=${service} />`;
  return service.canRollBack && service.rollout.state === "paused" ? html`<${Alone} service=${service} />` : null;
}

// A deployment may have replaced secrets and other services too, which only its stack's revision has.
function OfStack({ service }) {
  const way = usePolled(`/stacks/${encodeURIComponent(service.stack)}`, {}, { everyS: 0 }).data?.WayBack;
  const number = way?.Revision;
  if (!number) return way?.Services.includes(service.name) ? html`<${Alone} service=${service} />` : null;
  return html`<${Way} title=${`Roll back to revision ${number}`} command=${`stack rollback ${service.stack} ${number}`} go=${() => rollBackStack(service.stack, { Number: number })} />`;
}

const Alone = ({ service }) => html`<${Way} title="Roll back the service" command=${`stack service rollback ${service.name}`} go=${() => rollBackService(service)} />`;

const Way = ({ title, command, go }) => html`<p class="way-back actions">
  ${canWrite() && html`<button type="button" onClick=${go}>${title}</button> <span class="muted">or</span>`}
  <code>${command}</code>
</p>`;
