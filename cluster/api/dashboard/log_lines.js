// Reads the log of a service from all its hosts: frames of the API to lines, and lines to coloured
// parts. At most KEPT lines are held, so a tab that is open for days needs no more memory.

import { readBytes } from "./api.js";
import { serverTime } from "./clock.js";

export const KEPT = 3000;
const LONGEST = 4000; // characters of a line
const HEADER = 8; // bytes before each frame: stream, three zeros, length

// Yields {at: ms, taskId, nodeId, isError, text} as they arrive. Containers with a terminal send no
// frames; all lines begin with a time, so that the first byte tells.
export async function* readLog(path, query, signal) {
  const wanted = { stdout: 1, stderr: 1, timestamps: 1, details: 1, ...query };
  const decoder = new TextDecoder();
  let rest = new Uint8Array();
  let half = ""; // a line that the stream cuts in two
  for await (const chunk of readBytes(path, wanted, signal)) {
    const all = joined(rest, chunk);
    if (half || (all.length && all[0] > 2)) {
      const lines = (half + decoder.decode(all, { stream: true })).split("\n");
      half = lines.pop();
      rest = rest.subarray(0, 0);
      for (const line of lines) yield lineOf(line, false);
      continue;
    }
    let at = 0;
    while (all.length - at >= HEADER) {
      const size = new DataView(all.buffer, all.byteOffset + at + 4, 4).getUint32(0);
      if (all.length - at - HEADER < size) break;
      const text = decoder.decode(all.subarray(at + HEADER, at + HEADER + size));
      yield lineOf(text, all[at] === 2);
      at += HEADER + size;
    }
    rest = all.slice(at);
  }
}

function joined(first, second) {
  if (!first.length) return second;
  const all = new Uint8Array(first.length + second.length);
  all.set(first);
  all.set(second, first.length);
  return all;
}

// "2026-01-02T03:04:05.6Z com.docker.swarm.node.id=…,…task.id=… text"
function lineOf(whole, isError) {
  const [, time = "", details = "", text = ""] = /^(\S+) (\S*) ?([^]*)$/.exec(whole) ?? [];
  const idOf = (kind) => new RegExp(`com\\.docker\\.swarm\\.${kind}\\.id=(\\w+)`).exec(details)?.[1] ?? "";
  return {
    at: Date.parse(time) || serverTime(),
    time, // finer than `at`; where to go on after a lost connection
    taskId: idOf("task"),
    nodeId: idOf("node"),
    isError,
    text: shortened(text),
  };
}

// A line without its line end, and cut if it is very long.
export function shortened(text) {
  const plain = text.trimEnd(); // a pattern would look at each of many line ends again
  return plain.length > LONGEST ? `${plain.slice(0, LONGEST)} … (${plain.length} characters)` : plain;
}

// Adds lines to those at hand, in the order of time, and drops the oldest.
export function withLines(lines, added) {
  const all = lines.concat(added);
  all.sort((one, other) => one.at - other.at);
  return all.length > KEPT ? all.slice(all.length - KEPT) : all;
}

// The colours that programs print for terminals: [{text, look: "ansi-1 strong"}].
export function partsOf(text) {
  if (!text.includes("\x1b")) return [{ text, look: "" }];
  const parts = [];
  let colour = "";
  let weight = "";
  // what is no colour, such as moving the cursor, is left out
  for (const piece of text.split(/(\x1b\[[0-9;?]*[A-Za-z]|\x1b\][^\x07]*\x07)/)) {
    const codes = /^\x1b\[([0-9;]*)m$/.exec(piece);
    if (!codes) {
      if (piece && !piece.startsWith("\x1b")) parts.push({ text: piece, look: `${colour} ${weight}`.trim() });
      continue;
    }
    for (const code of codes[1].split(";").map(Number)) {
      if (code === 0) colour = weight = "";
      else if (code === 1) weight = "strong";
      else if (code === 2) weight = "faint";
      else if (code === 22) weight = "";
      else if (code === 39) colour = "";
      else if ((code >= 30 && code <= 37) || (code >= 90 && code <= 97)) colour = `ansi-${code % 10}`;
    }
  }
  return parts;
}
