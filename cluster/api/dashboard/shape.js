// Pure: takes from the API's objects what the views show. Settings of containers are left out on
// purpose: they may hold passwords, which the dashboard never shows.

const STACK_LABEL = "com.docker.stack.namespace";

// {id, name, role, isManager, isLeader, reachability, state, availability, message, address,
//  cores, memory, engine, release (of Stackyard), fullDisks: [directory], platform, labels, createdAt,
//  updatedAt}
export function nodeOf(node) {
  const manager = node.ManagerStatus;
  const resources = node.Description.Resources ?? {};
  return {
    id: node.ID,
    name: node.Description.Hostname || node.ID.slice(0, 12),
    role: node.Spec.Role,
    isManager: node.Spec.Role === "manager",
    isLeader: Boolean(manager?.Leader),
    reachability: manager?.Reachability ?? "",
    state: node.Status.State,
    availability: node.Spec.Availability,
    message: node.Status.Message ?? "",
    address: node.Status.Addr ?? "",
    cores: (resources.NanoCPUs ?? 0) / 1e9,
    memory: resources.MemoryBytes ?? 0,
    engine: node.Description.Engine?.EngineVersion ?? "",
    release: node.Description.StackdVersion ?? "",
    fullDisks: node.Description.FullDisks ?? [],
    platform: [node.Description.Platform?.OS, node.Description.Platform?.Architecture]
      .filter(Boolean)
      .join("/"),
    labels: node.Spec.Labels ?? {},
    createdAt: Date.parse(node.CreatedAt),
    updatedAt: Date.parse(node.UpdatedAt),
  };
}

// {id, name, shortName (without the stack), stack, image, mode: "replicated" | "global" |
//  "replicated-job" | "global-job", running, completed, wanted (to run or to be complete by now), total
//  (of a job: all that are to complete), rollout: {state, message, startedAt,
//  completedAt} | null, schedule (as in the API) | null, canRollBack, ports: [{published, target, protocol, isOfHost, addresses, allow}],
//  networks: [id], secrets: [id], configs: [id], phase and reason (of its condition, as in the API), createdAt, updatedAt}
export function serviceOf(service) {
  const spec = service.Spec;
  const template = spec.TaskTemplate;
  const stack = spec.Labels?.[STACK_LABEL] ?? "";
  const status = service.ServiceStatus ?? {};
  const update = service.UpdateStatus;
  const modes = { Global: "global", ReplicatedJob: "replicated-job", GlobalJob: "global-job" };
  const mode = Object.keys(modes).find((name) => spec.Mode?.[name]);
  const completed = status.CompletedTasks ?? 0;
  const desired = status.DesiredTasks ?? 0; // of a job: at the same time
  const job = !service.Schedule?.Runs && spec.Mode?.ReplicatedJob;
  // a global service wants no task any more where one has completed
  const total = job ? (job.TotalCompletions ?? job.MaxConcurrent ?? 1) : desired + (mode ? completed : 0);
  return {
    id: service.ID,
    name: spec.Name,
    shortName: stack && spec.Name.startsWith(`${stack}_`) ? spec.Name.slice(stack.length + 1) : spec.Name,
    stack,
    image: template.ContainerSpec?.Image ?? "",
    mode: modes[mode] ?? "replicated",
    running: status.RunningTasks ?? 0,
    phase: service.Condition?.Phase ?? "",
    reason: service.Condition?.Reason ?? null,
    completed,
    wanted: Math.min(desired + completed, total),
    total,
    rollout: update?.State && !service.Schedule?.Runs
      ? {
          state: update.State,
          message: withoutTaskId(update.Message ?? ""),
          startedAt: Date.parse(update.StartedAt ?? "") || 0,
          completedAt: Date.parse(update.CompletedAt ?? "") || 0,
        }
      : null,
    schedule: service.Schedule ?? null,
    canRollBack: Boolean(service.PreviousSpec ?? service.HasPreviousSpec),
    ports: (service.Endpoint?.Ports ?? []).map((port) => ({
      published: port.PublishedPort ?? 0,
      target: port.TargetPort,
      protocol: port.Protocol ?? "tcp",
      isOfHost: port.PublishMode === "host",
      addresses: port.HostIPs ?? [],
      allow: port.Allow ?? [],
    })),
    networks: (template.Networks ?? spec.Networks ?? []).map((network) => network.Target),
    secrets: (template.ContainerSpec?.Secrets ?? []).map((secret) => secret.SecretID),
    configs: (template.ContainerSpec?.Configs ?? []).map((config) => config.ConfigID),
    createdAt: Date.parse(service.CreatedAt),
    updatedAt: Date.parse(service.UpdatedAt),
  };
}

// What the states of a roll-out mean.
export const ROLLOUTS = {
  updating: "rolling out",
  paused: "roll-out has stopped",
  completed: "rolled out",
  rollback_started: "rolling back",
  rollback_paused: "roll-back has stopped",
  rollback_completed: "rolled back",
};

