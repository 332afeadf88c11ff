// The last lines that a failed task has printed, to stand below its error.

import { html, useEffect, useState } from "../components.js";
import { readLog, withLines } from "../log_lines.js";
import { excerptOf } from "../log_text.js";
import { hasFailed } from "../shape.js";

const LINES = 5;
const LONGEST = 300; // characters of a line
const LIMIT_MS = 10_000;

// One request at a time: a view may have many errors, and browsers open few connections.
let queue = Promise.resolve();

export function LastLines({ task, nodes }) {
  const [read, setRead] = useState({ lines: [] }); // those of the task before stay until these have come
  const isReadable = hasFailed(task) && Boolean(task.containerId) && nodes.byId.get(task.nodeId)?.state === "ready";
  useEffect(() => {
    if (!isReadable) return undefined;
    const stop = new AbortController();
    queue = queue.then(async () => {
      const lines = stop.signal.aborted ? [] : await lastLines(task.id, stop.signal);
      if (!stop.signal.aborted) setRead({ lines, taskId: task.id });
    });
    return () => stop.abort();
  }, [task.id, isReadable]);
  if (!isReadable || !read.lines.length) return null;
  return html`<div class="last-lines" role="group" aria-label="Last log lines">
    ${read.lines.map(paragraphOf)}
    <a href=${`#/services/${task.serviceId}?tab=logs&task=${read.taskId}`}>Whole log</a>
  </div>`;
}

function paragraphOf({ text }) {
  const { parts, isCutAfter } = excerptOf(text, "", LONGEST);
  return html`<p>${parts.map((part) => html`<span class=${part.look}>${part.text}</span>`)}${isCutAfter && " …"}</p>`;
}

async function lastLines(taskId, signal) {
  const lines = [];
  try {
    const limited = AbortSignal.any([signal, AbortSignal.timeout(LIMIT_MS)]);
    for await (const line of readLog(`/tasks/${taskId}/logs`, { tail: LINES }, limited)) lines.push(line);
  } catch {
    // the error stands without them; the view of the log says why there is none
  }
  return withLines([], lines).slice(-LINES);
}
