/** The two RESP ports of a node: one for all clients, and one for Redis Cluster clients. */
import type { Clock, Random } from "@quipu/core";
import { listenFailure } from "@quipu/platform/process/listen-failure";
import type { Log } from "@quipu/platform/process/log";
import { slotCount } from "@quipu/routing";
import type { CounterDoor, KeyEvents } from "@quipu/shard";
import type { SharedClients } from "../clients/shared-clients.ts";
import type { Configuration } from "../config/settings.ts";
import type { NodeCore } from "../core/node-core.ts";
import type { HistoryReader } from "../history/history-reader.ts";
import type { RedisClusterView } from "../resp/base/cluster-view.ts";
import { type RespDoor, type RespDoorOptions, startRespDoor } from "../resp/door.ts";
import { waitingForOf } from "../status/node-health.ts";
import type { Users } from "../users/users.ts";
import { version } from "../version.ts";

export interface RespDoorsSetup {
  readonly core: NodeCore;
  readonly configuration: Configuration;
  readonly shared: { readonly replica: CounterDoor; readonly users: Users; readonly log: Log };
  readonly clock: Clock;
  readonly random: Random;
  readonly clients: SharedClients;
  /** Undefined: the node has no archive. */
  readonly history: HistoryReader | undefined;
  readonly events: KeyEvents;
  /** Called for each port as soon as it is open, so that it is closed even if the other one fails. */
  readonly onOpen: (door: RespDoor) => void;
}

export interface RespDoors {
  readonly plain: RespDoor;
  readonly cluster: RespDoor;
  /** Called when the core serves: the ports start to accept commands. */
  serve(): void;
}

/** Resolves when both ports are open. Clients are told to wait until {@link RespDoors.serve}. */
export async function openRespDoors(setup: RespDoorsSetup): Promise<RespDoors> {
  const { core, configuration, history, events } = setup;
  const { respPort, clusterPort, tls } = configuration;
  const options: RespDoorOptions = {
    tls,
    version,
    loading: () => waitingForOf(core.status()) ?? "its state",
    clients: setup.clients,
    history,
    events,
    ...(core.doors === undefined ? {} : { doors: core.doors.bind(core) }),
  };
  const plain = await openDoor(setup, "--resp-port", respPort, options);
  let port = 0;
  const view = (): RedisClusterView => core.redisCluster?.() ?? redisClusterOfOne(setup, port);
  const cluster = await openDoor(setup, "--cluster-port", clusterPort, { ...options, cluster: view });
  port = cluster.port;
  return {
    plain,
    cluster,
    serve: () => {
      plain.serve(core.door);
      cluster.serve(core.redisClusterDoor?.() ?? core.door);
    },
  };
}

async function openDoor(
  { configuration, shared, clock, random, onOpen }: RespDoorsSetup,
  setting: string,
  port: number,
  options: RespDoorOptions,
): Promise<RespDoor> {
  const { bind } = configuration;
  const door = await startRespDoor({ ...shared, clock, random, bind, port, options }).catch((error: unknown) => {
    throw listenFailure(error, setting, bind, port);
  });
  onOpen(door);
  return door;
}

/** A single server and a node in front of a service present themselves as a cluster of one node with all slots. */
function redisClusterOfOne({ core, configuration }: RespDoorsSetup, port: number): RedisClusterView {
  const { node } = core.status();
  const name = "self";
  return {
    self: name,
    nodes: [
      {
        name,
        id: node.toString(16).padStart(40, "0"),
        host: configuration.bind,
        port,
        isOnline: core.isServing,
        position: core.door.machine?.appliedLsn ?? 0,
      },
    ],
    shards: [{ ranges: [{ first: 0, last: slotCount - 1 }], leader: name, term: 1, servedBy: [name] }],
  };
}
