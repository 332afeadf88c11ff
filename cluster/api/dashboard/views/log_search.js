// Has the nodes search their logs in a range of time, with those of removed containers. `subject` is
// {stack} or {service}. stack/engine_api/log_search.py defines the parts of the response.

import { readLines } from "../api.js";
import { serverTime } from "../clock.js";
import { html, useEffect, useState } from "../components.js";
import { count, fullTime } from "../format.js";
import { isFull, KEPT, makeJoiner, withLines } from "../log_lines.js";
import { COLOURS, Lines } from "./log_pane.js";

export const LIVE = "live";
const ALL = "all";
const OWN = "own";
const HOUR_MS = 3_600_000;
const STDERR = 2;

const RANGES = {
  [LIVE]: { title: "Live" },
  hour: { title: "Last hour", lengthMs: HOUR_MS },
  day: { title: "Last 24 hours", lengthMs: 24 * HOUR_MS },
  [ALL]: { title: "All that is kept" },
  [OWN]: { title: "From … to …" },
};

const NOTHING = { lines: [], sources: new Map(), errors: [], text: "", isDone: false };

export function RangeChoice({ range, setRange, hasLive }) {
  const offered = Object.entries(RANGES).filter(([id]) => hasLive || id !== LIVE);
  return html`<select aria-label="Time" value=${range} onChange=${(event) => setRange(event.target.value)}>
    ${offered.map(([id, { title }]) => html`<option key=${id} value=${id}>${title}</option>`)}
  </select>`;
}

// The search for something that was removed, and so has no live log.
export function KeptLogs({ subject, nodes }) {
  const [range, setRange] = useState(ALL);
  const [text, setText] = useState("");
  const choice = html`<${RangeChoice} range=${range} setRange=${setRange} />`;
  return html`<${LogSearch} subject=${subject} range=${range} nodes=${nodes} text=${text} setText=${setText} choice=${choice} />`;
}

// A search reads files on all nodes, so it begins with the button and not with each keystroke.
export function LogSearch({ subject, range, nodes, text, setText, choice }) {
  const [from, setFrom] = useState("");
  const [to, setTo] = useState("");
  const [clicks, setClicks] = useState(0);
  const [found, setFound] = useState(NOTHING);
  const [isAtEnd, setAtEnd] = useState(true);

  useEffect(() => {
    const stop = new AbortController();
    const query = { ...subject, ...timesOf(range, from, to), grep: text || null, "ignore-case": 1, tail: KEPT, all: 1 };
    setFound(NOTHING);
    setAtEnd(true);
    search(query, stop.signal).then((result) => stop.signal.aborted || setFound(result));
    return () => stop.abort();
  }, [subject.stack, subject.service, range, clicks]);

  const onSubmit = (event) => {
    event.preventDefault();
    setClicks(clicks + 1);
  };
  return html`<section class="logs" aria-label="Logs">
    <form class="actions" onSubmit=${onSubmit}>
      <input class="filter" type="search" aria-label="Find in the log" placeholder="Find in the log" value=${text} onInput=${(event) => setText(event.target.value)} />
      ${choice}
      ${range === OWN && html`<${Moment} label="From" value=${from} set=${setFrom} /><${Moment} label="To" value=${to} set=${setTo} />`}
      <button type="submit">Search</button>
      <span class="muted small" role="status">${summaryOf(found)}</span>
    </form>
    ${found.errors.map((error) => html`<p class="notice inside warn" role="alert">${error}</p>`)}
    <${Lines} lines=${found.lines} sources=${found.sources} nodes=${nodes} wanted=${found.text} isAtEnd=${isAtEnd} setAtEnd=${setAtEnd} timeOf=${fullTime} empty=${whyEmpty(found)} />
  </section>`;
}

function Moment({ label, value, set }) {
  return html`<input type="datetime-local" aria-label=${label} title=${label} value=${value} onInput=${(event) => set(event.target.value)} />`;
}

// Returns `since` and `until` in Unix seconds; `from` and `to` are local times, or empty.
function timesOf(range, from, to) {
  const seconds = (ms) => Math.max(0, Math.floor(ms / 1000));
  const { lengthMs } = RANGES[range];
  if (lengthMs) return { since: seconds(serverTime() - lengthMs) };
  if (range !== OWN) return {};
  return { since: from ? seconds(Date.parse(from)) : null, until: to ? seconds(Date.parse(to)) : null };
}

// Returns the last KEPT lines that the nodes find, and why logs are missing.
async function search(query, signal) {
  const sources = new Map();
  const colours = new Map(); // by the name of a task, which its successors share
  const errors = [];
  const join = makeJoiner();
  let lines = [];
  try {
    for await (const part of readLines("/stackyard/logs", query, signal)) {
      if (part.Error) errors.push(part.Error);
      if (!part.Source) continue;
      const { TaskID: taskId, Name: name, Stack: stack } = part.Source;
      if (!colours.has(name)) colours.set(name, (colours.size % COLOURS) + 1);
      const label = name.startsWith(`${stack}_`) ? name.slice(stack.length + 1) : name;
      sources.set(taskId, { name, label, colour: colours.get(name) });
      lines = withLines(lines, linesOf(part, join));
    }
  } catch (error) {
    errors.push(`The search failed: ${error.message}`);
  }
  return { lines, sources, errors, text: query.grep ?? "", isDone: true };
}

function linesOf({ NodeID: nodeId, Source: source, Lines: entries = [], End: end }, join) {
  const common = { taskId: source.TaskID, nodeId };
  const encoder = new TextEncoder();
  const lines = entries.map(([time, stream, text, data]) => {
    const bytes = data ? Uint8Array.fromBase64(data) : encoder.encode(text);
    return join(`${source.TaskID} ${source.Step} ${stream}`, bytes, { ...common, at: Date.parse(time), isError: stream === STDERR });
  });
  if (end) {
    const how = end.ExitCode === undefined ? "ended" : `exited with code ${end.ExitCode}`;
    const reason = end.Reason ? `: ${end.Reason}` : "";
    lines.push({ ...common, at: Date.parse(end.Time), isRemark: true, text: `-- ${how}${reason}` });
  }
  return lines;
}

function summaryOf({ lines, isDone }) {
  if (!isDone) return "";
  if (isFull(lines)) return `the last ${count(lines.length, "line")}: choose an earlier end to see others`;
  return count(lines.filter((line) => !line.isRemark).length, "line");
}

function whyEmpty({ text, isDone }) {
  if (!isDone) return "Searching…";
  return text ? "No line in this time has this" : "No output in this time";
}
