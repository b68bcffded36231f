/** Reads the data of a release. A running server would write records at once, so the hashes are computed without one. */
import { execFileSync } from "node:child_process";
import path from "node:path";
import { adoptCluster, planRecovery, type RecoveryPlan, RestoreChoice, restoreStates } from "@quipu/backup";
import { ChildServer, LocalCluster } from "@quipu/connectors/local-cluster/local-cluster";
import { SeededRandom } from "@quipu/core";
import { NodeClock } from "@quipu/platform/ports/node-clock";
import { NodeDisk } from "@quipu/platform/ports/node-disk";
import { withWorkspace } from "@quipu/platform/ports/threaded-store";
import { freePort } from "@quipu/processes";
import { CounterMachine } from "@quipu/state";
import { RawConnection } from "@quipu/testkit/raw-connection";
import { withConnection } from "quipudb/backup/datastore-connection";
import { openLocation } from "quipudb/backup/location";
import { datastoreSettings, parseDatastoreUrl } from "quipudb/config/datastore-url";
import { parts, type StoredState } from "./files.ts";

/** The admin's token in the stored clusters. It protects nothing. */
export const adminToken = "the-admin-of-the-stored-test-data";

const lineOf = (shard: number, machine: CounterMachine): string =>
  `shard ${shard} at ${machine.appliedLsn}: ${machine.stateHash()}`;

/** Loads the checkpoints of the data directory or of the cluster, and replays the logs. */
export async function replay(unpacked: string, part: "directory" | "cluster"): Promise<RecoveryPlan["shards"]> {
  const nodes = part === "cluster" ? ["n1", "n2", "n3"] : [""];
  const names = nodes.map((node) => path.join(unpacked, parts[part], node));
  // Without this option, a single server has nothing to recover. The caller notices a divergence by the hashes.
  const options = { acceptsDivergence: part === "directory" };
  const plan = await planRecovery(
    names.map((name) => ({ name, disk: new NodeDisk(name) })),
    options,
  );
  await plan.close();
  return plan.shards;
}

export function hashesOf(shards: RecoveryPlan["shards"]): readonly string[] {
  return shards.map(({ shard, machine }) => lineOf(shard, machine)).sort();
}

/** Restores the backup with this id, or without an id, the last backup and any archive after it. */
export async function hashesOfRestore(
  unpacked: string,
  part: "plain" | "backups",
  id?: string,
): Promise<readonly string[]> {
  const from = path.join(unpacked, parts[part]);
  const location = await openLocation(from, part === "plain" ? undefined : path.join(unpacked, parts.key));
  return await new RestoreChoice(location, id === undefined ? { from } : { from, backup: id }).use(
    async ({ backup }) => {
      const lines: string[] = [];
      const onReplayed = (shard: number, machine: CounterMachine): void => void lines.push(lineOf(shard, machine));
      const ports = { clock: new NodeClock(), random: new SeededRandom(1) };
      await withWorkspace(({ store }) => restoreStates({ ...ports, backup, store, skip: 0, onReplayed }));
      return lines.sort();
    },
  );
}

/** Loads the dump into an empty database and adopts it, so that nodes can start there. */
export async function hashesOfDump(unpacked: string, url: string): Promise<readonly string[]> {
  execFileSync("psql", ["--quiet", "-v", "ON_ERROR_STOP=1", "--file", path.join(unpacked, parts.dump), url]);
  const datastore = parseDatastoreUrl(url, "the test");
  const access = { datastore, service: datastoreSettings(datastore), onWaiting: () => undefined };
  const lines: string[] = [];
  const onReplayed = (shard: number, machine: CounterMachine): void => void lines.push(lineOf(shard, machine));
  await withWorkspace(({ store }) =>
    withConnection(access, (connection) => adoptCluster({ ...connection, store, skip: 0, onReplayed })),
  );
  return lines.sort();
}

export function loadState({ entries }: StoredState): CounterMachine {
  const machine = new CounterMachine();
  for (const [key, value] of entries) machine.loadEntry(Buffer.from(key, "base64"), Buffer.from(value, "base64"));
  machine.finishLoad("snapshot");
  return machine;
}

/** Returns the environment of a server whose wall clock starts at `nowMs`, if that is given. */
function environmentAt(nowMs?: number): Record<string, string> {
  const environment = { QUIPU_ADMIN_SECRET: adminToken };
  if (nowMs === undefined) return environment;
  const script = `const { now } = Date; Date.now = () => now() + ${nowMs - Date.now()};`;
  return { ...environment, NODE_OPTIONS: `--import=data:text/javascript,${encodeURIComponent(script)}` };
}

/** Starts a server. The data may be years old, so it has to trust its clock. */
export async function startServer(
  dataDirectory: string,
  flags: readonly string[] = [],
  nowMs?: number,
): Promise<ChildServer> {
  const environment = environmentAt(nowMs);
  const peers = flags.includes("--datastore") ? ["--peer-port", String(await freePort())] : [];
  return await ChildServer.start({ dataDirectory, extraArguments: ["--trust-clock", ...peers, ...flags], environment });
}

/** Starts three nodes on free ports. Their `--cluster-peers` overrides the stored addresses. */
export function startCluster(directory: string, flags: readonly string[] = [], nowMs?: number): Promise<LocalCluster> {
  const extraArguments = ["--trust-clock", ...flags];
  return LocalCluster.start({
    directory,
    nodes: 3,
    extraArguments,
    environment: environmentAt(nowMs),
    startTimeoutMs: 60_000,
  });
}

/** Sends commands whose words are separated by spaces, and resolves to the reply to each, as JSON. */
export async function repliesOf(
  server: ChildServer,
  lines: readonly string[],
  login: readonly string[] = [adminToken],
): Promise<Record<string, string>> {
  const connection = await RawConnection.open(server.respPort);
  try {
    await connection.ask("AUTH", ...login);
    const replies: Record<string, string> = {};
    for (const line of lines) replies[line] = JSON.stringify(await connection.ask(...line.split(" ")));
    return replies;
  } finally {
    connection.close();
  }
}
