// Pure: the settings of a service's spec, one by one and by name, for the service's view and for
// `differences.js`. Numbers, switches and the texts of the table below are shown. Any other text may
// hold a password: of such a setting the dashboard says only that it is set.

import { binaryBytes, digestOf, duration, image } from "./format.js";

export const GROUPS = ["Container", "Variables and files", "Networks", "Health check", "Limits and placement", "Updates"];
const [CONTAINER, FILES, NETWORKS, HEALTH, LIMITS, UPDATES] = GROUPS;

const EXTENSION_LABEL = "com.stackyard.ext";
const OWN_LABELS = [EXTENSION_LABEL, "com.docker.stack.image", "com.docker.stack.namespace"];

// → Map by title of {group, whole, text?, items?}, in the order of the table.
//   whole: a text to compare; text: the value, if it may be shown; items: a list's Map of name → whole
// `networks` has the networks by ID.
export function settingsOf(spec, networks) {
  const found = [];
  const walk = (value, place, parent) => {
    if (value === undefined || value === null || KNOWN.get(place) === null) return;
    const key = place.slice(parent.place.length).replace(/^\./, "");
    const own = KNOWN.get(place) ?? {};
    const title = own.title ?? (parent.title ? `${parent.title}: ${wordsOf(key)}` : capital(wordsOf(key)));
    const here = { place, title, group: own.group ?? parent.group, rank: own.rank ?? parent.rank };
    const show = own.show ?? SHOWN_BY_KEY.get(key) ?? (["number", "boolean"].includes(typeof value) ? plain : null);
    if (!show && typeof value === "object" && !Array.isArray(value)) {
      for (const name of Object.keys(value).sort()) walk(value[name], place ? `${place}.${name}` : name, here);
      return;
    }
    const shown = show?.(value, networks);
    if (shown === "" || shown?.size === 0 || value.length === 0) return;
    found.push({ ...here, whole: wholeOf(value), [shown instanceof Map ? "items" : "text"]: shown });
  };
  walk(flattened(spec), "", { place: "", title: "", group: CONTAINER, rank: KNOWN.size });
  found.sort((one, other) => one.rank - other.rank);
  return new Map(found.map((one) => [one.title, one]));
}

// One object for the parts of a spec whose names say nothing to users.
function flattened({ TaskTemplate: { ContainerSpec: container, ...template }, Mode: mode, Labels: labels, ...spec }) {
  const { container: more, ...extensions } = parsed(labels?.[EXTENSION_LABEL]);
  const name = Object.keys(mode ?? {})[0] ?? "Replicated";
  return {
    ...spec,
    ...container,
    ...template,
    ...more,
    ...extensions,
    Networks: template.Networks,
    Mode: wordsOf(name),
    Replicas: name === "Replicated" ? (mode?.Replicated?.Replicas ?? 1) : undefined,
    Job: mode?.ReplicatedJob,
    ServiceLabels: labels,
  };
}

function parsed(text) {
  try {
    return JSON.parse(text ?? "{}") ?? {};
  } catch {
    return {};
  }
}

const wholeOf = (value) =>
  JSON.stringify(value, (_, one) =>
    one && typeof one === "object" && !Array.isArray(one) ? Object.fromEntries(Object.entries(one).sort(byName)) : one,
  );
const byName = ([one], [other]) => (one < other ? -1 : 1);

// "StopGracePeriod", "stop_grace_period" → "stop grace period"
const wordsOf = (key) =>
  key
    .replace(/([a-z])([A-Z])|([A-Z])([A-Z][a-z]{2})/g, "$1$3 $2$4")
    .replaceAll("_", " ")
    .replace(/\b[A-Z](?=[a-z])/g, (letter) => letter.toLowerCase());
const capital = (text) => text.charAt(0).toUpperCase() + text.slice(1);

const plain = (value) => (typeof value === "boolean" ? (value ? "yes" : "no") : [value].flat().join(", "));
const unlessZero = (number) => (number ? String(number) : "");
const cores = (nano) => `${nano / 1e9} ${nano === 1e9 ? "core" : "cores"}`;
const each = (nameOf) => (list, networks) => new Map(list.map((one) => [nameOf(one, networks), wholeOf(one)]));
const keys = (object) =>
  new Map(Object.entries(object).flatMap(([name, one]) => (OWN_LABELS.includes(name) ? [] : [[name, wholeOf(one)]])));

const imageWithDigest = (name) => (digestOf(name) ? `${image(name)} (${digestOf(name)})` : image(name));
const mountText = (mount) => `${mount.Source || mount.Type}:${mount.Target}${mount.ReadOnly ? ":ro" : ""}`;
const routeText = ({ name, path = "", port, redirect }) => `${name}${path}→${redirect || port}`;
const portText = (port) =>
  `${port.PublishedPort || "any"}→${port.TargetPort}/${port.Protocol ?? "tcp"}${port.PublishMode === "host" ? " (host)" : ""}`;

