// The live log of a service or a stack, merged from all its hosts. `path` is theirs in the API.

import { whileVisible } from "../api.js";
import { html, useEffect, useMemo, useRef, useState } from "../components.js";
import { clockTime, compareNames, count } from "../format.js";
import { KEPT, partsOf, readLog, withLines } from "../log_lines.js";
import { taskName } from "../shape.js";

const SHOW_EVERY_MS = 250;
const FIRST_LINES = 600; // of all tasks together
const AGAIN_MS = 2000;
const NEAR = 30; // pixels

export function Logs({ path, services, tasks, nodes, chosen }) {
  const [lines, setLines] = useState([]);
  const [text, setText] = useState("");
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
      const colour = sources.current.get(task.id)?.colour ?? (number % 6) + 1;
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

  const wanted = text.toLowerCase();
  const searched = ({ taskId: id, text: said }) => (services.length > 1 ? `${sources.current.get(id)?.name ?? ""} ${said}` : said);
  const shown = useMemo(
    () => (wanted ? lines.filter((line) => searched(line).toLowerCase().includes(wanted)) : lines),
    [lines, wanted],
  );
  return html`<section class="logs" aria-label="Logs">
    <div class="actions">
      <input class="filter" type="search" aria-label="Find in the log" placeholder="Find in the log" value=${text} onInput=${(event) => setText(event.target.value)} />
      <select aria-label="Tasks" value=${taskId} onChange=${(event) => setTaskId(event.target.value)}>
        <option value="">All tasks</option>
        ${live.map((task) => html`<option key=${task.id} value=${task.id}>${sources.current.get(task.id).name}${task.isFinished ? ` (${task.state})` : ""}</option>`)}
      </select>
      <button type="button" aria-pressed=${isPaused} onClick=${() => setPaused(!isPaused)}>${isPaused ? "Continue" : "Pause"}</button>
      <span class="muted small" role="status">
        ${lost ? lost : wanted ? `${shown.length} of ${count(lines.length, "line")}` : lines.length >= KEPT ? `the last ${count(KEPT, "line")}` : ""}
      </span>
    </div>
    <${Lines} lines=${shown} sources=${sources.current} nodes=${nodes} wanted=${wanted} isOne=${Boolean(taskId)} isAtEnd=${isAtEnd} setAtEnd=${setAtEnd} />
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
  if (message === "page not found") return "The leader has an older release, with logs of single services only.";
  return status >= 400 && status < 500 ? message : "The log was interrupted: trying again…";
}

function Lines({ lines, sources, nodes, wanted, isOne, isAtEnd, setAtEnd }) {
  const frame = useRef();
  const end = useRef(0); // where the last new line has scrolled to
  useEffect(() => {
    if (!isAtEnd) {
      end.current = 0;
      return;
    }
    const { scrollTop, scrollHeight, clientHeight } = frame.current;
    // somebody has scrolled up, and the browser has not said so yet
    if (scrollTop < Math.min(end.current, scrollHeight - clientHeight) - NEAR) setAtEnd(false);
    else {
      frame.current.scrollTop = scrollHeight;
      end.current = frame.current.scrollTop;
    }
  }, [lines, isAtEnd]);
  // the event comes later: more lines may be there by then, or the view may be gone
  const onScroll = ({ target: { scrollTop, scrollHeight, clientHeight } }) => {
    const isThere = scrollHeight - scrollTop - clientHeight < NEAR;
    if (isThere) end.current = scrollTop; // a larger window moves it up
    if (isThere || scrollTop < end.current - NEAR) setAtEnd(isThere);
  };
  const made = useMemo(() => new WeakMap(), [sources, wanted, isOne]);
  const row = (line) => {
    // an element that was made once is taken again, which costs nothing
    if (!made.has(line)) {
      const { name = "", label = "", colour = 1 } = sources.get(line.taskId) ?? {};
      made.set(
        line,
        html`<div class=${`line ${line.isError ? "stderr" : ""}`}>
          <time>${clockTime(line.at)}</time>
          ${!isOne && html`<span class=${`source series-${colour}`} title=${`${name} on ${nodes.byId.get(line.nodeId)?.name ?? "a removed node"}`}>${label}</span>`}
          <span class="text">${line.isError && html`<span class="unseen">error output: </span>`}${partsOf(line.text).map((part) => marked(part, wanted))}</span>
        </div>`,
      );
    }
    return made.get(line);
  };
  const longest = Math.max(1, ...[...sources.values()].map(({ label }) => label.length));
  const width = { "--source": `${Math.min(longest, 24)}ch` };
  return html`<div class="log-frame">
    <div class=${`lines ${isOne ? "one" : ""}`} style=${width} ref=${frame} onScroll=${onScroll} role="log" aria-live="off" aria-label="Log lines" tabindex="0">
      ${lines.length ? lines.map(row) : html`<p class="muted">${wanted ? "No line has this" : "No output yet"}</p>`}
    </div>
    ${!isAtEnd && html`<button type="button" class="to-end" onClick=${() => setAtEnd(true)}>Newest lines</button>`}
  </div>`;
}

function marked({ text, look }, wanted) {
  const at = wanted ? text.toLowerCase().indexOf(wanted) : -1;
  const content =
    at < 0
      ? text
      : html`${text.slice(0, at)}<mark>${text.slice(at, at + wanted.length)}</mark>${marked({ text: text.slice(at + wanted.length), look: "" }, wanted)}`;
  return look ? html`<span class=${look}>${content}</span>` : content;
}
