// One stack: its services and its history, and the log of all of them.

import { Card, Empty, html, Page, Tabs, Waiting } from "../components.js";
import { withoutTaskId } from "../shape.js";
import { useLive } from "../store.js";
import { Domains } from "./domains.js";
import { History } from "./history.js";
import { KeptLogs } from "./log_search.js";
import { Logs } from "./logs.js";
import { isRolledBack, ServiceTable, StackFacts } from "./stacks.js";

export default function Stack({ params: { name }, query }) {
  const live = useLive("nodes", "services", "tasks", "stacks");
  if (!live.isReady) return html`<${Waiting} on=${live} />`;
  const stack = live.stacks?.byId.get(name);
  const services = live.services.filter((service) => service.stack === name);
  const path = `/stacks/${encodeURIComponent(name)}`;
  if (!stack && !services.length) {
    if (query.tab === "logs") return html`<${Page} title=${name}><${KeptLogs} subject=${{ stack: name }} nodes=${live.nodes} /></${Page}>`;
    const links = html`<a href="#/stacks">All stacks</a> · <a href=${`#${path}?tab=logs`}>Logs from before its removal</a>`;
    return html`<${Page} title=${name}><${Empty} title="There is no such stack">${links}</${Empty}></${Page}>`;
  }
  const failure = stack?.Rollout?.Failure;
  const tab = query.tab === "logs" ? "logs" : "services";
  const tabs = [
    { id: "services", title: "Services", href: `#${path}` },
    { id: "logs", title: "Logs", href: `#${path}?tab=logs` },
  ];
  return html`<${Page} title=${name} over=${html`<a href="#/stacks">Stacks</a>`} aside=${stack && html`<${StackFacts} stack=${stack} />`}>
    <${Tabs} label="Parts of the stack" tabs=${tabs} current=${tab} />
    ${
      tab === "logs"
        ? html`<${Logs} subject=${{ stack: name }} path=${path} services=${services} tasks=${live.tasks} nodes=${live.nodes} />`
        : html`
          ${failure && html`<p class=${`notice inside ${isRolledBack(stack) ? "warn" : "bad"}`}><b>The last deployment failed${isRolledBack(stack) && ", and the stack is as it was before"}.</b> ${withoutTaskId(stack.Rollout.Reason || failure)}</p>`}
          <${Card} label="Services"><${ServiceTable} services=${services} tasks=${live.tasks} nodes=${live.nodes} /></${Card}>
          <${Domains} services=${services} />
          <${Card} title="History"><${History} stack=${name} revision=${stack?.Revision} hasDrifted=${stack?.HasDrifted} /></${Card}>`
    }
  </${Page}>`;
}