function limitsOfPort({ published, target, host_ips: ips, allow, allow_at: at, hide_client: hides }) {
  const addresses = (allow?.length ? at : ips) ?? [];
  const limits = [addresses.length && `on ${plain(addresses)}`, allow?.length && `only for ${plain(allow)}`, hides && "hides clients"];
  return `${published || "any"}→${target} ${limits.filter(Boolean).join(", ")}`;
}

// The server has taken out what looks like a password.
const checkText = ([kind, ...words]) => (kind === "NONE" ? "switched off" : words.join(" "));

// Places in `flattened` as [place, group, title, show]; a title of "" adds nothing to those of the
// members. What is not here is named by its members' names, so no setting is missing.
const KNOWN = new Map([
  ...["Name", "Runtime", "Isolation", "Placement.Platforms"].map((place) => [place, null]), // filled in for the user
  ...[
    ["Image", CONTAINER, "Image", imageWithDigest],
    ["Mode", CONTAINER, "Mode", plain],
    ["Replicas", CONTAINER, "Replicas"],
    ["Job", CONTAINER, "Job"],
    ["Command", CONTAINER, "Entrypoint"],
    ["Args", CONTAINER, "Command"],
    ["Dir", CONTAINER, "Working directory", plain],
    ["User", CONTAINER, "User", plain],
    ["schedule", CONTAINER, "Schedule", plain],
    ["depends_on", CONTAINER, "Depends on", keys],
    ["CapabilityAdd", CONTAINER, "Added capabilities", plain],
    ["CapabilityDrop", CONTAINER, "Dropped capabilities", plain],
    ["Sysctls", CONTAINER, "Sysctls", keys],
    ["LogDriver.Name", CONTAINER, "Log driver", plain],
    ["LogDriver.Options", CONTAINER, "Log options", keys],
    ["ServiceLabels", CONTAINER, "Labels", keys],
    ["Labels", CONTAINER, "Container labels", keys],
    ["Env", FILES, "Environment", each((entry) => entry.split("=", 1)[0])],
    // a new content is another object under the same name
    ["Secrets", FILES, "Secrets", each((one) => one.SecretName)],
    ["Configs", FILES, "Configs", each((one) => one.ConfigName)],
    ["Mounts", FILES, "Mounts", each(mountText)],
    ["Networks", NETWORKS, "Networks", each(({ Target: id }, all) => all?.get(id)?.Name ?? `network ${id.slice(0, 12)}`)],
    ["networks", NETWORKS, "In network"],
    ["http", NETWORKS, "Domains", each(routeText)],
    ["EndpointSpec.Ports", NETWORKS, "Ports", each(portText)],
    ["ports", NETWORKS, "Limits of ports", each(limitsOfPort)],
    ["EndpointSpec.Mode", NETWORKS, "Endpoint mode", (mode) => (mode === "vip" ? "" : mode)],
    ["Hostname", NETWORKS, "Host name", plain],
    ["Hosts", NETWORKS, "Extra hosts", each(plain)],
    ["DNSConfig", NETWORKS, "DNS"],
    ["Healthcheck.Test", HEALTH, "Health check", checkText],
    ["Healthcheck", HEALTH, "Health check"],
    ["Resources.Limits.NanoCPUs", LIMITS, "CPU limit", cores],
    ["Resources.Limits.MemoryBytes", LIMITS, "Memory limit", binaryBytes],
    ["Resources.Limits.Pids", LIMITS, "Process limit"],
    ["Resources.Reservations.NanoCPUs", LIMITS, "CPU reserved", cores],
    ["Resources.Reservations.MemoryBytes", LIMITS, "Memory reserved", binaryBytes],
    ["Resources", LIMITS, ""],
    ["Ulimits", LIMITS, "Ulimits", each((one) => `${one.Name} ${one.Soft ?? 0}:${one.Hard ?? 0}`)],
    ["Placement.Constraints", LIMITS, "Constraints", each(plain)],
    ["Placement.Preferences", LIMITS, "Spread over", each((one) => one.Spread?.SpreadDescriptor ?? "")],
    ["Placement.MaxReplicas", LIMITS, "Replicas per node"],
    ["RestartPolicy.Condition", UPDATES, "Restart policy", plain],
    ["RestartPolicy", UPDATES, "Restart policy"],
    ["UpdateConfig", UPDATES, "Roll-out"],
    ["RollbackConfig", UPDATES, "Roll-back"],
    ["ForceUpdate", UPDATES, "Restarts by hand", unlessZero],
  ].map(([place, group, title, show], rank) => [place, { group, title, show, rank }]),
]);

const SHOWN_BY_KEY = new Map(
  [
    [duration, "Delay Window Monitor Interval Timeout StartPeriod StartInterval StopGracePeriod"],
    [plain, "Order FailureAction StopSignal Groups Nameservers Search pull_policy cpuset ipc pid ipv4_address ipv6_address"],
    [binaryBytes, "shm_size"],
    [unlessZero, "MaxFailureRatio MaxAttempts"],
    [(number) => (number ? String(number) : "all at once"), "Parallelism"],
  ].flatMap(([show, names]) => names.split(" ").map((name) => [name, show])),
);
