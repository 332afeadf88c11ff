// All stacks with their services: what runs of what is wanted, images, errors, roll-outs.

import { session } from "../api.js";
import { reasonBesideOffers, reasonOf, restoreOffers } from "../attention.js";
import {
  Ago,
  Badge,
  Card,
  Empty,
  Filter,
  html,
  Page,
  StateDot,
  Table,
  Until,
  useMemo,
  useState,
  Waiting,
} from "../components.js";
import { compareNames, count, image, userName } from "../format.js";
import { linkOf } from "../links.js";
import { ROLLOUTS } from "../shape.js";
import { useLive } from "../store.js";
import { FirstDomain } from "./domains.js";
import { LastLines } from "./last_lines.js";
import { NextStep } from "./next_step.js";
import { WayBack } from "./way_back.js";

export default function Stacks() {
  const live = useLive("nodes", "services", "tasks", "stacks");
  const [text, setText] = useState("");
  if (!live.isReady) return html`<${Waiting} on=${live} />`;
  const groups = groupServices(live, text);
  if (!live.services.length && !text && !groups.length) {
    return html`<${Page} title="Stacks">
      <${Empty} title="Nothing is deployed yet">Deploy a compose file with <code>stack deploy -c docker-compose.yml NAME</code></${Empty}>
    </${Page}>`;
  }
  return html`<${Page}
    title="Stacks"
    over=${`${count(groups.filter(({ name }) => name).length, "stack")} · ${count(live.services.length, "service")}`}
    aside=${html`<${Filter} value=${text} onInput=${setText} label="Find service or image" />`}
  >
    ${groups.map(
      ({ name, stack, services }) =>
        html`<${Card}
          key=${name}
          title=${name ? html`<a href=${`#/stacks/${encodeURIComponent(name)}`}>${name}</a>` : "Services without a stack"}
          label=${name || "Services without a stack"}
          aside=${stack && html`<${StackFacts} stack=${stack} />`}
        >
          ${services.length > 0 && html`<${ServiceTable} services=${services} tasks=${live.tasks} nodes=${live.nodes} isPlain />`}
        </${Card}>`,
    )}
    ${!groups.length && html`<${Empty} title="No service or image has this in its name" />`}
  </${Page}>`;
}

function groupServices({ services, stacks }, text) {
  const wanted = text.toLowerCase();
  const fits = (service) => `${service.name} ${service.image}`.toLowerCase().includes(wanted);
  const byStack = Map.groupBy(services.filter(fits), ({ stack }) => stack);
  for (const { Name, Preview } of stacks?.byId.values() ?? []) {
    // A preview still has data before its first service and after its last one.
    if (Preview && !byStack.has(Name) && Name.toLowerCase().includes(wanted)) byStack.set(Name, []);
  }
  return [...byStack]
    .map(([name, found]) => ({ name, stack: stacks?.byId.get(name), services: found }))
    .sort((one, other) => !one.name - !other.name || compareNames(one.name, other.name));
}

export const isRolledBack = (stack) => stack.Rollout?.State === "back";

export function StackFacts({ stack }) {
  const rollout = stack.Rollout;
  return html`
    ${stack.Preview && html`<${PreviewFacts} preview=${stack.Preview} />`}
    ${stack.Lease && html`<${Badge} kind="busy" title=${`Since ${stack.Lease.Since}`}>${userName(stack.Lease.Holder)} deploys</${Badge}>`}
    ${stack.HasDrifted && html`<${Badge} kind="warn" title="Somebody has changed services since the last deployment">differs from its revision</${Badge}>`}
    ${rollout?.Failure && html`<${Badge} kind=${isRolledBack(stack) ? "off" : "bad"} title=${rollout.Reason}>${isRolledBack(stack) ? "last deployment rolled back" : "deployment failed"}</${Badge}>`}
    ${stack.Revision > 0 && html`<span class="muted small">revision ${stack.Revision}</span>`}
  `;
}

function PreviewFacts({ preview }) {
  if (!preview.EndedAt) return html`<${Badge}>preview, expires <${Until} time=${Date.parse(preview.ExpiresAt)} /></${Badge}>`;
  const waits = preview.AbsentNodes.length ? `Waits for ${preview.AbsentNodes.join(", ")}` : undefined;
  return html`<${Badge} kind=${preview.Error ? "warn" : "busy"} title=${preview.Error || waits}>preview, being removed</${Badge}>`;
}

export function ServiceTable({ services, tasks, nodes, isPlain }) {
  const byService = useMemo(() => Map.groupBy(tasks, (task) => task.serviceId), [tasks]);
  const tasksOf = (service) => byService.get(service.id) ?? [];
  const columns = [
    { title: "Service", value: (one) => one.shortName, class: "main" },
    {
      title: "Running",
      cell: (one) => html`<${Running} service=${one} />`,
      value: (one) => one.running + one.completed - one.wanted,
    },
    {
      title: "Image",
      cell: (one) => html`<${Image} name=${one.image} />`,
      value: (one) => image(one.image),
      class: "image",
    },
    { title: "Domains and ports", cell: (one) => html`<${FirstDomain} service=${one} /><${Ports} service=${one} tasks=${tasksOf(one)} nodes=${nodes} />`, minor: true },
    {
      title: "Changed",
      cell: (one) => html`<${Ago} time=${one.updatedAt} />`,
      value: (one) => -one.updatedAt,
      minor: true,
      class: "when",
    },
  ];
  const more = (service) => {
    const reason = reasonBesideOffers(service, tasksOf(service));
    const state = service.rollout?.state;
    const isRolling = state === "updating" || state === "rollback_started";
    if (!isRolling && !reason) return null;
    return html`
      ${isRolling && html`<p><${StateDot} state=${state} label=${ROLLOUTS[state]} /> <span class="muted">${service.rollout.message}</span></p>`}
      ${reason && html`<${Reason} ...${reason} nodes=${nodes} />`}
      <${WayBack} service=${service} />
    `;
  };
  const offers = restoreOffers(services).map(
    ({ id, title, what, next }) => html`<div key=${id} class="notice bad inside"><p><b>${title} ${what}.</b></p><${NextStep} text=${next} /></div>`,
  );
  // several tables below each other need their headings for screen readers only
  return html`${offers}<${Table} caption="Services" class=${`services ${isPlain ? "plain" : ""}`} isFixed=${isPlain} columns=${columns} rows=${services} href=${(one) => `#/services/${one.id}`} more=${more} sortBy=${SORT} />`;
}

const SORT = { column: "Service", isDown: false };

// Shows the result of `reasonOf`.
export function Reason({ kind, what, why, next, where, task, at, nodes }) {
  const isProblem = kind === "bad" || kind === "warn";
  const summary = `${what[0].toUpperCase()}${what.slice(1)}${why ? ": " : "."}`;
  return html`<p>
      ${isProblem ? html`<b>${summary}</b>` : html`<span class="muted">${summary}</span>`}
      <span class=${isProblem ? "error-text" : ""}>${why}</span>
      ${task && html`<span class="muted small"> · <${Ago} time=${at} />${where && ` on ${where}`}</span>`}
    </p>
    <${NextStep} text=${next} />
    ${task && html`<${LastLines} task=${task} nodes=${nodes} />`}`;
}

export function Running({ service }) {
  const { running, wanted, completed, total, mode, phase, schedule } = service;
  if (schedule?.Runs) {
    if (running) return html`<${StateDot} state="running" />`;
    const outcome = schedule.Trouble?.Outcome;
    if (!outcome) return html`<${StateDot} state="complete" label="scheduled" />`;
    return html`<${StateDot} state=${outcome === "skipped" ? "warning" : "failed"} label=${`last run ${outcome}`} />`;
  }
  if (phase === "completed") return html`<${StateDot} state="complete" label="completed" />`;
  const isJob = mode.endsWith("job");
  const state = { bad: "failed", warn: "pending" }[reasonOf(service, [])?.kind] ?? (phase === "running" ? "running" : "starting");
  const label = isJob ? `${completed} of ${total} done` : `${running} of ${wanted - completed}`;
  return html`<${StateDot} state=${wanted || isJob ? state : "stopped"} label=${label} />`;
}

// A port that a browser can open is a link to it on a node.
export function Ports({ service, tasks, nodes }) {
  const places = { nodes, tasks, server: session.get()?.Server, fallback: location.hostname };
  return service.ports.map((port, at) => {
    const text = `${port.published || "?"}→${port.target}/${port.protocol}`;
    const link = linkOf(port, places);
    const limits = [port.addresses.length && `on ${port.addresses.join(" ")}`, port.allow.length && `only for ${port.allow.join(" ")}`].filter(Boolean);
    return html`${at > 0 && ", "}${link ? html`<a href=${link} title=${link} target="_blank" rel="noopener noreferrer">${text}</a>` : text}${limits.length > 0 && html` <span class="muted">(${limits.join(", ")})</span>`}`;
  });
}

// The tag stands out, which is what people look for; narrow screens leave the registry out.
export function Image({ name }) {
  const [, registry, last, tag] = /^(.*\/)?([^/:]*)(:.*)?$/.exec(image(name)) ?? ["", "", name, ""];
  return html`<span class="image-name" title=${name}
    ><span class="muted"><span class="minor">${registry}</span>${last}</span><span class="tag">${tag}</span></span
  >`;
}
