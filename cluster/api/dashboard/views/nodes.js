// All nodes: state, tasks, what is in use, versions.

import { Badge, Card, Empty, Filter, html, Meter, Page, seesWhole, StateDot, Table, useMemo, useState, Waiting } from "../components.js";
import { binaryBytes, cores, count } from "../format.js";
import { useLive } from "../store.js";

export default function Nodes() {
  const live = useLive("nodes", "tasks", "usage");
  const [wanted, setWanted] = useState("");
  const rows = useMemo(() => live.isReady && rowsOf(live), [live.isReady, live.nodes, live.tasks, live.usage]);
  if (!live.isReady) return html`<${Waiting} on=${live} />`;
  const shown = rows.filter((row) => fits(row, wanted.trim().toLowerCase()));
  const away = rows.filter((row) => row.state !== "ready").length;
  const over = [count(rows.length, "node"), away ? `${away} not ready` : "all ready"].join(", ");
  const filter = html`<${Filter} value=${wanted} onInput=${setWanted} label="Filter nodes" />`;
  return html`<${Page} title="Nodes" over=${over} aside=${filter}>
    <${Card}>
      <${Table}
        caption="Nodes"
        columns=${seesWhole() ? COLUMNS : COLUMNS.slice(0, TOLD_TO_TOKENS)}
        rows=${shown}
        href=${(row) => `#/nodes/${row.id}`}
        sortBy=${{ column: "Node" }}
        empty=${html`<${Empty} title="No node fits">Filter by name, role, state, label or version.</${Empty}>`}
      />
    </${Card}>
  </${Page}>`;
}

function rowsOf({ nodes, tasks, usage }) {
  const running = new Map();
  for (const task of tasks) {
    if (task.state === "running") running.set(task.nodeId, (running.get(task.nodeId) ?? 0) + 1);
  }
  return nodes.map((node) => ({ ...node, running: running.get(node.id) ?? 0, used: usage?.nodes.get(node.id) }));
}

const fits = (node, text) =>
  !text ||
  [node.name, node.role, node.isLeader && "leader", node.state, node.availability, node.engine, node.release, node.address]
    .concat(Object.entries(node.labels).map(([key, value]) => `${key}=${value}`))
    .some((part) => part && part.toLowerCase().includes(text));

const orNone = (text) => text || "–";

// `part` and `whole` are members of a node's sample.
const usedColumn = (title, part, whole, format) => ({
  title,
  cell: ({ used }) => html`<${Used} name=${title} part=${used?.[part]} whole=${used?.[whole]} format=${format} />`,
  value: ({ used }) => (used ? used[part] / used[whole] : -1),
});

const TOLD_TO_TOKENS = 4; // the first columns are all that deploy tokens are told
const COLUMNS = [
  { title: "Node", value: (node) => node.name },
  { title: "Role", minor: true, cell: (node) => html`<${NodeRole} node=${node} />`, value: (node) => roleOf(node) },
  { title: "State", cell: (node) => html`<${NodeState} node=${node} />`, value: (node) => node.state + node.availability },
  { title: "Tasks", align: "end", value: (node) => node.running, cell: (node) => (node.state === "down" ? "–" : node.running) },
  usedColumn("CPU", "CpuCores", "Cores", cores),
  usedColumn("Memory", "MemoryBytes", "MemoryTotalBytes", binaryBytes),
  { ...usedColumn("Disk", "DiskBytes", "DiskTotalBytes", binaryBytes), minor: true },
  { title: "Engine", minor: true, value: (node) => node.engine, format: orNone },
  { title: "Stackyard", minor: true, value: (node) => node.release, format: orNone },
];

const roleOf = (node) => (node.isLeader ? "1" : node.isManager ? "2" : "3");

export function NodeRole({ node }) {
  if (node.isLeader) return html`<${Badge}>leader</${Badge}>`;
  if (!node.isManager) return html`<span class="muted">worker</span>`;
  const isAway = node.reachability === "unreachable";
  return html`<${Badge} kind=${isAway ? "bad" : "off"} title=${node.message}>${isAway ? "manager, unreachable" : "manager"}</${Badge}>`;
}

// A node that is ready but gets no tasks says so instead.
export function NodeState({ node }) {
  const words = { drain: "drained", pause: "paused" };
  const word = node.state === "ready" && words[node.availability];
  return word
    ? html`<${StateDot} state=${node.availability} label=${word} />`
    : html`<${StateDot} state=${node.state} />`;
}

export function Used({ name, part, whole, format }) {
  if (part === undefined || part === null) return html`<span class="muted">–</span>`;
  const text = whole ? `${format(part)} of ${format(whole)}` : format(part);
  return html`<span class="used">
    <span class="number">${format(part)}</span>
    ${whole > 0 && html`<${Meter} label=${name} part=${part} whole=${whole} text=${text} />`}
  </span>`;
}