// {id, serviceId, nodeId, slot, state, desired, isWanted, isFinished, at, message, error (in words for people),
//  exitCode, image, containerId, createdAt}
export function taskOf(task) {
  const status = task.Status;
  return {
    id: task.ID,
    serviceId: task.ServiceID ?? "",
    nodeId: task.NodeID ?? "",
    slot: task.Slot ?? 0,
    state: stateOf(status),
    desired: task.DesiredState,
    isWanted: ["running", "ready", "complete"].includes(task.DesiredState),
    isFinished: FINISHED.has(status.State),
    at: Date.parse(status.UnhealthySince ?? status.Timestamp),
    message: status.Message ?? "",
    error: status.Cause ?? "",
    exitCode: status.ContainerStatus?.ExitCode ?? 0,
    image: task.Spec.ContainerSpec?.Image ?? "",
    containerId: status.ContainerStatus?.ContainerID ?? "",
    createdAt: Date.parse(task.CreatedAt),
  };
}

export const hasFailed = (task) => task.state === "failed" || task.state === "rejected";

function stateOf({ State, UnhealthySince, ClosedPorts }) {
  if (State === "ready") return "prepared"; // "ready" is a node's good state
  if (UnhealthySince && !FINISHED.has(State)) return "unhealthy";
  return State === "running" && ClosedPorts ? "not listening" : State;
}

const FINISHED = new Set(["complete", "shutdown", "failed", "rejected", "remove", "orphaned"]);

// {nodes: Map, tasks: Map, missing: [{NodeID, Hostname, Reason}]}: the newest samples by ID, with the
// members that the API gives them; a deploy token is told the names of nodes only
export function usageOf(usage) {
  return {
    nodes: new Map(
      usage.Nodes.filter((sample) => sample.CpuCores !== undefined).map((sample) => [sample.NodeID, sample]),
    ),
    tasks: new Map(usage.Tasks.map((sample) => [sample.TaskID, sample])),
    missing: usage.Missing ?? [],
  };
}

// The volumes as the API has them, with an `id`, as nodes may have equal names; `unreported` has the
// names of nodes that have not told theirs yet, and `backups` the backups of each volume.
export function volumesOf(answer) {
  const all = makeList(answer.Volumes.map((volume) => ({ id: `${volume.Name} ${volume.NodeID}`, ...volume })));
  all.backups = answer.Copies ?? [];
  all.paths = (answer.Paths ?? []).map((one) => ({ id: `${one.Stack} ${one.Name} ${one.NodeID}`, ...one }));
  all.unreported = answer.Unreported ?? [];
  return all;
}

// The reverse proxy's routes as the API has them, with `id`, `address` and `expiresAt` (0: no certificate).
// `byService` has them by their service's name, and `nodes` the names of those on which the proxy runs.
export function domainsOf({ Routes, Nodes, IsDeployed }) {
  const all = Routes.map((route) => {
    const address = route.Name + route.Path;
    return { ...route, id: `${address} ${route.Service}`, address, expiresAt: (route.Certificate?.Expires ?? 0) * 1000 };
  });
  return Object.assign(all, { byService: Map.groupBy(all, (route) => route.Service), nodes: Nodes, isDeployed: IsDeployed });
}

// "shop_web.2"; a task of a global service has its node's name instead of a number
export function taskName(task, services, nodes) {
  const service = services?.byId.get(task.serviceId)?.name ?? "removed service";
  const place = task.slot || nodes?.byId.get(task.nodeId)?.name || task.nodeId.slice(0, 12);
  return place ? `${service}.${place}` : service;
}

// The ID in the message of a roll-out says nothing: the task's error stands beside it.
export const withoutTaskId = (text) => text.replace(/\bof task [0-9a-z]{25}\b/, "of a task");

// Of a service's tasks: those that are wanted or may still run. Where the service neither has nor gets
// one, as when it has completed, the last one of each place stands for it.
export function presentTasks(service, tasks) {
  const present = tasks.filter((task) => task.isWanted || !task.isFinished);
  const placeOf = (task) => task.slot || task.nodeId;
  const taken = new Set(present.map(placeOf));
  const ended = tasks.filter((task) => !taken.has(placeOf(task)) && task.desired !== "remove");
  const last = [...Map.groupBy(ended, placeOf).values()].map((all) => all.reduce((one, other) => (other.createdAt > one.createdAt ? other : one)));
  const isShort = service.running < service.wanted || service.schedule?.Runs;
  return present.concat(last.filter((task) => isShort && ["complete", "failed", "rejected"].includes(task.state)));
}

// A text of the audit log or an event with names for the IDs of nodes, as in "shop_agent.<node's ID>".
export const withNames = (text, nodes) =>
  text.replace(/\b[0-9a-z]{25}\b/g, (id) => nodes?.byId.get(id)?.name ?? id);

// An array with `byId`, a Map.
export function makeList(items, id = "id") {
  items.byId = new Map(items.map((item) => [item[id], item]));
  return items;
}
