/** Enters a datastore as a node that has no links to others. */
import { ControlPlane, type DatastoreEntry, type DatastoreMember } from "@quipu/cluster";
import type { Clock, PeerLinks, Random } from "@quipu/core";
import { silentLog } from "@quipu/platform/process/log";
import { modelHash } from "../external/model-hash.ts";
import { addressOf } from "../cluster/peer-ports.ts";

interface LonePorts extends Pick<DatastoreEntry, "service" | "disk" | "store"> {
  readonly clock: Clock;
  readonly random: Random;
  readonly onFatal: (error: unknown) => void;
}

const nothing = (): undefined => undefined;
const noLinks: PeerLinks = {
  network: { listen: nothing, send: nothing, peers: () => [] },
  ...{ peers: () => [], setSelf: nothing, setPeers: nothing, sendControl: nothing, hostOf: nothing },
  close: () => Promise.resolve(),
};
const usage = { busyPercent: 0, memoryMebibytes: 100, memoryMebibytesMax: 1_024 };
/** The only other nodes are earlier processes of the same machine, which are dead. */
const settings = { linkMs: 0, refuteMs: 0 };

export function enterAlone({ clock, random, onFatal, ...entry }: LonePorts): Promise<DatastoreMember> {
  const control = new ControlPlane({
    cluster: { listen: addressOf(1), name: undefined, peers: new Map(), join: [], advertise: undefined, labels: [] },
    machine: { openLinks: () => Promise.resolve(noLinks), ownHosts: () => [], measure: () => usage, cpuMs: () => 0 },
    ...{ clock, random, onFatal, log: silentLog, version: "simulated", shards: undefined },
    ...{ node: nothing, onWaiting: nothing, hasLostFiles: () => false },
  });
  return control.enterDatastore({ ...entry, hash: modelHash, memoryBytes: () => 2 ** 30, settings });
}
