// The first view: what needs attention, what the loss of a node would cost, and all nodes with their tasks in one picture.

import { needsAttention } from "../attention.js";
import {
  Ago,
  Badge,
  Card,
  Empty,
  Filter,
  html,
  Meter,
  Page,
  seesWhole,
  StateDot,
  stateKind,
  useEffect,
  useMemo,
  useRef,
  useState,
  Waiting,
} from "../components.js";
import { binaryBytes, binaryBytesOf, cores, count, percent, since } from "../format.js";
import { taskName } from "../shape.js";
import { useLive } from "../store.js";
import { NewestBackups } from "./backups.js";
import { Domains } from "./domains.js";
import { LastLines } from "./last_lines.js";
import { NextStep } from "./next_step.js";
import { Dependences } from "./node_loss.js";
import { WayBack } from "./way_back.js";

const PROBLEMS_SHOWN = 6;
const FIRST_NODES = 16; // what a screen shows; the others follow a moment later
const NAMED_UP_TO = 80; // tasks in the cluster; with more, the picture has squares only

export default function Overview() {
  const live = useLive("nodes", "services", "tasks", "usage");
  if (!live.isReady) return html`<${Waiting} on=${live} />`;
  const { nodes, services, tasks } = live;
  const stacks = new Set(services.map(({ stack }) => stack).filter(Boolean));
  return html`<${Page}
    title="Overview"
    over=${[count(nodes.length, "node"), count(stacks.size, "stack"), count(services.length, "service")].join(" · ")}
  >
    <${Vitals} ...${live} />
    ${
      services.length > 0
        ? html`<${Problems} nodes=${nodes} services=${services} tasks=${tasks} />`
        : html`<${Card}><${Empty} title="Nothing is deployed yet">Deploy a compose file with <code>stack deploy -c docker-compose.yml NAME</code></${Empty}></${Card}>`
    }
    ${services.length > 0 && html`<div class="columns">${seesWhole() && html`<${Dependences} />`}<${NewestBackups} /></div>`}
    <${Picture} ...${live} />
    <${Domains} services=${services} />
  </${Page}>`;
}

// ---- totals ----

function Vitals({ nodes, services, usage }) {
  const up = nodes.filter(({ state }) => state === "ready").length;
  const whole = services.filter((one) => ["running", "completed"].includes(one.phase) && !one.reason?.Severity).length;
  const wanted = services.reduce((sum, one) => sum + one.wanted - one.completed, 0);
  const running = services.reduce((sum, one) => sum + one.running, 0);
  const isLacking = services.some((one) => one.reason?.Severity);
  const samples = [...(usage?.nodes.values() ?? [])];
  const sum = (member) => samples.reduce((total, sample) => total + sample[member], 0);
  const fullest = samples.reduce((worst, one) => (share(one) > share(worst) ? one : worst), {
    DiskBytes: 0,
    DiskTotalBytes: 1,
  });
  return html`<dl class="vitals">
    <${Vital} title="Nodes up" value=${up} of=${nodes.length} isLacking=${up < nodes.length} />
    <${Vital} title="Services as wanted" value=${whole} of=${services.length} isLacking=${isLacking} />
    <${Vital} title="Tasks running" value=${running} of=${wanted} />
    ${
      samples.length > 0 &&
      html`
      <${Vital} title="CPU" value=${sum("CpuCores").toFixed(1)} of=${`${sum("Cores")} cores`} part=${sum("CpuCores")} whole=${sum("Cores")} />
      <${Vital} title="Memory" value=${binaryBytesOf(sum("MemoryBytes"), sum("MemoryTotalBytes"))} of=${binaryBytes(sum("MemoryTotalBytes"))} part=${sum("MemoryBytes")} whole=${sum("MemoryTotalBytes")} />
      <${Vital} title="Fullest disk" value=${`${Math.round(share(fullest) * 100)} %`} note=${fullest.Hostname} part=${fullest.DiskBytes} whole=${fullest.DiskTotalBytes} />
    `
    }
  </dl>`;
}

const share = (sample) => (sample.DiskTotalBytes ? sample.DiskBytes / sample.DiskTotalBytes : 0);

function Vital({ title, value, of, note, part, whole, isLacking }) {
  const format = (one) => (typeof one === "number" ? one.toLocaleString("en") : one);
  return html`<div>
    <dt>${title}</dt>
    <dd class=${isLacking ? "lacking" : ""}>
      <b>${format(value)}</b> <span title=${note}>${note ?? `of ${format(of)}`}</span>
      ${whole > 0 && html`<${Meter} part=${part} whole=${whole} label=${title} />`}
    </dd>
  </div>`;
}

// ---- problems ----

