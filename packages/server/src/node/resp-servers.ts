/** The two RESP ports of a node: one for all clients, and one for Redis Cluster clients. */
import { type Clock, type Random, version } from "@quipu/core";
import type { Log } from "@quipu/platform/process/log";
import { slotCount } from "@quipu/routing";
import type { KeyEvents, RequestHandler, WriteGate } from "@quipu/shard";
import { waitingForOf } from "../admin/node-health.ts";
import type { SharedClients } from "../clients/shared-clients.ts";
import type { Configuration } from "../config/settings.ts";
import type { HistoryReader } from "../history/history-reader.ts";
import type { RedisClusterView } from "../resp/base/cluster-view.ts";
import { type RespServer, type RespServerOptions, startRespServer } from "../resp/resp-server.ts";
import type { NodeRuntime } from "../runtime/node-runtime.ts";
import type { Users } from "../users/users.ts";

export interface RespServersSetup {
  readonly runtime: NodeRuntime;
  readonly configuration: Configuration;
  readonly shared: { readonly replica: RequestHandler; readonly users: Users; readonly log: Log };
  readonly clock: Clock;
  readonly random: Random;
  readonly clients: SharedClients;
  /** Undefined if the node has no archive. */
  readonly history: HistoryReader | undefined;
  readonly events: KeyEvents;
  readonly gate: WriteGate;
  /** Called for each port as soon as it is open, so that it is closed even if the other one fails. */
  readonly onOpen: (server: RespServer) => void;
}

export interface RespServers {
  readonly plain: RespServer;
  readonly cluster: RespServer;
  /** Makes both ports accept commands. Call it when the runtime serves. */
  serve(): void;
}

/** Opens both RESP ports. Clients are told to wait until {@link RespServers.serve} is called. */
export async function openRespServers(setup: RespServersSetup): Promise<RespServers> {
  const { runtime, configuration, history, events, gate } = setup;
  const { respPort, clusterPort, tls } = configuration;
  const options: RespServerOptions = {
    tls,
    version,
    loading: () => waitingForOf(runtime.status()) ?? "its state",
    aside: () => gate.aside,
    clients: setup.clients,
    lineage: () => runtime.lineage,
    positions: () => runtime.positions,
    history,
    events,
    ...(runtime.nodeAddresses === undefined ? {} : { nodeAddresses: runtime.nodeAddresses.bind(runtime) }),
  };
  const plain = await openServer(setup, respPort, options);
  let port = 0;
  const view = (): RedisClusterView => runtime.redisCluster?.() ?? redisClusterOfOne(setup, port);
  const cluster = await openServer(setup, clusterPort, { ...options, cluster: view });
  port = cluster.port;
  // Clients that are pinned to a cluster have to check it again when one takes the place of another.
  const endPinned = (): void => {
    for (const server of [plain, cluster]) server.endPinned();
  };
  runtime.onPromotion?.(endPinned);
  gate.onClose((reason) => {
    if (reason === "replaced") endPinned();
  });
  return {
    plain,
    cluster,
    serve: () => {
      plain.serve(runtime.handler);
      cluster.serve(runtime.redisClusterHandler?.() ?? runtime.handler);
    },
  };
}

async function openServer(
  { configuration, shared, clock, random, onOpen }: RespServersSetup,
  port: number,
  options: RespServerOptions,
): Promise<RespServer> {
  const { bind } = configuration;
  const server = await startRespServer({ ...shared, clock, random, bind, port, options });
  onOpen(server);
  return server;
}

/** A single server presents itself as a cluster of one node with all slots. */
function redisClusterOfOne({ runtime, configuration }: RespServersSetup, port: number): RedisClusterView {
  const { node } = runtime.status();
  const name = "self";
  return {
    self: name,
    nodes: [
      {
        name,
        id: node.toString(16).padStart(40, "0"),
        host: configuration.bind,
        port,
        isOnline: runtime.isServing,
        position: runtime.handler.machine?.appliedLsn ?? 0,
      },
    ],
    shards: [{ ranges: [{ first: 0, last: slotCount - 1 }], leader: name, term: 1, servedBy: [name] }],
  };
}
