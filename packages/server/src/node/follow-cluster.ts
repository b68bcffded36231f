/** Makes the parts of a serving node follow what its cluster stores: settings, users and rules. */
import type { CapacityWatch } from "@quipu/cluster";
import type { Clock } from "@quipu/core";
import type { Closers } from "@quipu/platform/process/closers";
import type { Log } from "@quipu/platform/process/log";
import type { ControllerMonitor } from "@quipu/shard";
import { defaultLimits } from "@quipu/state";
import { possibleClients, type SharedClients } from "../clients/shared-clients.ts";
import type { Configuration } from "../config/settings.ts";
import { keepRules } from "../rules/keep-rules.ts";
import type { NodeRuntime } from "../runtime/node-runtime.ts";
import type { SettingsController } from "../shared-settings/settings-controller.ts";
import { LimitController } from "../users/limit-controller.ts";
import type { Users } from "../users/users.ts";
import type { Outlets } from "./outlets.ts";
import type { RespServers } from "./resp-servers.ts";

interface Followers {
  readonly configuration: Configuration;
  readonly clock: Clock;
  readonly log: Log;
  readonly monitor: ControllerMonitor;
  readonly runtime: NodeRuntime;
  readonly settings: SettingsController;
  readonly capacity: CapacityWatch;
  readonly users: Users;
  readonly clients: SharedClients;
  readonly resp: RespServers;
  readonly outlets: Outlets;
}

/**
 * Applies the cluster's shared settings to this node, now and whenever they change. Rejects with INVALID_CONFIGURATION
 * if the node lacks a secret that they need.
 */
export async function followSettings(followers: Followers): Promise<void> {
  const { configuration, log, monitor, runtime, settings, clients, resp, outlets } = followers;
  let wanted = configuration.maxClients;
  const apply = (): void => {
    for (const server of [resp.plain, resp.cluster]) server.isFlushAllowed = settings.get("allow-flush");
    const memory = settings.get("client-memory-mebibytes");
    clients.memory.limitTo(memory && memory * 1024 * 1024);
    if (wanted === settings.get("max-clients")) return;
    wanted = settings.get("max-clients");
    clients.slots.max = possibleClients(wanted, configuration, log);
  };
  await settings.settle(runtime, monitor);
  apply();
  settings.onChange(() => {
    apply();
    outlets.settingsChanged();
  });
  await outlets.start();
}

/** Starts the background tasks that work on the replicated state: for users, their limits, and rules. */
export function followState({ runtime, users, capacity, clock, log, monitor }: Followers, closers: Closers): void {
  const { handler: replica } = runtime;
  closers.add("the users", users.follow(replica, clock, monitor));
  const roomOf = (resource: "memory" | "disk"): number =>
    runtime.dropOut?.isShortAlone === true ? Infinity : capacity.roomOf(resource);
  const pools = { ...defaultLimits, roomOf };
  const limits = new LimitController({
    limits: pools,
    replica,
    clock,
    users,
    log,
    monitor,
    isInCharge: () => runtime.leads(0),
  });
  closers.add("the user limits", () => limits.close());
  closers.add("the rules", keepRules({ replica, clock }, monitor));
}