function Problems({ nodes, services, tasks }) {
  const [isWhole, setWhole] = useState(false);
  const { volumes, domains } = useLive("volumes", "domains");
  const problems = useMemo(() => needsAttention({ nodes, services, tasks, volumes, domains }), [nodes, services, tasks, volumes, domains]);
  if (!problems.length) {
    return html`<p class="muted"><${StateDot} state="running" label="Nothing needs attention" /></p>`;
  }
  const shown = isWhole ? problems : problems.slice(0, PROBLEMS_SHOWN);
  return html`<${Card} title="Needs attention" aside=${html`<span class="muted">${problems.length}</span>`}>
    <ul class="problems rows">
      ${shown.map(
        ({ id, kind, title, href, what, why, next, where, at, service, task }) => html`<li key=${id} class=${kind}>
          <i class="dot" aria-hidden="true"></i>
          <div>
            <p class="problem-head">
              <a href=${href}>${title}</a> <span>${what}</span>
              <span class="muted small">
                ${at > 0 && html`<${Ago} time=${at} />`}${where && ` on ${where}`}
              </span>
            </p>
            ${why && html`<p class="why">${why}</p>`}
            <${NextStep} text=${next} />
            ${task && html`<${LastLines} task=${task} nodes=${nodes} />`}
            ${service && html`<${WayBack} service=${service} />`}
          </div>
        </li>`,
      )}
    </ul>
    ${
      problems.length > shown.length &&
      html`<button type="button" onClick=${() => setWhole(true)}>Show all ${problems.length}</button>`
    }
  </${Card}>`;
}

// ---- nodes and tasks ----

function Picture({ nodes, services, tasks, usage }) {
  const [text, setText] = useState("");
  const [isNamed, setNamed] = useState(null); // null: by the number of tasks
  const [isWhole, setWhole] = useState(false);
  useEffect(() => {
    const timer = setTimeout(() => setWhole(true), 50);
    return () => clearTimeout(timer);
  }, []);
  const shown = useMemo(() => tasks.filter((task) => !task.isFinished || task.isWanted), [tasks]);
  const hasNames = isNamed ?? shown.length <= NAMED_UP_TO;
  const names = useMemo(
    () => new Map(shown.map((task) => [task.id, taskName(task, services, nodes)])),
    [shown, services, nodes],
  );
  const byNode = useMemo(() => {
    const groups = Map.groupBy(shown, (task) => task.nodeId);
    const places = new Map(services.map(({ id }, at) => [id, at])); // they are sorted by name
    const byPlace = (one, other) =>
      (places.get(one.serviceId) ?? -1) - (places.get(other.serviceId) ?? -1) || one.slot - other.slot;
    for (const group of groups.values()) group.sort(byPlace);
    return groups;
  }, [shown, services]);
  const counts = Object.entries(Object.groupBy(shown, (task) => lookOf(task, nodes)));
  const unplaced = byNode.get("") ?? [];
  const parts = { names, text: text.toLowerCase(), hasNames };
  const aside = html`
    <${Filter} value=${text} onInput=${setText} label="Find tasks" />
    <label class="check"><input type="checkbox" checked=${hasNames} onChange=${(event) => setNamed(event.target.checked)} /><span>Names</span></label>
  `;
  return html`<section aria-label="Nodes and their tasks" class="picture">
    <h2 class="unseen">Nodes and their tasks</h2>
    <header class="card-head">
      <ul class="legend">
        ${LOOKS.filter(([look]) => counts.some(([one]) => one === look)).map(
          ([look, word]) => html`<li key=${look} class=${look}>
            <i class="dot" aria-hidden="true"></i>${counts.find(([one]) => one === look)[1].length.toLocaleString("en")} ${word}
          </li>`,
        )}
      </ul>
      ${shown.length > 0 && html`<div class="actions">${aside}</div>`}
    </header>
    <${Hint} names=${names} tasks=${tasks} nodes=${nodes} usage=${usage}>
      <div class=${`tiles ${hasNames ? "named" : ""}`}>
        ${
          unplaced.length > 0 &&
          html`<article class="tile unplaced" aria-label="Without a node">
          <header><h3>Without a node</h3><span class="muted">No node fits yet, or it is being chosen.</span></header>
          <${Cells} tasks=${unplaced} label="Tasks without a node" ...${parts} />
        </article>`
        }
        ${(isWhole ? nodes : nodes.slice(0, FIRST_NODES)).map(
          (node) =>
            html`<${Tile} key=${node.id} node=${node} tasks=${byNode.get(node.id) ?? NONE} sample=${usage?.nodes.get(node.id)} ...${parts} />`,
        )}
      </div>
    </${Hint}>
  </section>`;
}

const NONE = [];
const LOOKS = [
  ["ok", "running"],
  ["busy", "starting"],
  ["warn", "waiting"],
  ["bad", "failed"],
  ["done", "completed"],
  ["off", "stopped or unknown"],
];

// A node that is down cannot say how its tasks are.
const lookOf = (task, nodes) =>
  nodes.byId.get(task.nodeId)?.state === "down" ? "off" : stateKind(task.state);

