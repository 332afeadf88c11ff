// Reads the log of a service from all its hosts, and turns the frames of the API into lines.
// `log_text.js` decides what a line shows.
//
// The engine stores a line as one "entry", and a long line as several. At most KEPT entries are
// held, so a tab that is open for days needs no more memory.

import { readBytes } from "./api.js";
import { serverTime } from "./clock.js";

export const KEPT = 3000;
const ENTRY_BYTES = 16 * 1024;
const MAX_LINE_ENTRIES = 64; // an endless line, as from a progress bar, counts as several
const HEADER = 8; // bytes before each frame: stream, three zeros, length
const LINE_FEED = 10;
const SPACE = 32;
const HEAD_DECODER = new TextDecoder();

// Yields {at: ms, taskId, nodeId, isError, text} as they arrive, for `withLines`. Containers with a
// terminal send no frames; all lines begin with a time, so that the first byte tells.
export async function* readLog(path, query, signal) {
  const wanted = { stdout: 1, stderr: 1, timestamps: 1, details: 1, ...query };
  const join = makeJoiner();
  let rest = new Uint8Array();
  for await (const chunk of readBytes(path, wanted, signal)) {
    rest = joined(rest, chunk);
    for (;;) {
      const isFramed = rest[0] <= 2;
      const end = isFramed ? frameEnd(rest) : rest.indexOf(LINE_FEED) + 1;
      if (!end) break;
      yield lineOf(rest.subarray(isFramed ? HEADER : 0, end), rest[0] === 2, join);
      rest = rest.subarray(end);
    }
  }
}

// Returns a function that takes the next entry of a source, and returns its line as far as that has
// come: `facts` with `text` and the number of `entries`. A longer line replaces the one before.
export function makeJoiner() {
  const unfinished = new Map();
  const ofWholeLines = new TextDecoder();
  return (source, bytes, facts) => {
    const before = unfinished.get(source);
    unfinished.delete(source);
    const goesOn = bytes.length >= ENTRY_BYTES && bytes.at(-1) !== LINE_FEED;
    const decoder = before?.decoder ?? (goesOn ? new TextDecoder() : ofWholeLines);
    const text = decoder.decode(bytes, { stream: goesOn }).replace(/\r?\n$/, "");
    const line = { ...facts, text, entries: Math.floor(bytes.length / ENTRY_BYTES) || 1 };
    if (before && before.line.entries < MAX_LINE_ENTRIES) {
      line.text = continued(before.line.text, text);
      line.entries += before.line.entries;
      before.line.isReplaced = true;
    }
    if (goesOn) unfinished.set(source, { line, decoder });
    return line;
  };
}

// Adds lines to those at hand, in the order of time, and drops the oldest.
export function withLines(lines, added) {
  const all = lines.concat(added).filter((line) => !line.isReplaced);
  all.sort((one, other) => one.at - other.at);
  let start = all.length;
  let entries = 0;
  while (start > 0 && entries < KEPT) {
    start -= 1;
    entries += all[start].entries ?? 1;
  }
  return all.slice(start);
}

// Whether older lines may have been dropped.
export function isFull(lines) {
  return lines.reduce((sum, line) => sum + (line.entries ?? 1), 0) >= KEPT;
}

function joined(first, second) {
  if (!first.length) return second;
  const all = new Uint8Array(first.length + second.length);
  all.set(first);
  all.set(second, first.length);
  return all;
}

// Returns where the first frame ends, or 0 if it has not arrived completely.
function frameEnd(bytes) {
  if (bytes.length < HEADER) return 0;
  const end = HEADER + new DataView(bytes.buffer, bytes.byteOffset + 4, 4).getUint32(0);
  return end <= bytes.length ? end : 0;
}

// "2026-01-02T03:04:05.6Z com.docker.swarm.node.id=…,…task.id=… text"
function lineOf(bytes, isError, join) {
  const textStart = bytes.indexOf(SPACE, bytes.indexOf(SPACE) + 1) + 1;
  const [time, details = ""] = HEAD_DECODER.decode(bytes.subarray(0, textStart)).split(" ");
  const idOf = (kind) => new RegExp(`com\\.docker\\.swarm\\.${kind}\\.id=(\\w+)`).exec(details)?.[1] ?? "";
  const taskId = idOf("task");
  return join(`${taskId} ${isError}`, bytes.subarray(textStart), {
    at: Date.parse(time) || serverTime(),
    time, // finer than `at`; where to go on after a lost connection
    taskId,
    nodeId: idOf("node"),
    isError,
  });
}

// The driver json-file stores U+FFFD for each byte of a character that lies in two entries. That
// character is lost, and one sign stands for it.
function continued(before, text) {
  const lostBefore = /\ufffd*$/.exec(before.slice(-3))[0].length;
  const lostAfter = /^\ufffd{0,3}/.exec(text)[0].length;
  if (!lostBefore || !lostAfter) return before + text;
  return `${before.slice(0, -lostBefore)}\ufffd${text.slice(lostAfter)}`;
}
