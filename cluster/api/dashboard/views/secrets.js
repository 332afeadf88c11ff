// Secrets and configs by name. Their content stays where it is.

import { Ago, Card, Empty, Filter, html, Page, Table, useMemo, useState, Waiting } from "../components.js";
import { usePolled } from "../polled.js";
import { useLive } from "../store.js";

const STACK_LABEL = "com.docker.stack.namespace";

export default function Secrets() {
  const secrets = usePolled("/secrets");
  const configs = usePolled("/configs");
  const live = useLive("services");
  const [wanted, setWanted] = useState("");
  const both = useMemo(
    () =>
      secrets.data &&
      configs.data &&
      live.services && {
        secrets: rowsOf(secrets.data, live.services, "secrets"),
        configs: rowsOf(configs.data, live.services, "configs"),
      },
    [secrets.data, configs.data, live.services],
  );
  const unready = [secrets, configs, live].find((one) => !one.isReady);
  if (!both) return html`<${Waiting} on=${unready} />`;
  const fit = (rows) =>
    rows.filter((row) => [row.name, row.stack, ...row.services].some((part) => part.toLowerCase().includes(wanted.trim().toLowerCase())));
  const filter = html`<${Filter} value=${wanted} onInput=${setWanted} label="Filter names" />`;
  return html`<${Page} title="Secrets and configs" over="Names only" aside=${filter}>
    <div class="columns">
      <${List} title="Secrets" rows=${fit(both.secrets)} />
      <${List} title="Configs" rows=${fit(both.configs)} />
    </div>
  </${Page}>`;
}

function List({ title, rows }) {
  return html`<${Card} title=${title}>
    <${Table}
      caption=${title}
      columns=${COLUMNS}
      rows=${rows}
      sortBy=${{ column: "Name" }}
      empty=${html`<${Empty} title=${`No ${title.toLowerCase()}`} />`}
    />
  </${Card}>`;
}

const rowsOf = (objects, services, kind) =>
  objects.map(({ ID, Spec, UpdatedAt }) => ({
    id: ID,
    name: Spec.Name,
    stack: Spec.Labels?.[STACK_LABEL] ?? "",
    updatedAt: Date.parse(UpdatedAt),
    services: services.filter((one) => one[kind].includes(ID)).map((one) => one.name),
  }));

const COLUMNS = [
  { title: "Name", cell: (one) => html`<b>${one.name}</b>`, value: (one) => one.name },
  { title: "Used by", cell: (one) => one.services.join(", ") || html`<span class="muted">no service</span>`, value: (one) => one.services.join() },
  { title: "Changed", minor: true, cell: (one) => html`<${Ago} time=${one.updatedAt} />`, value: (one) => one.updatedAt },
];
