/** The sentences of `quipu status` about nodes whose memory or disk is full. */
import type { ClusterPeerStatus, ClusterStatus } from "@quipu/cluster";

const adviceByResource = {
  memory:
    "Delete keys, add nodes, or give the nodes more memory (if you store many strings, also raise --max-old-space-size in NODE_OPTIONS).",
  disk: "Free up disk space, or expand the volume.",
  datastore:
    "Delete keys. With etcd, you can also raise its quota, and then restart a node with --etcd-quota-mebibytes N --change-settings etcd-quota-mebibytes.",
} as const;

/** Describes why shards refuse new keys. Returns undefined if none does. */
export function refusedKeysText({ nodes }: ClusterStatus): string | undefined {
  const resources = (["datastore", "disk", "memory"] as const).flatMap((resource) => {
    const full = nodes.filter(({ shortage }) => shortage?.effect === "refusesKeys" && shortage.resource === resource);
    const whose =
      resource === "datastore" || nodes.length === 1 ? "" : ` of ${full.map(({ name }) => name).join(", ")}`;
    return full.length === 0
      ? []
      : { cause: `the ${resource}${whose} is nearly full`, advice: adviceByResource[resource] };
  });
  if (resources.length > 0) {
    const [causes, advice] = [resources.map((each) => each.cause), resources.map((each) => each.advice)];
    return `New keys are being rejected because ${causes.join(", and ")}. ${advice.join(" ")}`;
  }
  if (nodes.every(({ refusingShards }) => refusingShards === undefined)) return undefined;
  return "New keys will be rejected for a few more seconds because a node was nearly full.";
}

/** Describes a node that has dropped out, and calls it `who`. Returns undefined for any other node. */
export function droppedOutText({ shortage }: ClusterPeerStatus, who: string): string | undefined {
  if (shortage?.effect !== "droppedOut") return undefined;
  const { resource, missingMebibytes = 0 } = shortage;
  if (missingMebibytes === 0) return `${who} dropped out because its ${resource} was full, and will rejoin shortly.`;
  const advice =
    resource === "disk"
      ? `Free up ${missingMebibytes} MiB on it, or expand the volume`
      : `Give it ${missingMebibytes} MiB more, or delete keys`;
  return `${who} dropped out because its ${resource} is full. ${advice}. It will then rejoin automatically.`;
}
