/** Puts the status of a node together from those of its parts. */
import type { PromotionWatch } from "@quipu/backup";
import { type CapacityWatch, datastoreReplicaLimits, type NodeEndpoints, type NodeStatus } from "@quipu/cluster";
import { version } from "@quipu/core";
import { externalEngineSettings } from "@quipu/log";
import { type ControllerMonitor, defaultReplicaLimits, sharedReplicaLimits } from "@quipu/shard";
import { defaultLimits } from "@quipu/state";
import type { NodeRuntime } from "../runtime/node-runtime.ts";
import type { SettingsController } from "../shared-settings/settings-controller.ts";
import type { Outlets } from "./outlets.ts";

/** The state of the RESP and HTTP servers. The runtime has its own state. */
export type Phase = "starting" | "serving" | "stopping";

interface StatusSources {
  readonly runtime: NodeRuntime;
  readonly promotion: PromotionWatch;
  readonly settings: SettingsController;
  readonly outlets: Outlets;
  readonly monitor: ControllerMonitor;
  readonly capacity: CapacityWatch;
  readonly endpoints: NodeEndpoints;
  readonly startedMs: number;
}

export function nodeStatus(sources: StatusSources, phase: Phase, isHashed: boolean): NodeStatus {
  const { runtime, promotion, monitor, capacity, endpoints, startedMs } = sources;
  const { status: settings, secrets } = sources.settings;
  const { archive } = sources.outlets;
  const status = runtime.status(isHashed);
  const { nodes = [], datastore } = status.cluster ?? {};
  const ofOwnLog = nodes.length > 1 ? sharedReplicaLimits : defaultReplicaLimits;
  const replicaLimits = datastore === undefined ? ofOwnLog : { ...sharedReplicaLimits, ...datastoreReplicaLimits };
  return {
    version,
    uptimeSeconds: Math.round(performance.now() - startedMs) / 1000,
    ready: phase === "serving" && runtime.isServing,
    stopping: phase === "stopping",
    endpoints,
    lineage: runtime.lineage,
    ...status,
    limits: { ...defaultLimits, ...replicaLimits, gatherMsMax: externalEngineSettings.lingerMsMax },
    controllers: monitor.status,
    capacity: capacity.status,
    ...(secrets === undefined ? {} : { secrets }),
    ...(promotion.sinceMs === undefined ? {} : { replacedAt: new Date(promotion.sinceMs).toISOString() }),
    ...(settings === undefined ? {} : { settings }),
    ...(archive === undefined ? {} : { archive }),
  };
}
