// One network: its members, what its nodes have counted, and whether packets pass.

import { session } from "../api.js";
import { Badge, Card, Empty, html, Page, Table, Waiting } from "../components.js";
import { bytes, grouped } from "../format.js";
import { usePolled } from "../polled.js";
import { DoctorButton, Findings, lastDiagnosis } from "./findings.js";
import { useCell } from "../cell.js";
import { kindsOf, subnetOf } from "./networks.js";

const CHECKS = ["stack-netd", "data port", "encryption", "mtu", "firewall", "leftovers", "networks"];

export default function Network({ params }) {
  const path = `/networks/${encodeURIComponent(params.id)}`;
  const found = usePolled(path, { verbose: true, scope: "swarm" }, { everyS: 15 });
  const counters = usePolled(`/stackyard${path}/counters`, {}, { everyS: 15 });
  if (found.error?.status === 404) {
    return html`<${Page} title="Network not found">
      <${Empty} title="The cluster has no such network">It may have been removed. <a href="#/networks">All networks</a></${Empty}>
    </${Page}>`;
  }
  if (!found.isReady) return html`<${Waiting} on=${found} />`;
  const network = found.data;
  const services = Object.entries(network.Services ?? {}).map(([name, one]) => ({ id: name, name, ...one }));
  return html`<${Page} title=${network.Name} over=${html`<a href="#/networks">Networks</a>`} aside=${!session.get()?.Stacks && html`<${DoctorButton} title="Check now" />`}>
    <${Card}>
      <dl class="facts">
        <dt>Subnet</dt>
        <dd class="number">${subnetOf(network)}</dd>
        <dt>Nodes</dt>
        <dd>${(network.Peers ?? []).map((one) => one.Name).sort().join(", ") || "none"}</dd>
        <dt>Between nodes</dt>
        <dd>${encryptionOf(network)}</dd>
        ${kindsOf(network).length > 0 && html`<dt>Kind</dt><dd>${kindsOf(network).join(", ")}</dd>`}
      </dl>
    </${Card}>
    <${Health} />
    <${Card} title="Members">
      <${Table}
        caption="Members"
        columns=${MEMBERS}
        rows=${services}
        sortBy=${{ column: "Service" }}
        empty=${html`<${Empty} title="No service uses this network" />`}
      />
    </${Card}>
    ${counters.error?.status !== 403 &&
    html`<${Card} title="Traffic by node">
      ${counters.isReady ? html`<${Counters} counted=${counters.data} />` : html`<${Waiting} on=${counters} />`}
    </${Card}>`}
  </${Page}>`;
}

// "encrypted with WireGuard: kernel on h1, h2"
function encryptionOf({ Encryption: encryption, Peers: peers }) {
  if (!encryption) return "not encrypted";
  const kinds = [...Map.groupBy(peers ?? [], (one) => one.WireGuard || "missing")];
  const where = kinds.map(([kind, nodes]) => `${kind} on ${nodes.map((one) => one.Name).sort().join(", ")}`);
  return `encrypted with ${encryption}${where.length ? `: ${where.join("; ")}` : ""}`;
}

// The last diagnosis, reduced to what concerns networks.
function Health() {
  const { findings, at } = useCell(lastDiagnosis);
  if (!findings) return null;
  const shown = findings.filter((one) => CHECKS.includes(one.Check));
  return html`<${Findings} findings=${shown} at=${at} good="Packets pass between all nodes" />`;
}

const Member = ({ name }) =>
  name
    ? html`<a href=${`#/services/${encodeURIComponent(name)}`}>${name}</a>`
    : html`<span class="muted">plain containers</span>`;

const MEMBERS = [
  { title: "Service", cell: (one) => html`<${Member} name=${one.name} />`, value: (one) => one.name },
  { title: "Virtual address", cell: (one) => html`<span class="number">${one.VIP || "–"}</span>` },
  { title: "Tasks", align: "end", value: (one) => (one.Tasks ?? []).length },
  {
    title: "Addresses",
    minor: true,
    cell: (one) => html`<span class="number">${(one.Tasks ?? []).map((task) => task.EndpointIP).slice(0, 8).join(", ") || "–"}</span>`,
  },
];

function Counters({ counted }) {
  const rows = counted.Nodes.map((one) => ({ ...one, id: one.NodeID }));
  return html`
    <${Table}
      caption="Traffic by node"
      columns=${COUNTERS}
      rows=${rows}
      empty=${html`<${Empty} title="No node has tasks in this network" />`}
    />
    ${counted.Missing.map((one) => html`<p key=${one.NodeID} class="note">No counters from ${one.Node}: ${one.Reason}</p>`)}
  `;
}

const total = (connections) => Object.values(connections ?? {}).reduce((sum, one) => sum + one, 0);

const COUNTERS = [
  { title: "Node", cell: (one) => html`<a href=${`#/nodes/${one.NodeID}`}>${one.Node}</a>`, value: (one) => one.Node },
  { title: "Sent", align: "end", value: (one) => one.Traffic.SentBytes, format: bytes },
  { title: "Received", align: "end", value: (one) => one.Traffic.ReceivedBytes, format: bytes },
  { title: "To other nodes", align: "end", minor: true, value: (one) => one.Tunnel.SentBytes, format: bytes },
  {
    title: "Connections",
    align: "end",
    minor: true,
    value: (one) => total(one.Connections) + total(one.Ports),
    format: grouped,
  },
  { title: "Names asked", align: "end", minor: true, value: (one) => one.Names.Questions, format: grouped },
  { title: "Problems", cell: (one) => html`<${Problems} node=${one} />` },
];

function Problems({ node }) {
  const found = [
    [node.Names.Failed, "failed names", "Name look-ups that an outside resolver did not answer"],
    [node.ForgedPackets, "forged", "Dropped packets whose sender has another address"],
    [node.RefusedTunnelPackets, "from outside", "Dropped packets from outside the cluster"],
  ].filter(([number]) => number > 0);
  if (!found.length) return html`<span class="muted">none</span>`;
  return found.map(
    ([number, word, hint]) => html`<${Badge} key=${word} kind="warn" title=${hint}>${word}: ${grouped(number)}</${Badge}> `,
  );
}
