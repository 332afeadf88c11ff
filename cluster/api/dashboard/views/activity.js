// Who changed what (the audit log), and what happened in the cluster (its events), both live.

import { Ago, Badge, Card, Empty, Filter, html, Page, StateDot, Table, Tabs, useCell, useMemo, useState, Waiting } from "../components.js";
import { image, userName } from "../format.js";
import { usePolled } from "../polled.js";
import { withNames } from "../shape.js";
import { recentEvents, useLive } from "../store.js";

const MOST_ENTRIES = 300;
const TABS = [
  { id: "changes", title: "Who changed what", href: "#/activity" },
  { id: "events", title: "Events", href: "#/activity?tab=events" },
];

export default function Activity({ query }) {
  const [wanted, setWanted] = useState(query.stack ?? "");
  const isEvents = query.tab === "events";
  const List = isEvents ? Events : Changes;
  return html`<${Page}
    title="Activity"
    aside=${html`<${Filter} value=${wanted} onInput=${setWanted} label=${isEvents ? "Filter events" : "Filter changes"} />`}
  >
    <${Tabs} label="Kinds of activity" tabs=${TABS} current=${isEvents ? "events" : "changes"} />
    <${Card}><${List} wanted=${wanted.trim().toLowerCase()} /></${Card}>
  </${Page}>`;
}

// ---- the audit log ----

function Changes({ wanted }) {
  const audit = usePolled("/stackyard/audit", { limit: MOST_ENTRIES }, { everyS: 30, follows: recentEvents });
  const { nodes } = useLive("nodes");
  const entries = useMemo(() => (audit.data ?? []).map((one) => entryOf(one, nodes)), [audit.data, nodes]);
  if (!audit.isReady) return html`<${Waiting} on=${audit} />`;
  const shown = entries.filter((one) => one.text.includes(wanted));
  return html`
    <${Table}
      caption="Changes, the newest first"
      columns=${CHANGES}
      rows=${shown}
      rowId=${(one) => one.ID}
      empty=${html`<${Empty} title=${entries.length ? "Nothing fits" : "No changes yet"} />`}
    />
    ${entries.length === MOST_ENTRIES &&
    html`<p class="note">These are the last ${MOST_ENTRIES}. <code>stack audit --limit 0</code> lists all.</p>`}
  `;
}

// A node has no name yet when it joins, and tasks of global services have their node's ID in theirs.
function entryOf(entry, nodes) {
  const host = entry.Node.Hostname || withNames(entry.Node.ID, nodes);
  const named = {
    ...entry,
    Who: withNames(userName(entry.Who, host), nodes),
    Node: { Hostname: host },
    Changes: entry.Changes.map((one) => ({ ...one, Name: withNames(one.Name, nodes), Note: withNames(one.Note, nodes) })),
  };
  return { ...named, text: searchable(named) };
}

const searchable = (one) =>
  [one.Who, one.Action, one.Stack, one.Origin, one.Node.Hostname, one.Refusal]
    .concat(one.Changes.flatMap((change) => [change.Deed, change.Kind, change.Name, change.Note]))
    .filter(Boolean)
    .join(" ")
    .toLowerCase();

const CHANGES = [
  { title: "When", class: "short", cell: (one) => html`<${Ago} time=${Date.parse(one.At)} />` },
  {
    title: "Who",
    cell: (one) => html`<span title=${`${one.Origin}, through ${one.Node.Hostname}`}>${one.Who}</span>`,
  },
  {
    title: "Did",
    minor: true,
    cell: (one) => html`${one.Action}${one.Revision > 0 && html` <span class="muted">revision ${one.Revision}</span>`}`,
  },
  { title: "What", cell: (one) => html`<${Deeds} entry=${one} />` },
];

const MOST_DEEDS = 4;

function Deeds({ entry }) {
  const [isOpen, setIsOpen] = useState(false);
  const shown = isOpen ? entry.Changes : entry.Changes.slice(0, MOST_DEEDS);
  const rest = entry.Changes.length - shown.length;
  return html`
    ${entry.Refusal && html`<p><${Badge} kind="bad">refused</${Badge}> ${entry.Refusal}</p>`}
    ${!entry.Changes.length && !entry.Refusal && html`<span class="narrow-only">${entry.Action}</span>`}
    ${shown.map(
      (one, at) => html`<p key=${at}>
        <span class="muted">${one.Deed} ${one.Kind}</span> ${one.Name}
        ${one.Note && html`<span class="muted minor"> ${image(one.Note)}</span>`}
      </p>`,
    )}
    ${rest > 0 && html`<button type="button" class="quiet" onClick=${() => setIsOpen(true)}>${rest} more</button>`}
    ${isOpen && entry.LeftOut > 0 && html`<p class="muted">and ${entry.LeftOut} that the log does not name</p>`}
  `;
}

// ---- events ----

function Events({ wanted }) {
  const all = useCell(recentEvents);
  const { nodes } = useLive("nodes");
  const events = useMemo(() => all.map((one) => eventOf(one, nodes)), [all, nodes]);
  const shown = events.filter((one) => one.text.toLowerCase().includes(wanted));
  return html`<${Table}
    caption="Events, the newest first"
    columns=${EVENTS}
    rows=${shown}
    empty=${html`<${Empty} title=${events.length ? "Nothing fits" : "Nothing has happened in the last day"} />`}
  />`;
}

function eventOf(event, nodes) {
  const { name: given, ...attributes } = event.Actor.Attributes ?? {};
  const name = withNames(given || event.Actor.ID, nodes);
  const details = [...new Set(Object.keys(attributes).map((key) => key.replace(/\.(old|new)$/, "")))].map((key) => ({
    key,
    before: image(attributes[`${key}.old`]),
    after: image(attributes[`${key}.new`] ?? attributes[key]),
  }));
  const words = details.map(({ key, before, after }) => `${key} ${before} ${after}`);
  return {
    id: `${event.timeNano} ${event.Actor.ID} ${event.Action}`,
    at: event.time * 1000,
    type: event.Type,
    action: event.Action,
    name,
    details,
    text: [event.Type, event.Action, name, ...words].join(" "),
  };
}

const EVENTS = [
  { title: "When", class: "short", cell: (one) => html`<${Ago} time=${one.at} />` },
  { title: "What", cell: (one) => html`<span class="muted">${one.type}</span> <b>${one.name}</b>` },
  { title: "Happened", cell: (one) => html`<${Happened} event=${one} />` },
];

const WORDS = { updatestate: "roll-out" };
const DEEDS = { create: "created", remove: "removed", update: "updated" };

function Happened({ event }) {
  if (!event.details.length) return DEEDS[event.action] ?? event.action;
  return event.details.map(({ key, before, after }) =>
    key === "leader"
      ? html`<p key=${key}>${after === "true" ? "leads now" : "does not lead any more"}</p>`
      : html`<p key=${key}>
          <span class="muted">${WORDS[key] ?? key} </span>${before && `${before} → `}${key === "state" ? html`<${StateDot} state=${after} />` : after || "none"}
        </p>`,
  );
}
