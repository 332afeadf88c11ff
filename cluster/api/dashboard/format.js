// Numbers, sizes and times as people read them. All return texts.

import { serverTime } from "./clock.js";

// Volumes, backups, images and traffic, in units of 1000 as `stack volume ls` shows them: "41.3 MB".
export const bytes = (count) => scaled(count, 1000, ["B", "kB", "MB", "GB", "TB"]);

// The load of nodes and tasks, in units of 1024 as `stack top` shows memory and disks: "39.4 MiB".
export const binaryBytes = (count) => scaled(count, 1024, ["B", "KiB", "MiB", "GiB", "TiB"]);

// A size that stands before its total needs no unit if both have the same: "8.31" of "70.6 GiB".
export function binaryBytesOf(part, whole) {
  const [number, unit] = binaryBytes(part).split(" ");
  return binaryBytes(whole).endsWith(` ${unit}`) ? number : binaryBytes(part);
}

function scaled(count, base, [unit, ...larger]) {
  if (count === null || count === undefined) return "–";
  if (count >= 999.5 && larger.length) return scaled(count / base, base, larger);
  return `${unit === "B" ? Math.round(count) : Number(count.toPrecision(3))} ${unit}`;
}

export function cores(count) {
  if (count === null || count === undefined) return "–";
  return count < 10 ? count.toFixed(2) : count.toFixed(1);
}

export function percent(part, whole) {
  return whole ? `${Math.round((100 * part) / whole)} %` : "–";
}

// "12 s", "5 min", "3 h", "9 days": how long ago a time in ms was.
export function since(time, now = serverTime()) {
  const seconds = Math.max(0, Math.round((now - time) / 1000));
  if (seconds < 60) return `${seconds} s`;
  if (seconds < 3600) return `${Math.floor(seconds / 60)} min`;
  if (seconds < 48 * 3600) return `${Math.floor(seconds / 3600)} h`;
  return `${Math.floor(seconds / 86_400)} days`;
}

// "500 ms", "90 s", "5 min": a duration of a spec, which is in ns.
export function duration(nanoseconds) {
  const units = [[3600e9, "h"], [60e9, "min"], [1e9, "s"]];
  const [size, unit] = units.find(([one]) => nanoseconds % one === 0) ?? [1e6, "ms"];
  return nanoseconds ? `${nanoseconds / size} ${unit}` : "0 s";
}

// One name for a user. Revisions say "root@h1", older ones "uid 0@h1", and the audit log and the session
// "user root" with the node apart.
export function userName(name, node) {
  const [, account] = /^user (.+)/.exec(name) ?? [];
  return (account ? [account, node].filter(Boolean).join("@") : name).replace(/^uid 0(?=@|$)/, "root");
}

const DAY = { year: "numeric", month: "short", day: "numeric" };
const DIGITS = { hour: "2-digit", minute: "2-digit", second: "2-digit", hourCycle: "h23" };

// Made when they are first needed: browsers take some 20 ms for each.
const lazy = (make) => {
  let made;
  return () => (made ??= make());
};
const full = lazy(() => new Intl.DateTimeFormat(undefined, { ...DAY, ...DIGITS }));
const clock = lazy(() => new Intl.DateTimeFormat(undefined, DIGITS));
const names = lazy(() => new Intl.Collator(undefined, { numeric: true }));

export const fullTime = (time) => full().format(time);
export const clockTime = (time) => clock().format(time);

export const grouped = (number) => number.toLocaleString("en");

// "1 task", "2 tasks"
export function count(number, noun, plural = `${noun}s`) {
  return `${grouped(number)} ${number === 1 ? noun : plural}`;
}

// An image without its digest and without the registry that every engine assumes.
export function image(name) {
  return (name ?? "").replace(/@sha256:[0-9a-f]+$/, "").replace(/^docker\.io\/(library\/)?/, "");
}

// What tells an image from others of its tag; "" if it is not known.
export const digestOf = (name) => /@sha256:([0-9a-f]{12})/.exec(name)?.[1] ?? "";

// For sorting: "web.2" comes before "web.10".
export const compareNames = (one, other) => names().compare(one, other);
