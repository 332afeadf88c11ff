// The age of each volume's newest backups, and the button that takes one. The leader runs the backup, so
// it goes on if the user leaves; its steps stay in the list until the user closes them, or a newer backup
// makes a failure history.

import { get, send } from "../api.js";
import { makeCell } from "../cell.js";
import { serverTime } from "../clock.js";
import { Ago, Badge, canWrite, Card, html, seesWhole, StateDot, toast, useCell, useState } from "../components.js";
import { getsBackups, isSuperseded, volumesWithoutBackups, withNewest } from "../protection.js";
import { ask } from "../questions.js";
import { refresh, useLive } from "../store.js";

const CLUSTER = "(cluster)"; // the name under which the cluster's own off-site backup is listed
const BACKUPS_SHOWN = 5;
const POLL_MS = 1000;
const PLACES = { "on another node": "backup", "off-site": "offsite-backup" }; // with the end of their routes

const jobs = makeCell(new Map()); // by volume: {Steps, Error, IsDone, isOffsite, endedAt}
export const finishedBackups = makeCell(0);

// Nothing if the cluster has no data. Without `isWhole`, a long list begins with the oldest backups only.
export function NewestBackups({ isWhole, text = "" }) {
  const { volumes } = useLive("volumes");
  const begun = useCell(jobs);
  if (!volumes) return null;
  const rows = volumes.backups.filter(getsBackups).map(withNewest);
  const unsaved = volumesWithoutBackups(volumes).filter((name) => name.toLowerCase().includes(text));
  if (!rows.length && !unsaved.length) return null;
  const place = (one) => (begun.has(one.Name) ? 0 : one.newestAt); // a new backup must not push its result out of sight
  const shown = rows.filter((one) => one.Name.toLowerCase().includes(text)).sort((one, other) => place(one) - place(other));
  return html`<${Card} title="Newest backups">
    <${FirstRows} class="newest" most=${isWhole ? Infinity : BACKUPS_SHOWN} rows=${shown} show=${(one) => html`<${Row} key=${one.Name} volume=${one} />`} />
    ${unsaved.length > 0 && html`<p class="note">Volumes without backups: ${unsaved.join(", ")}. To back a volume up, give it <code>x-stack: {backups: 1}</code>. Bind mounts get no backups.</p>`}
  </${Card}>`;
}

// A list of which only the first rows are shown until the user asks for all.
export function FirstRows({ class: kind, rows, most, show }) {
  const [isWhole, setWhole] = useState(false);
  if (!rows.length) return null;
  return html`
    <ul class="${kind} rows">${(isWhole ? rows : rows.slice(0, most)).map(show)}</ul>
    ${!isWhole && rows.length > most && html`<button type="button" onClick=${() => setWhole(true)}>Show all ${rows.length}</button>`}
  `;
}

function Row({ volume }) {
  const { Name: name, onNode, Elsewhere: offsite } = volume;
  const job = useCell(jobs).get(name);
  const mayBackUp = canWrite() && seesWhole() && name !== CLUSTER;
  return html`<li data-name=${name}>
    <div>
      <p><b>${name === CLUSTER ? "The cluster's state" : name}</b></p>
      <p class="problem-head">
        ${onNode && html`<span><${Ago} time=${volume.onNodeAt} /> on ${onNode.Node} <${NodeNote} backup=${onNode} /></span>`}
        ${!onNode && volume.Wanted > 0 && html`<${Badge} kind="warn">none on a node</${Badge}>`}
        ${offsite && (volume.offsiteAt ? html`<span><${Ago} time=${volume.offsiteAt} /> off-site</span>` : html`<${Badge} kind="warn">none off-site</${Badge}>`)}
      </p>
    </div>
    ${mayBackUp && html`<button type="button" aria-label=${`Back up ${name}`} disabled=${job && !job.IsDone} onClick=${() => backUp(volume)}>Back up</button>`}
    ${job && !isSuperseded(job, volume) && html`<${Progress} name=${name} job=${job} />`}
  </li>`;
}

function NodeNote({ backup }) {
  if (backup.IsOnOwnNode) return html`<${Badge} kind="warn" title="It is lost together with the volume">same node</${Badge}>`;
  return backup.NodeState !== "ready" && html`<${StateDot} state=${backup.NodeState} />`;
}

function Progress({ name, job }) {
  const [state, label] = job.Error ? ["failed", "The backup has failed"] : job.IsDone ? ["succeeded", "Backed up"] : ["starting", "Backing up"];
  return html`<div class="last-lines" role="status">
    <div class="job-head">
      <${StateDot} state=${state} label=${job.isUnknown ? "The result is not known" : label} />
      ${job.IsDone &&
      html`<span class="muted"><${Ago} time=${job.endedAt} /></span>
        <button type="button" class="quiet" aria-label=${`Close the result for ${name}`} onClick=${() => forget(name)}>×</button>`}
    </div>
    ${job.Steps.map((step, at) => html`<p key=${at}>${step}</p>`)}
    ${job.Error && html`<p class="error-text">${job.Error}</p>`}
  </div>`;
}

const forget = (name) => jobs.set(new Map([...jobs.get()].filter(([other]) => other !== name)));

async function backUp({ Name: name, Wanted: wanted, Elsewhere: offsite }) {
  const [onNode, outside] = Object.keys(PLACES);
  const places = [wanted > 0 && onNode, offsite && outside].filter(Boolean);
  let id;
  let isOffsite;
  const run = async ({ place = places[0] }) => {
    isOffsite = place === outside;
    ({ ID: id } = await send("POST", `/stackyard/volumes/${encodeURIComponent(name)}/${PLACES[place]}`));
  };
  const isBegun = await ask({
    title: `Back up ${name} now?`,
    text: html`<p>The other volumes of its services are backed up with it. Their containers pause for a moment, unless the backup is a dump.</p>`,
    button: "Back up",
    fields: places.length > 1 ? [{ name: "place", label: "Where", options: places, value: onNode }] : [],
    run,
  });
  if (isBegun) await follow(name, id, isOffsite);
}

async function follow(name, id, isOffsite) {
  let job = { Steps: [], Error: "", IsDone: false };
  const show = () => jobs.set(new Map(jobs.get()).set(name, { ...job, isOffsite, endedAt: serverTime() }));
  show();
  while (!job.IsDone) {
    await new Promise((resolve) => setTimeout(resolve, POLL_MS));
    try {
      job = await get(`/stackyard/volume-jobs/${id}`);
    } catch (error) {
      const mayPass = error.status === 0 || error.status >= 500; // a lost connection, or an election
      if (!mayPass) job = { ...job, Error: error.message, IsDone: true, isUnknown: true };
    }
    show();
  }
  toast(job.Error ? `${name}: ${job.Error}` : `${name} is backed up.`, job.Error ? "bad" : "ok");
  refresh("volumes", "dependences");
  finishedBackups.set(finishedBackups.get() + 1);
}
