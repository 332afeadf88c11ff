// One service: its tasks, logs, settings, usage of the last day, and history, with the actions.

import { redeploy, restart, restartTask, rollBackService, runNow, scale } from "../actions.js";
import { reasonOf } from "../attention.js";
import {
  Ago,
  Badge,
  Card,
  canWrite,
  Empty,
  html,
  Meter,
  Page,
  StateDot,
  Table,
  Tabs,
  useState,
  Waiting,
} from "../components.js";
import { binaryBytes, cores, digestOf, image } from "../format.js";
import { hasFailed, presentTasks, ROLLOUTS, taskName } from "../shape.js";
import { useLive } from "../store.js";
import { Domains } from "./domains.js";
import { History } from "./history.js";
import { Logs } from "./logs.js";
import { Runs } from "./runs.js";
import { Settings } from "./settings.js";
import { Image, Ports, Reason, Running } from "./stacks.js";
import { Usage } from "./usage.js";
import { WayBack } from "./way_back.js";

const TABS = { tasks: "Tasks", logs: "Logs", settings: "Settings", usage: "Usage", history: "History" };

export default function Service({ params: { id }, query }) {
  const live = useLive("nodes", "services", "tasks", "stacks");
  if (!live.isReady) return html`<${Waiting} on=${live} />`;
  const service = live.services.byId.get(id) ?? live.services.find(({ name }) => name === id);
  if (!service) {
    return html`<${Page} title="Service">
      <${Empty} title="There is no such service">It may have been removed. <a href="#/stacks">All stacks</a></${Empty}>
    </${Page}>`;
  }
  const stack = live.stacks?.byId.get(service.stack);
  const tasks = live.tasks.filter((task) => task.serviceId === service.id);
  const tab = TABS[query.tab] ? query.tab : "tasks";
  const tabs = Object.entries(TABS)
    .filter(([name]) => name !== "history" || service.stack)
    .map(([name, title]) => ({
      id: name,
      title,
      href: `#/services/${service.id}${name === "tasks" ? "" : `?tab=${name}`}`,
    }));
  const stackLink =
    service.stack && html`<a href=${`#/stacks/${encodeURIComponent(service.stack)}`}>${service.stack}</a>`;
  return html`<${Page} title=${service.name} over=${stackLink || html`<a href="#/stacks">Stacks</a>`} aside=${canWrite() && html`<${Actions} service=${service} />`}>
    <${Facts} service=${service} tasks=${tasks} nodes=${live.nodes} />
    <${Tabs} label="Parts of the service" tabs=${tabs} current=${tab} />
    ${tab === "tasks" && html`<${Troubles} service=${service} tasks=${tasks} nodes=${live.nodes} />`}
    ${tab === "tasks" && html`<${Tasks} service=${service} tasks=${tasks} nodes=${live.nodes} />`}
    ${tab === "tasks" && html`<${Domains} services=${[service]} />`}
    ${tab === "tasks" && service.schedule && html`<${Runs} schedule=${service.schedule} />`}
    ${tab === "logs" && html`<${Logs} subject=${{ service: service.name }} path=${`/services/${service.id}`} services=${[service]} tasks=${tasks} nodes=${live.nodes} chosen=${query.task} />`}
    ${tab === "settings" && html`<${Settings} service=${service} />`}
    ${tab === "usage" && html`<${Usage} service=${service} />`}
    ${tab === "history" && html`<${Card} title="Revisions"><${History} stack=${service.stack} revision=${stack?.Revision} hasDrifted=${stack?.HasDrifted} service=${service.name} /></${Card}>`}
  </${Page}>`;
}

function Actions({ service }) {
  return html`
    ${service.mode === "replicated" && !service.schedule?.Runs && html`<button type="button" onClick=${() => scale(service)}>Scale</button>`}
    <button type="button" onClick=${() => redeploy(service)}>Redeploy</button>
    ${service.schedule?.Runs ? html`<button type="button" onClick=${() => runNow(service)}>Run now</button>` : html`<button type="button" onClick=${() => restart(service)}>Restart</button>`}
    ${service.canRollBack && html`<button type="button" onClick=${() => rollBackService(service)}>Roll back</button>`}
  `;
}

function Facts({ service, tasks, nodes }) {
  const { rollout } = service;
  return html`<dl class="facts-row">
      <div><dt>Running</dt><dd><${Running} service=${service} /></dd></div>
      <div><dt>Image</dt><dd><${Image} name=${service.image} /> <${Digest} name=${service.image} /></dd></div>
      ${service.ports.length > 0 && html`<div><dt>Ports</dt><dd><${Ports} service=${service} tasks=${tasks} nodes=${nodes} /></dd></div>`}
      <div>
        <dt>${service.schedule?.Runs ? "Last change or run" : "Last roll-out"}</dt>
        <dd>
          ${
            rollout
              ? html`<${StateDot} state=${rollout.state} label=${ROLLOUTS[rollout.state]} /> <span class="muted"><${Ago} time=${rollout.completedAt || rollout.startedAt} /></span>`
              : html`<${Ago} time=${service.updatedAt} />`
          }
        </dd>
      </div>
  </dl>`;
}

// Tells the images apart that a tag has stood for.
function Digest({ name }) {
  const digest = digestOf(name);
  return digest && html`<span class="muted small" title=${name}>${digest}</span>`;
}

