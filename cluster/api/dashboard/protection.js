// Pure: which backups protect a volume.

// The names of the volumes and bind mounts whose data a service needs, and which get no backups.
export function volumesWithoutBackups(volumes) {
  const saved = new Set(volumes.backups.filter(getsBackups).map((one) => one.Name));
  const bare = volumes.filter((one) => hasLiveData(one) && !saved.has(one.Name));
  return [...new Set([...bare, ...(volumes.paths ?? [])].map((one) => one.Name))];
}

export const getsBackups = (backups) => Boolean(backups.Wanted || backups.Elsewhere);

const hasLiveData = (volume) => ["data", "own"].includes(volume.Use) && !volume.Aside && volume.Services.length > 0 && !volume.IsRenewable;

// An item of `volumes.backups` with its newest intact backup on a node, and the times of that and of the off-site one.
export function withNewest(backups) {
  const onNode = backups.Kept.find((one) => one.IsRenewed && !one.IsDamaged); // the newest is first
  const onNodeAt = Date.parse(onNode?.TakenAt) || 0;
  const offsiteAt = Date.parse(backups.Elsewhere?.TakenAt) || 0;
  return { ...backups, onNode, onNodeAt, offsiteAt, newestAt: Math.max(onNodeAt, offsiteAt) };
}

// Whether a backup of a volume would outlast its node: {kind, label, at}. `backups` is its item in `volumes.backups`.
// The result is null for what no service needs, such as an old copy.
export function protectionOf(volume, backups) {
  if (volume.Use === "data" && backups && getsBackups(backups)) {
    const { Kept, onNode, offsiteAt, Trouble } = withNewest(backups);
    const away = Kept.find((one) => one.IsRenewed && !one.IsDamaged && !one.IsOnOwnNode);
    const kind = Trouble || backups.Elsewhere?.Trouble ? "warn" : "ok";
    const awayAt = Date.parse(away?.TakenAt) || 0;
    if (away && awayAt >= offsiteAt) return { kind: away.NodeState === "ready" ? kind : "warn", label: `on ${away.Node}`, at: awayAt };
    if (offsiteAt) return { kind, label: "off-site", at: offsiteAt };
    if (Kept.some((one) => one.IsRenewed && one.IsDamaged)) return { kind: "bad", label: "damaged", at: 0 };
    return { kind: "warn", label: onNode ? "same node only" : "none yet", at: 0 };
  }
  if (volume.IsRenewable) return { kind: "off", label: "not needed", at: 0 };
  return hasLiveData(volume) ? UNPROTECTED : null;
}

export const UNPROTECTED = { kind: "warn", label: "none", at: 0 };

// Whether the failure of a backup that the user has begun is history: a newer one has reached the same place.
export const isSuperseded = (job, newest) => Boolean(job.Error) && (job.isOffsite ? newest.offsiteAt : newest.onNodeAt) > job.endedAt;
