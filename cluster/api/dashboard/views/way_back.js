// What brings a service back after its update has failed: a button, and the same as a command.

import { rollBackService, rollBackStack } from "../actions.js";
import { canWrite, html } from "../components.js";
import { revisionToReturnTo } from "../differences.js";
import { usePolled } from "../polled.js";
import { useLive } from "../store.js";

export function WayBack({ service }) {
  if (!["paused", "rollback_paused"].includes(service.rollout?.state)) return null;
  return html`<${Choice} service=${service} />`;
}

// A deployment may have replaced secrets and other services too, which only its stack's revision has.
function Choice({ service }) {
  const { stacks } = useLive("stacks");
  const stack = stacks?.byId.get(service.stack);
  if (stack?.Revision) return html`<${OfStack} key=${`${stack.Revision} ${service.updatedAt}`} service=${service} stack=${stack} />`;
  if (!stacks || !service.canRollBack || service.rollout.state !== "paused") return null;
  return html`<${Way} title="Roll back the service" command=${`stack service rollback ${service.name}`} go=${() => rollBackService(service)} />`;
}

function OfStack({ service, stack: { Name: name, Revision: present } }) {
  const path = `/stacks/${encodeURIComponent(name)}/revisions`;
  const history = usePolled(path, {}, { everyS: 0 }).data;
  const newest = usePolled(`${path}/${present}`, { present: true }, { everyS: 0 }).data;
  const number = history && newest?.PresentSpecs && revisionToReturnTo(service.name, history, newest);
  if (!number) return null;
  return html`<${Way} title=${`Roll back to revision ${number}`} command=${`stack rollback ${name} ${number}`} go=${() => rollBackStack(name, { Number: number })} />`;
}

const Way = ({ title, command, go }) => html`<p class="way-back actions">
  ${canWrite() && html`<button type="button" onClick=${go}>${title}</button> <span class="muted">or</span>`}
  <code>${command}</code>
</p>`;
