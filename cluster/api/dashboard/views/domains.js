// The domains of the reverse proxy: where each leads, and its certificate.

import { Card, html, StateDot, Table } from "../components.js";
import { fullTime } from "../format.js";
import { domainTrouble } from "../attention.js";
import { useLive } from "../store.js";
import { NextStep } from "./next_step.js";

// The domains of these services; nothing if they have none.
export function Domains({ services }) {
  const { domains } = useLive("domains");
  const rows = services.flatMap(({ name }) => domains?.byService.get(name) ?? []);
  if (!rows.length) return null;
  const aside = domains.nodes.length > 0 && html`<span class="muted small">reverse proxy on ${domains.nodes.join(", ")}</span>`;
  const more = (route) => {
    const { kind, what, why, next } = domainTrouble(route, domains) ?? {};
    if (!what && route.IsStopped && !route.Redirect) return html`<span class="muted">answers with status 503, as its service is stopped</span>`;
    return what && html`<${StateDot} state=${kind === "bad" ? "failed" : "warning"} label=${what} /> <span class="muted">${why}</span><${NextStep} text=${next} />`;
  };
  return html`<${Card} title="Domains" aside=${aside}><${Table} caption="Domains" columns=${COLUMNS} rows=${rows} more=${more} /></${Card}>`;
}

// The first domain that leads to a service, for a table's cell.
export function FirstDomain({ service }) {
  const routes = useLive("domains").domains?.byService.get(service.name) ?? [];
  const first = routes.find((route) => !route.Redirect) ?? routes[0];
  return first && html`<div>${linkTo(first)}${routes.length > 1 && html` <span class="muted">and ${routes.length - 1} more</span>`}</div>`;
}

// A wildcard is no address that a browser can open.
const linkTo = ({ address }) =>
  address.startsWith("*") ? address : html`<a href=${`https://${address}`} target="_blank" rel="noopener noreferrer">${address}</a>`;

const COLUMNS = [
  { title: "Domain", cell: linkTo, value: (one) => one.address },
  {
    title: "Leads to",
    cell: (one) => (one.Redirect ? `redirect to ${one.Redirect}` : html`<a href=${`#/services/${one.Service}`}>${one.Service}</a>:${one.Port}`),
    value: (one) => one.Redirect || one.Service,
  },
  { title: "Issuer", minor: true, value: ({ Certificate: one }) => (one ? `${one.Issuer}${one.IsOwn ? " (your own)" : ""}` : "–") },
  { title: "Certificate ends", cell: (one) => (one.expiresAt ? fullTime(one.expiresAt) : "–"), value: (one) => one.expiresAt },
];
