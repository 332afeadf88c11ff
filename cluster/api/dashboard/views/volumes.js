// Volumes of all nodes: which node has the data, backups, old copies, and sizes when asked for.

import { get } from "../api.js";
import { Ago, Badge, Card, Empty, Filter, html, Page, StateDot, Table, toast, useMemo, useState, Waiting } from "../components.js";
import { bytes, count } from "../format.js";
import { protectionOf, UNPROTECTED } from "../protection.js";
import { volumesOf } from "../shape.js";
import { useLive } from "../store.js";
import { NewestBackups } from "./backups.js";

export default function Volumes() {
  const live = useLive("volumes");
  const [wanted, setWanted] = useState("");
  const [sizes, setSizes] = useState({ isBusy: false, byId: null });
  const rows = useMemo(() => live.isReady && rowsOf(live.volumes, sizes.byId), [live.isReady, live.volumes, sizes]);
  if (!live.isReady) return html`<${Waiting} on=${live} />`;
  const text = wanted.trim().toLowerCase();
  const fits = (row) => [row.Name, row.Node, ...row.Services].some((part) => part.toLowerCase().includes(text));
  const shown = rows.filter(fits);
  const paths = live.volumes.paths.filter(fits).map((one) => ({ ...one, protection: UNPROTECTED }));
  const names = new Set(rows.map((row) => row.Name)).size;
  const oldCopies = rows.filter((row) => row.Use === "copy").length;
  const backups = backupRows(live.volumes.backups.filter((one) => one.Name.toLowerCase().includes(text)));
  const measure = async () => {
    setSizes({ ...sizes, isBusy: true });
    try {
      const measured = await get("/stackyard/volumes", { sizes: true });
      const byId = new Map(volumesOf(measured).map((one) => [one.id, one.Size]));
      setSizes({ isBusy: false, byId });
    } catch (error) {
      setSizes({ ...sizes, isBusy: false });
      toast(error.message, "bad");
    }
  };
  return html`<${Page}
    title="Volumes"
    over=${count(names, "volume")}
    aside=${html`
      <${Filter} value=${wanted} onInput=${setWanted} label="Filter volumes" />
      <button type="button" disabled=${sizes.isBusy} onClick=${measure}>${sizes.isBusy ? "Measuring…" : "Measure sizes"}</button>
    `}
  >
    ${live.volumes.unreported.length > 0 &&
    html`<p class="note">Not reported yet: volumes of ${live.volumes.unreported.join(", ")}.</p>`}
    <${Card}>
      <${Table}
        caption="Volumes"
        columns=${COLUMNS}
        rows=${shown}
        more=${(one) => one.Proof?.Error && html`<span class="error-text">${one.Proof.Error}</span>`}
        empty=${rows.length
          ? html`<${Empty} title="No volume fits">Filter by volume, node or service.</${Empty}>`
          : html`<${Empty} title="No named volumes">Services get them from <code>volumes:</code> in their compose file.</${Empty}>`}
      />
    </${Card}>
    ${paths.length > 0 &&
    html`<${Card} title="Bind mounts that keep services on a node"><${Table} caption="Bind mounts" columns=${PATH_COLUMNS} rows=${paths} /></${Card}>`}
    <${NewestBackups} isWhole text=${text} />
    ${backups.length > 0 &&
    html`<${Card} title="Backups by node"><${Table} caption="Backups" columns=${BACKUP_COLUMNS} rows=${backups} more=${troubleOf} /></${Card}>`}
    ${oldCopies > 0 &&
    html`<p class="note">${count(oldCopies, "old copy", "old copies")} stayed when volumes were moved. <code>stack volume prune</code> removes old copies.</p>`}
  </${Page}>`;
}

function rowsOf(volumes, sizes) {
  const backups = new Map(volumes.backups.map((one) => [one.Name, one]));
  return volumes.map((one) => ({ ...one, size: sizes?.get(one.id), protection: protectionOf(one, backups.get(one.Name)) }));
}

const COLUMNS = [
  { title: "Volume", cell: (one) => html`<b>${one.Name}</b>`, value: (one) => one.Name },
  {
    title: "Node",
    cell: (one) => html`<a href=${`#/nodes/${one.NodeID}`}>${one.Node}</a>${" "}<${NodeNote} volume=${one} />`,
    value: (one) => one.Node,
  },
  { title: "Holds", cell: (one) => html`<${Use} volume=${one} />`, value: (one) => one.Use },
  { title: "Backup", cell: (one) => html`<${Protection} protection=${one.protection} />`, value: (one) => one.protection?.at ?? Infinity },
  { title: "Verified", cell: (one) => html`<${RestoreTest} test=${one.Proof} />`, value: (one) => one.Proof?.WorkedAt ?? "" },
  { title: "Services", minor: true, cell: (one) => one.Services.join(", ") || html`<span class="muted">none</span>`, value: (one) => one.Services.join() },
  { title: "Size", align: "end", value: (one) => one.size, format: bytes },
  { title: "Created", minor: true, cell: (one) => html`<${Ago} time=${one.CreatedAt && Date.parse(one.CreatedAt)} />`, value: (one) => one.CreatedAt ?? "" },
];

