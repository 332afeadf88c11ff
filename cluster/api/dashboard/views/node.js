// One node: what is wrong with it, what its loss would do, its last day, its tasks, and what a user may do with it.

import { get, send } from "../api.js";
import { Ago, canWrite, Card, Empty, html, Page, seesWhole, StateDot, Table, useMemo, Waiting } from "../components.js";
import { binaryBytes, compareNames, cores, count } from "../format.js";
import { change } from "../questions.js";
import { taskName } from "../shape.js";
import { refresh, useLive } from "../store.js";
import { NodeLoss } from "./node_loss.js";
import { NodeUsage } from "./usage.js";
import { NodeRole, NodeState, Used } from "./nodes.js";

export default function Node({ params }) {
  const live = useLive("nodes", "services", "tasks", "usage");
  const { nodes, services, tasks, usage } = live;
  const rows = useMemo(() => live.isReady && rowsOf(params.id, live), [live.isReady, nodes, services, tasks, usage]);
  if (!live.isReady) return html`<${Waiting} on=${live} />`;
  const node = nodes.byId.get(params.id);
  if (!node) {
    return html`<${Page} title="Node not found">
      <${Empty} title="The cluster has no such node">It may have left. <a href="#/nodes">All nodes</a></${Empty}>
    </${Page}>`;
  }
  const problems = problemsOf(node, nodes);
  const kind = node.state === "down" ? "bad" : "warn";
  return html`<${Page} title=${node.name} over=${html`<a href="#/nodes">Nodes</a>`} aside=${canWrite() && seesWhole() && html`<${Actions} node=${node} nodes=${nodes} />`}>
    ${problems.map((text) => html`<p key=${text} class=${`notice ${kind} inside`}>${text}</p>`)}
    <${Card}><${Facts} node=${node} used=${usage?.nodes.get(node.id)} /></${Card}>
    ${seesWhole() && html`<${NodeLoss} key=${node.id} node=${node} changes=${nodes.map((one) => one.state + one.availability + one.role).join()} />`}
    <${NodeUsage} node=${node} />
    <${Card} title=${count(rows.length, "task")}>
      <${Table}
        caption="Tasks on this node"
        columns=${TASKS}
        rows=${rows}
        href=${(task) => `#/services/${task.serviceId}`}
        sortBy=${{ column: "Task" }}
        empty=${html`<${Empty} title="No task runs here">${node.availability === "active" ? "" : "The node accepts none: activate it to let tasks come back."}</${Empty}>`}
      />
    </${Card}>
  </${Page}>`;
}

// A node that is down cannot say how its tasks are.
function rowsOf(id, { nodes, services, tasks, usage }) {
  const isDown = nodes.byId.get(id)?.state === "down";
  return tasks
    .filter((task) => task.nodeId === id && (task.isWanted || isDown) && !task.isFinished)
    .map((task) => ({
      ...task,
      state: isDown ? "unknown" : task.state,
      name: taskName(task, services, nodes),
      used: isDown ? undefined : usage?.tasks.get(task.id),
    }));
}

const TASKS = [
  { title: "Task", value: (task) => task.name },
  { title: "State", cell: (task) => html`<${StateDot} state=${task.state} />`, value: (task) => task.state },
  { title: "Since", minor: true, cell: (task) => html`<${Ago} time=${task.at} suffix="" />`, value: (task) => -task.at },
  { title: "CPU", align: "end", value: ({ used }) => used?.CpuCores, format: cores },
  { title: "Memory", align: "end", value: ({ used }) => used?.MemoryBytes, format: binaryBytes },
];

function problemsOf(node, nodes) {
  const found = [];
  if (node.state !== "ready") found.push(`The node is ${node.state}${node.message ? `: ${node.message}` : "."}`);
  else if (node.message) found.push(node.message);
  for (const directory of node.fullDisks) {
    found.push(`The disk of ${directory} is nearly full: no new tasks. 'stack image prune' removes unused images.`);
  }
  const newest = [...new Set(nodes.filter((one) => one.state === "ready").map((one) => one.release))]
    .sort(compareNames)
    .at(-1);
  if (node.state === "ready" && newest && node.release !== newest) {
    found.push(`It runs release ${node.release} of Stackyard, others have ${newest}: finish the upgrade.`);
  }
  return found;
}

function Facts({ node, used }) {
  const labels = Object.entries(node.labels);
  return html`<div class="columns narrow">
    <dl class="facts">
      <dt>State</dt>
      <dd><${NodeState} node=${node} /></dd>
      <dt>Role</dt>
      <dd><${NodeRole} node=${node} /></dd>
      ${seesWhole() && html`<dt>Address</dt><dd class="number">${node.address || "–"}</dd>`}
      <dt>Member for</dt>
      <dd><${Ago} time=${node.createdAt} suffix="" /></dd>
    </dl>
    ${seesWhole() && html`<${MoreFacts} node=${node} used=${used} labels=${labels} />`}
  </div>`;
}

function MoreFacts({ node, used, labels }) {
  return html`
    <dl class="facts">
      <dt>Docker Engine</dt>
      <dd>${node.engine || "–"}</dd>
      <dt>Stackyard</dt>
      <dd>${node.release || "–"}</dd>
      <dt>Platform</dt>
      <dd>${node.platform || "–"}</dd>
      <dt>Labels</dt>
      <dd>${labels.length ? labels.map(([key, value]) => html`<div key=${key}>${key}=${value}</div>`) : "–"}</dd>
    </dl>
    <dl class="facts">
      <dt>CPU</dt>
      <dd><${Used} name="CPU" part=${used?.CpuCores} whole=${used?.Cores ?? node.cores} format=${cores} /></dd>
      <dt>Memory</dt>
      <dd><${Used} name="Memory" part=${used?.MemoryBytes} whole=${used?.MemoryTotalBytes} format=${binaryBytes} /></dd>
      <dt>Disk</dt>
      <dd><${Used} name="Disk" part=${used?.DiskBytes} whole=${used?.DiskTotalBytes} format=${binaryBytes} /></dd>
      <dt>Load</dt>
      <dd class="number">${used ? used.Load1.toFixed(1) : "–"}</dd>
    </dl>
  `;
}

function Actions({ node, nodes }) {
  const hasOtherManager = nodes.some((one) => one.isManager && one.id !== node.id);
  const isActive = node.availability === "active";
  return html`
    ${isActive
      ? html`<button type="button" onClick=${() => drain(node)}>Drain</button>`
      : html`<button type="button" class="primary" onClick=${() => activate(node)}>Activate</button>`}
    ${node.isManager
      ? hasOtherManager && html`<button type="button" onClick=${() => demote(node)}>Demote to worker</button>`
      : html`<button type="button" onClick=${() => promote(node)}>Promote to manager</button>`}
  `;
}

const drain = (node) =>
  change({
    title: `Drain ${node.name}?`,
    text: "Its tasks stop here, and it gets none until it is activated.",
    button: "Drain",
    isDangerous: true,
    trial: (_, signal) => get(`/stackyard/nodes/${node.id}/drain`, {}, signal),
    run: () => updateSpec(node, { Availability: "drain" }),
    done: `${node.name} is drained`,
  });

const activate = (node) =>
  change({
    title: `Activate ${node.name}?`,
    text: "It may get tasks again. Those that run on other nodes stay there.",
    button: "Activate",
    run: () => updateSpec(node, { Availability: "active" }),
    done: `${node.name} is active`,
  });

const promote = (node) =>
  change({
    title: `Promote ${node.name} to manager?`,
    text: "It will hold the cluster's state and secrets. Three or five managers are best: a majority of them has to run.",
    button: "Promote",
    run: () => updateSpec(node, { Role: "manager" }),
    done: `${node.name} becomes a manager`,
  });

const demote = (node) =>
  change({
    title: `Demote ${node.name} to worker?`,
    text: "It loses the cluster's state. Its tasks continue.",
    button: "Demote",
    isDangerous: true,
    run: () => updateSpec(node, { Role: "worker" }),
    done: `${node.name} becomes a worker`,
  });

async function updateSpec(node, changes) {
  const path = `/nodes/${node.id}`;
  const { Spec, Version } = await get(path);
  await send("POST", `${path}/update`, { ...Spec, ...changes }, { version: Version.Index });
  refresh("nodes", "tasks");
}