// A roll-out on its way, and the reason of the service's condition with its task's last lines.
function Troubles({ service, tasks, nodes }) {
  const { rollout } = service;
  const isRolling = rollout && (rollout.state === "updating" || rollout.state === "rollback_started");
  const reason = reasonOf(service, tasks);
  const renewed = tasks.filter(
    (task) => task.isWanted && task.state === "running" && task.createdAt >= rollout?.startedAt,
  );
  return html`
    ${
      isRolling &&
      html`<div class="notice busy inside">
      <b>${rollout.state === "updating" ? "Rolling out" : "Rolling back"}:</b> ${renewed.length} of ${service.wanted} tasks are new.
      <${Meter} part=${renewed.length} whole=${service.wanted} isPlain label="New tasks" text=${`${renewed.length} of ${service.wanted}`} />
    </div>`
    }
    ${reason && html`<div class=${`notice ${reason.kind} inside`}><${Reason} ...${reason} nodes=${nodes} /><${WayBack} service=${service} /></div>`}
  `;
}

function Tasks({ service, tasks, nodes }) {
  const [hasEnded, setEnded] = useState(false);
  const { usage } = useLive(`usage?service=${service.id}`);
  const shown = hasEnded ? tasks : presentTasks(service, tasks);
  const stateOf = (task) =>
    nodes.byId.get(task.nodeId)?.state === "down" && !task.isFinished ? "unknown" : task.state;
  const named = { byId: new Map([[service.id, { name: service.shortName }]]) };
  const nameOf = (task) => taskName(task, named, nodes);
  const usedBy = (task) => usage?.tasks.get(task.id);
  const columns = [
    { title: "Task", value: nameOf, class: "main" },
    {
      title: "State",
      cell: (task) =>
        html`<${StateDot} state=${stateOf(task)} label=${stateOf(task).replace("complete", "completed")} /> <span class="muted small"><${Ago} time=${task.at} suffix="" /></span>`,
      value: stateOf,
    },
    {
      title: "Node",
      cell: (task) => html`<${NodeLink} id=${task.nodeId} nodes=${nodes} />`,
      value: (task) => nodes.byId.get(task.nodeId)?.name ?? "",
      class: "place",
    },
    { title: "CPU", align: "end", minor: true, value: (task) => usedBy(task)?.CpuCores, format: cores },
    {
      title: "Memory",
      align: "end",
      cell: (task) => html`<${Memory} sample=${usedBy(task)} />`,
      value: (task) => usedBy(task)?.MemoryBytes,
    },
    {
      title: "Logs",
      unnamed: true,
      align: "end",
      minor: true,
      class: "act",
      cell: (task) =>
        task.containerId &&
        html`<a href=${`#/services/${service.id}?tab=logs&task=${task.id}`} aria-label=${`Logs of ${nameOf(task)}`}>Logs</a>`,
    },
    canWrite() && {
      title: "Restart",
      unnamed: true,
      align: "end",
      class: "act",
      cell: (task) =>
        task.isWanted &&
        !task.isFinished &&
        html`<button type="button" class="quiet linked" aria-label=${`Restart ${nameOf(task)}`} title="Restart this task" onClick=${() => restartTask(task, nameOf(task))}><span class="minor">Restart</span><span class="sign narrow-only" aria-hidden="true">↻</span></button>`,
    },
  ].filter(Boolean);
  const more = (task) => {
    const isOld = task.image !== service.image && !task.isFinished;
    const [tag, newTag] = [image(task.image), image(service.image)];
    if (!task.error && !hasFailed(task) && !isOld) return null;
    return html`
      ${isOld && html`<${Badge} kind="busy" title=${task.image}>${tag === newTag ? "earlier image" : tag}</${Badge}> `}
      ${(task.error || hasFailed(task)) && html`<span class=${task.state === "starting" ? "muted" : "error-text"}>${task.error || task.message}</span>`}
    `;
  };
  const toggle = html`<label class="check"><input type="checkbox" checked=${hasEnded} onChange=${(event) => setEnded(event.target.checked)} /><span>Ended tasks too</span></label>`;
  return html`<${Card} label="Tasks">
    <${Table}
      caption="Tasks"
      class="tasks"
      columns=${columns}
      rows=${shown}
      more=${more}
      sortBy=${SORT}
      empty=${html`<${Empty} title="No tasks">${whyNone(service)}</${Empty}>`}
    />
    <div class="actions">${toggle}</div>
  </${Card}>`;
}

const SORT = { column: "Task", isDown: false };

function whyNone(service) {
  if (service.schedule?.Runs) return "Its schedule starts them.";
  if (service.phase === "completed") return "It has completed.";
  if (service.wanted) return "The first ones are being made.";
  return service.mode === "replicated" ? "The service wants none: scale it to start some." : "No node fits its constraints.";
}

function NodeLink({ id, nodes }) {
  const node = nodes.byId.get(id);
  if (node) return html`<a href=${`#/nodes/${id}`}>${node.name}</a>`;
  return html`<span class="muted">${id ? "removed" : "none yet"}</span>`;
}

function Memory({ sample }) {
  if (!sample) return "–";
  const { MemoryBytes: used, MemoryLimitBytes: limit } = sample;
  if (!limit) return binaryBytes(used);
  return html`<span class="with-meter">${binaryBytes(used)}<${Meter} part=${used} whole=${limit} label="Memory" text=${`${binaryBytes(used)} of ${binaryBytes(limit)}`} /></span>`;
}
