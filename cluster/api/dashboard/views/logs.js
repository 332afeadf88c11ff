// The log of a service or a stack, merged from all its hosts: live, or searched in a range of time.
// `path` is theirs in the API, and `subject` names them for a search, as {stack} or {service}.

import { whileVisible } from "../api.js";
import { html, useEffect, useMemo, useRef, useState } from "../components.js";
import { compareNames, count } from "../format.js";
import { isFull, KEPT, readLog, withLines } from "../log_lines.js";
import { folded, shownText } from "../log_text.js";
import { taskName } from "../shape.js";
import { COLOURS, Lines } from "./log_pane.js";
import { LIVE, LogSearch, RangeChoice } from "./log_search.js";

const SHOW_EVERY_MS = 250;
const FIRST_LINES = 600; // of all tasks together
const AGAIN_MS = 2000;

export function Logs({ subject, ...others }) {
  const [range, setRange] = useState(LIVE);
  const [text, setText] = useState("");
  const shared = { text, setText, choice: html`<${RangeChoice} range=${range} setRange=${setRange} hasLive />` };
  if (range === LIVE) return html`<${LiveLog} ...${others} ...${shared} />`;
  return html`<${LogSearch} subject=${subject} range=${range} nodes=${others.nodes} ...${shared} />`;
}

function LiveLog({ path, services, tasks, nodes, chosen, text, setText, choice }) {
  const [lines, setLines] = useState([]);
  const [taskId, setTaskId] = useState(chosen ?? "");
  const [isPaused, setPaused] = useState(false);
  const [isAtEnd, setAtEnd] = useState(true); // who scrolls up reads: nothing moves then
  const [lost, setLost] = useState(""); // why no lines come
  const held = useRef([]); // what the stream brought, also while the view is paused
  const sources = useRef(new Map()); // lines stay when their task is gone
  const live = useMemo(() => {
    const named = { byId: new Map(services.map(({ id, shortName }) => [id, { name: shortName }])) };
    const own = tasks.filter((task) => task.containerId && named.byId.has(task.serviceId));
    const present = new Set([...own.map(({ id }) => id), ...held.current.map((line) => line.taskId)]);
    sources.current = new Map([...sources.current].filter(([id]) => present.has(id)));
    for (const task of own) {
      const name = taskName(task, named, nodes);
      const isAlone = services.length === 1;
      const number = isAlone ? task.slot || sources.current.size : services.findIndex(({ id }) => id === task.serviceId);
      const colour = sources.current.get(task.id)?.colour ?? (number % COLOURS) + 1;
      sources.current.set(task.id, { name, label: isAlone ? name.slice(services[0].shortName.length + 1) : name, colour });
    }
    return own.sort((one, other) => compareNames(sources.current.get(one.id).name, sources.current.get(other.id).name));
  }, [tasks, nodes, services.map(({ name }) => name).join()]);

  useEffect(() => {
    const stop = new AbortController();
    held.current = [];
    setLines([]);
    const add = (found) => {
      held.current = withLines(held.current, found);
    };
    follow(taskId ? `/tasks/${taskId}/logs` : `${path}/logs`, taskId ? 1 : live.length, stop.signal, add, setLost);
    return () => stop.abort();
  }, [path, taskId]);

  useEffect(() => {
    if (isPaused || !isAtEnd) return undefined;
    const timer = setInterval(() => setLines(held.current), SHOW_EVERY_MS);
    return () => clearInterval(timer);
  }, [isPaused, isAtEnd]);

  const wanted = folded(text);
  const verdicts = useMemo(() => new WeakMap(), [wanted, sources.current]); // so that only new lines are searched
  const matches = (line) => {
    if (!verdicts.has(line)) {
      const name = services.length > 1 ? `${sources.current.get(line.taskId)?.name ?? ""} ` : "";
      verdicts.set(line, folded(name + shownText(line.text)).includes(wanted));
    }
    return verdicts.get(line);
  };
  const shown = useMemo(() => (wanted ? lines.filter(matches) : lines), [lines, wanted]);
  const empty = wanted ? "No recent line has this. Choose a range of time to search older lines too." : "No output yet";
  return html`<section class="logs" aria-label="Logs">
    <div class="actions">
      <input class="filter" type="search" aria-label="Find in the log" placeholder="Find in the log" value=${text} onInput=${(event) => setText(event.target.value)} />
      ${choice}
      <select aria-label="Tasks" value=${taskId} onChange=${(event) => setTaskId(event.target.value)}>
        <option value="">All tasks</option>
        ${live.map((task) => html`<option key=${task.id} value=${task.id}>${sources.current.get(task.id).name}${task.isFinished ? ` (${task.state})` : ""}</option>`)}
      </select>
      <button type="button" aria-pressed=${isPaused} onClick=${() => setPaused(!isPaused)}>${isPaused ? "Continue" : "Pause"}</button>
      <span class="muted small" role="status">
        ${lost ? lost : wanted ? `${shown.length} of ${count(lines.length, "line")}` : isFull(lines) ? `the last ${count(lines.length, "line")}` : ""}
      </span>
    </div>
    <${Lines} lines=${shown} sources=${sources.current} nodes=${nodes} wanted=${text} isOne=${Boolean(taskId)} isAtEnd=${isAtEnd} setAtEnd=${setAtEnd} empty=${empty} />
  </section>`;
}

async function follow(path, tasks, signal, add, setLost) {
  let query = { follow: 1, tail: Math.max(5, Math.ceil(FIRST_LINES / Math.max(1, tasks))) };
  const last = new Map(); // of each task, the time of its last line: a new stream begins there
  let waiting = [];
  const timer = setInterval(() => {
    if (waiting.length) add(waiting);
    waiting = [];
  }, SHOW_EVERY_MS / 2);
  signal.addEventListener("abort", () => clearInterval(timer));
  const read = async (visible) => {
    const shown = new Map(last); // the parts of a long line all have its time
    try {
      for await (const line of readLog(path, query, visible)) {
        setLost("");
        if (line.time && line.time <= (shown.get(line.taskId) ?? "")) continue;
        last.set(line.taskId, line.time);
        waiting.push(line);
        if (waiting.length > 2 * KEPT) waiting = waiting.slice(-KEPT);
      }
    } catch (error) {
      if (!visible.aborted) setLost(whyLost(error));
    }
    const newest = [...last.values()].sort().pop();
    if (newest) query = { follow: 1, tail: KEPT, since: Math.floor(Date.parse(newest) / 1000) - 1 };
  };
  await whileVisible(read, signal, AGAIN_MS);
}

function whyLost({ status, message }) {
  return status >= 400 && status < 500 ? message : "The log was interrupted: trying again…";
}
