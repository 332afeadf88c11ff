// The cluster's networks.

import { Badge, Card, Empty, html, Page, Table, useMemo, Waiting } from "../components.js";
import { count } from "../format.js";
import { useLive } from "../store.js";

export default function Networks() {
  const live = useLive("networks", "services");
  const rows = useMemo(() => live.isReady && rowsOf(live), [live.isReady, live.networks, live.services]);
  if (!live.isReady) return html`<${Waiting} on=${live} />`;
  return html`<${Page} title="Networks" over=${count(rows.length, "network")}>
    <${Card}>
      <${Table}
        caption="Networks"
        columns=${COLUMNS}
        rows=${rows}
        rowId=${(one) => one.Id}
        href=${(one) => `#/networks/${one.Id}`}
        sortBy=${{ column: "Network" }}
        empty=${html`<${Empty} title="No networks">Each stack gets one when it is deployed.</${Empty}>`}
      />
    </${Card}>
  </${Page}>`;
}

// Those of a single node's engine are left out. Services name a network by ID or by name.
function rowsOf({ networks, services }) {
  const users = new Map();
  for (const service of services) {
    for (const network of new Set(service.networks)) {
      users.set(network, [...(users.get(network) ?? []), service]);
    }
  }
  return networks
    .filter((one) => one.Scope === "swarm")
    .map((one) => ({
      ...one,
      services: one.Ingress
        ? services.filter((service) => service.ports.length)
        : [...(users.get(one.Id) ?? []), ...(users.get(one.Name) ?? [])],
    }));
}

const COLUMNS = [
  { title: "Network", value: (one) => one.Name, class: "name" },
  { title: "Services", cell: ({ services }) => html`<${Names} services=${services} />`, value: ({ services }) => services.length },
  { title: "Subnet", cell: (one) => html`<span class="number">${subnetOf(one)}</span>`, value: subnetOf, class: "subnet" },
  { title: "Kind", minor: true, cell: (one) => kindsOf(one).map((word) => html`<${Badge} key=${word}>${word}</${Badge}> `) },
];

const MOST_NAMES = 4;

function Names({ services }) {
  if (!services.length) return html`<span class="muted">none</span>`;
  const names = services.map((service) => service.name).sort();
  const rest = names.length - MOST_NAMES;
  return html`${names.slice(0, MOST_NAMES).join(", ")}${rest > 0 && html` <span class="muted" title=${names.slice(MOST_NAMES).join(", ")}>and ${rest} more</span>`}`;
}

export function subnetOf(network) {
  return (network.IPAM?.Config ?? []).map((one) => one.Subnet).join(", ") || "–";
}

export function kindsOf(network) {
  return [
    network.Ingress && "published ports",
    network.Encryption && "encrypted",
    network.Internal && "internal",
    network.Attachable && "attachable",
  ].filter(Boolean);
}
