// Pure: what differs between two specs of a service, by the names and values of `settings.js`.

import { settingsOf } from "./settings.js";

// → [{what: "Image", before, after}] with texts, or [{what, note: "+ DEBUG, ~ PASSWORD"}]
// Values of variables are hidden: `variables` are those whose values the server says have changed, and
// `hidden` the paths in the spec of other such changes.
export function differencesOf(before, after, variables = [], networks = undefined, hidden = []) {
  const [olds, news] = [settingsOf(before, networks), settingsOf(after, networks)];
  const found = [];
  for (const [what, any] of [...new Map([...olds, ...news])].sort(([, one], [, other]) => one.rank - other.rank)) {
    const [old, now] = [olds.get(what), news.get(what)];
    if (any.items) {
      const note = changedItems(old?.items, now?.items, what === "Environment" ? variables : []);
      if (note) found.push({ what, note });
    } else if (old?.whole === now?.whole) continue;
    else if (old?.text !== now?.text) found.push({ what, before: old?.text ?? "", after: now?.text ?? "" });
    else found.push({ what, note: old ? (now ? "changed" : "removed") : "added" });
  }
  for (const what of new Set(hidden.map((path) => titleAt(path, news))))
    if (!found.some((one) => one.what === what)) found.push({ what, note: "a hidden value changed" });
  return found;
}

function titleAt(path, settings) {
  const place = `${path.join(".")}.`.replace(/^Labels/, "ServiceLabels").replace(/^TaskTemplate\.(ContainerSpec\.)?/, "");
  const isOwn = path.includes("com.stackyard.ext");
  return (!isOwn && [...settings.values()].find((one) => place.startsWith(`${one.place}.`))?.title) || "Hooks and other settings";
}

function changedItems(old = new Map(), now = new Map(), changed = []) {
  const sign = (name) => (old.has(name) ? (now.has(name) ? "~" : "−") : "+");
  return [...new Set([...old.keys(), ...now.keys()])]
    .filter((name) => old.get(name) !== now.get(name) || changed.includes(name))
    .map((name) => `${sign(name)} ${name}`)
    .join(", ");
}

// Which services of a revision differ from the one before: [{name, state, changes}].
export function revisionChanges(before, after, networks) {
  const old = new Map((before?.Specs ?? []).map((spec) => [spec.Name, spec]));
  const found = [];
  for (const spec of after.Specs) {
    const former = old.get(spec.Name);
    old.delete(spec.Name);
    if (!former) found.push({ name: spec.Name, state: "added", changes: [] });
    else {
      const changes = differencesOf(former, spec, after.ChangedVariables?.[spec.Name], networks, after.ChangedHidden?.[spec.Name]);
      if (changes.length) found.push({ name: spec.Name, state: "changed", changes });
    }
  }
  for (const name of old.keys()) found.push({ name, state: "removed", changes: [] });
  return found;
}

// Map by number of the revisions that later ones call "failed", or that were "rolled back" by hand.
export function revisionOutcomes(history) {
  const outcomes = new Map();
  for (const revision of history) {
    const { failure, restored } = readNote(revision);
    if (failure) outcomes.set(failure, "failed");
    else if (restored < revision.Number - 1) outcomes.set(revision.Number - 1, "rolled back");
  }
  return outcomes;
}

// The numbers in a message of the managers: of the revision that has failed, and the one that is restored.
function readNote({ Number: number, Message: note }) {
  if (note === `after ${number - 1} failed` || note === "as rolled back") return { failure: number - 1 };
  const found = /^(?:roll)?back to (\d+)(?:, as (\d+) failed)?$/.exec(note);
  return found ? { restored: Number(found[1]), failure: Number(found[2] ?? 0) } : {};
}