function Tile({ node, tasks, sample, ...parts }) {
  const isDown = node.state !== "ready";
  return html`<article class=${`tile ${node.state === "down" ? "down" : ""}`} aria-label=${node.name}>
    <header>
      <h3><a href=${`#/nodes/${node.id}`}>${node.name}</a></h3>
      ${isDown && html`<${StateDot} state=${node.state} />`}
      ${node.availability !== "active" && html`<${Badge} kind="warn">${node.availability === "drain" ? "drained" : "paused"}</${Badge}>`}
      ${
        node.isLeader
          ? html`<${Badge} title="This manager leads">leader</${Badge}>`
          : node.isManager && html`<${Badge}>manager</${Badge}>`
      }
      <span class="muted small number">${count(tasks.length, "task")}</span>
    </header>
    ${
      sample &&
      !isDown &&
      html`<div class="load">
      <div><span>CPU</span><b>${percent(sample.CpuCores, sample.Cores)}</b><${Meter} part=${sample.CpuCores} whole=${sample.Cores} label="CPU" text=${`${cores(sample.CpuCores)} of ${sample.Cores} cores`} /></div>
      <div><span>Memory</span><b>${percent(sample.MemoryBytes, sample.MemoryTotalBytes)}</b><${Meter} part=${sample.MemoryBytes} whole=${sample.MemoryTotalBytes} label="Memory" text=${`${binaryBytes(sample.MemoryBytes)} of ${binaryBytes(sample.MemoryTotalBytes)}`} /></div>
    </div>`
    }
    ${tasks.length > 0 && html`<${Cells} tasks=${tasks} isLost=${node.state === "down"} label=${`Tasks on ${node.name}`} ...${parts} />`}
  </article>`;
}

function Cells({ tasks, names, text, hasNames, isLost, label }) {
  // the same elements as before cost nothing when only the load of a node has changed
  const cells = useMemo(
    () =>
      tasks.map((task, at) => {
        const name = names.get(task.id);
        const look = isLost ? "off" : stateKind(task.state);
        const isFaded = text && !name.toLowerCase().includes(text);
        return html`<a
          key=${task.id}
          class=${`cell ${look}${isFaded ? " faded" : ""}`}
          href=${`#/services/${task.serviceId}`}
          tabindex=${at ? -1 : 0}
          data-task=${task.id}
          aria-label=${`${name}: ${isLost ? "unknown, the node is down" : task.state}`}
          >${hasNames && html`<i class="dot" aria-hidden="true"></i>${task.slot ? name : name.slice(0, name.indexOf("."))}`}</a
        >`;
      }),
    [tasks, names, text, hasNames, isLost],
  );
  return html`<div class="cells" role="group" aria-label=${label} onKeyDown=${moveAmong}>${cells}</div>`;
}

// Arrow keys move among the tasks of a node, so that Tab goes from node to node.
function moveAmong(event) {
  const cells = [...event.currentTarget.children];
  const at = cells.indexOf(document.activeElement);
  const perRow = cells.findIndex((cell) => cell.offsetTop > cells[0].offsetTop);
  const row = perRow < 0 ? cells.length : perRow;
  const step = {
    ArrowRight: 1,
    ArrowLeft: -1,
    ArrowDown: row,
    ArrowUp: -row,
    Home: -at,
    End: cells.length - 1 - at,
  }[event.key];
  if (step === undefined || at < 0) return;
  event.preventDefault();
  const next = cells[Math.min(cells.length - 1, Math.max(0, at + step))];
  cells[at].tabIndex = -1;
  next.tabIndex = 0;
  next.focus();
}

// Says more about the task under the pointer or the focus; screen readers have it from the links.
function Hint({ names, tasks, nodes, usage, children }) {
  const [target, setTarget] = useState(null);
  const frame = useRef();
  const show = (event) => setTarget(event.target.closest?.("[data-task]") ?? null);
  useEffect(() => {
    const hide = (event) => (event.type !== "keydown" || event.key === "Escape") && setTarget(null);
    addEventListener("scroll", hide, { passive: true });
    addEventListener("keydown", hide);
    return () => {
      removeEventListener("scroll", hide);
      removeEventListener("keydown", hide);
    };
  }, []);
  const task = target?.isConnected && tasks.byId.get(target.dataset.task);
  return html`<div ref=${frame} onPointerOver=${show} onPointerLeave=${() => setTarget(null)} onFocusIn=${show} onFocusOut=${() => setTarget(null)}>
    ${children}
    ${task && html`<${HintBox} at=${target} task=${task} name=${names.get(task.id)} node=${nodes.byId.get(task.nodeId)} sample=${usage?.tasks.get(task.id)} />`}
  </div>`;
}

function HintBox({ at, task, name, node, sample }) {
  const place = at.getBoundingClientRect();
  const isLow = place.bottom > innerHeight - 160;
  const style = {
    left: `${Math.max(8, Math.min(place.left, innerWidth - 300))}px`,
    top: isLow ? "auto" : `${place.bottom + 6}px`,
    bottom: isLow ? `${innerHeight - place.top + 6}px` : "auto",
  };
  return html`<div class="hint" style=${style} aria-hidden="true">
    <b>${name}</b>
    <p><${StateDot} state=${node?.state === "down" ? "unknown" : task.state} /> <span class="muted">for ${since(task.at)}${node ? ` on ${node.name}` : ""}</span></p>
    ${sample && html`<p class="muted">${cores(sample.CpuCores)} cores · ${binaryBytes(sample.MemoryBytes)}</p>`}
    ${task.error && html`<p class="error-text">${task.error}</p>`}
  </div>`;
}