const PATH_COLUMNS = [{ ...COLUMNS[0], title: "Path" }, COLUMNS[1], COLUMNS[3], { ...COLUMNS[5], minor: false }];

// a row for each backup, and one for a volume that has none
const backupRows = (volumes) =>
  volumes.flatMap((one) =>
    [...(one.Kept.length || !one.Wanted ? one.Kept : [{}]), ...(one.Elsewhere ? [{ ...one.Elsewhere, isOffsite: true }] : [])].map(
      (backup, index) => ({ ...one, ...backup, id: `${one.Name} ${index}` }),
    ),
  );

const BACKUP_COLUMNS = [
  COLUMNS[0],
  { title: "Kept on", cell: (one) => (one.isOffsite ? "off-site" : one.Node && COLUMNS[1].cell(one)), value: (one) => one.Node ?? "" },
  { title: "Taken", cell: (one) => html`<${Ago} time=${one.TakenAt && Date.parse(one.TakenAt)} />`, value: (one) => one.TakenAt ?? "" },
  { title: "Contains", minor: true, value: (one) => (one.Node ? (one.IsDump ? "a dump" : "the volume's files") : "–") },
  { title: "Size", minor: true, align: "end", value: (one) => one.Size, format: bytes },
  { title: "State", cell: (one) => html`<${BackupState} backup=${one} />`, value: (one) => one.Trouble ?? "" },
];

const troubleOf = (backup) => backup.Trouble && html`<span class="error-text">It ${backup.Trouble}${backup.Error && `: ${backup.Error}`}</span>`;

function BackupState({ backup }) {
  if (backup.IsDamaged) return html`<${Badge} kind="bad">damaged</${Badge}>`;
  if (backup.IsRenewed === false) return html`<${Badge} kind="warn" title="stack backup rm --stale removes it">stale</${Badge}>`;
  if (backup.IsEnough === false) return html`<${Badge} kind="warn">not enough</${Badge}>`;
  if (backup.Trouble) return html`<${Badge} kind="warn">behind</${Badge}>`;
  return backup.TakenAt ? html`<${Badge} kind="ok">complete</${Badge}>` : html`<span class="muted">being made</span>`;
}

const NodeNote = ({ volume }) =>
  volume.NodeState && volume.NodeState !== "ready" && html`<${StateDot} state=${volume.NodeState} />`;

function Protection({ protection }) {
  if (!protection) return "–";
  const { kind, label, at } = protection;
  return html`<${Badge} kind=${kind}>${label}</${Badge}> ${at > 0 && html`<${Ago} time=${at} />`}`;
}

function RestoreTest({ test }) {
  if (!test) return "–";
  if (test.Error) return html`<${Badge} kind="bad">failed</${Badge}>`;
  const label = { healthy: "healthy", started: "started only", checksums: "files only" }[test.Reached];
  return html`<${Badge} kind=${test.Reached === "healthy" ? "ok" : "warn"} title=${test.Summary}>${label}</${Badge}> <${Ago} time=${Date.parse(test.WorkedAt)} />`;
}

function Use({ volume }) {
  if (volume.Aside) return html`<${Badge} kind="warn" title="As it was when a backup was restored in its place">${volume.Aside}</${Badge}>`;
  if (volume.IsMissing) return html`<${Badge} kind="bad" title="The node had the data, and does not have the volume any more">missing</${Badge}>`;
  if (volume.IsInDoubt) return html`<${Badge} kind="warn" title="The cluster was restored, and another node may have newer data">in doubt</${Badge}>`;
  if (volume.IsHome) return html`<${Badge} kind="ok" title="A single task would run here again">data when scaled to 1</${Badge}>`;
  const uses = {
    data: html`<${Badge} kind="ok">data</${Badge}>`,
    copy: html`<${Badge} kind="warn" title="From before the volume was moved">old copy</${Badge}>`,
    own: html`<span class="muted" title="Each node has a volume of its own under this name">of this node</span>`,
  };
  return html`${uses[volume.Use]} ${volume.Hold && html`<span class="muted">${volume.Hold}</span>`}`;
}
