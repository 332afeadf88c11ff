// The schedule of a cron job: when it runs next, and how its last runs went.

import { Card, Empty, html, StateDot, Table } from "../components.js";
import { duration, fullTime } from "../format.js";

const tookOf = (run) => run.StartedAt && run.EndedAt && duration(Math.ceil((Date.parse(run.EndedAt) - Date.parse(run.StartedAt)) / 1000) * 1e9);

const COLUMNS = [
  { title: "Due", class: "main", cell: (run) => `${fullTime(Date.parse(run.DueAt))}${run.IsManual ? ", by hand" : ""}` },
  { title: "Outcome", cell: (run) => html`<${StateDot} state=${{ skipped: "warning", missed: "failed" }[run.Outcome] ?? run.Outcome} label=${run.Outcome} />` },
  { title: "Took", align: "end", cell: (run) => tookOf(run) || "–" },
];

export function Runs({ schedule }) {
  const next = schedule.NextAt ? `next run ${fullTime(Date.parse(schedule.NextAt))}` : schedule.Note;
  return html`<${Card} title="Runs" aside=${html`<span class="muted"><code>${schedule.Expression}</code> ${next}</span>`}>
    <${Table}
      caption="Runs"
      columns=${COLUMNS}
      rows=${schedule.Runs ?? []}
      rowId=${(run) => `${run.DueAt} ${run.Number}`}
      more=${(run) => (run.Reason ? html`<span class="error-text">${run.Reason}</span>` : null)}
      empty=${html`<${Empty} title="No runs yet" />`}
    />
  </${Card}>`;
}
