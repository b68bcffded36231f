/** Starts Debian's ZooKeeper on this machine. Every write is synced by a majority (forceSync is its default). */
import { cpSync, mkdirSync, writeFileSync } from "node:fs";
import path from "node:path";
import { freePorts } from "@quipu/platform/process/free-port";
import { TemporaryDirectory } from "@quipu/platform/process/temporary-directory";
import { ask } from "./ask.ts";
import { missing } from "./etcd.ts";
import { LocalService } from "./local-service.ts";

export interface ZooKeeperOptions {
  /** Default: 1. */
  readonly members?: number;
  /** Arguments for Java. The default is for tests: a quick start, and memory for some thousand small nodes. */
  readonly java?: readonly string[];
  /** The minimum session timeout is two ticks. Default: 500, so that a dead connection is noticed within a second. */
  readonly tickMs?: number;
  /** A running ZooKeeper. The members begin with a snapshot of the files of its first member. */
  readonly copyOf?: LocalService | undefined;
}

const jar = "/usr/share/java/zookeeper.jar";
/**
 * The logger of ZooKeeper. Debian installs it, but not on the class path. Without it, ZooKeeper ends without giving a
 * reason.
 */
const loggerJar = "/usr/share/java/slf4j-simple.jar";
const java = "/usr/bin/java";
const javaForTests = [
  ...["-Xms32m", "-Xmx96m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1"],
  "-Dzookeeper.preAllocSize=1024", // KiB per log file; the default is 64 MiB.
];

/** Undefined if ZooKeeper is installed, otherwise a message. Throws under CI, where it is required. */
export function zooKeeperMissing(): string | undefined {
  return missing("ZooKeeper", [java, jar, loggerJar]);
}

/** Starts a ZooKeeper ensemble. A JVM takes a second or two to start, so use one ensemble per test file. */
export async function startZooKeeper(options: ZooKeeperOptions = {}): Promise<LocalService> {
  const { members = 1, java: javaArguments = javaForTests, tickMs = 500 } = options;
  const directory = new TemporaryDirectory("zookeeper");
  const ports = await freePorts(3 * members);
  const clientPorts = ports.slice(0, members);
  const ensemble = clientPorts.map(
    (_, at) => `server.${at + 1}=127.0.0.1:${ports[members + at]}:${ports[2 * members + at]}`,
  );
  return LocalService.start({
    name: members === 1 ? "ZooKeeper" : `ZooKeeper, ${members} nodes`,
    ports: clientPorts,
    directory,
    members: clientPorts.map((port, member) => {
      const data = path.join(directory.path, `${member + 1}`);
      mkdirSync(data);
      if (options.copyOf !== undefined) copyFiles(options.copyOf, data);
      writeFileSync(path.join(data, "myid"), `${member + 1}\n`);
      const settings = [
        ...[`tickTime=${tickMs}`, "initLimit=20", "syncLimit=6", `dataDir=${data}`, `clientPort=${port}`],
        ...["clientPortAddress=127.0.0.1", "maxClientCnxns=0", ...(members === 1 ? [] : ensemble)],
      ];
      const file = path.join(data, "zoo.cfg");
      writeFileSync(file, `${settings.join("\n")}\n`);
      return {
        name: `ZooKeeper ${member + 1}`,
        program: java,
        arguments: [
          ...javaArguments,
          ...["-Dzookeeper.admin.enableServer=false", "-Dzookeeper.4lw.commands.whitelist=srvr"],
          "-Dorg.slf4j.simpleLogger.defaultLogLevel=error",
          ...["-cp", `${jar}:${loggerJar}`, "org.apache.zookeeper.server.quorum.QuorumPeerMain", file],
        ],
        isReady: async () => (await modeOf(port)) !== undefined,
        repair: (reason) => repairEpoch(data, reason),
      };
    }),
  });
}

function copyFiles(original: LocalService, data: string): void {
  original.pause(0);
  cpSync(path.join(original.directory, "1", "version-2"), path.join(data, "version-2"), { recursive: true });
  original.resume(0);
}

/**
 * A follower that joins a leader of a new epoch writes a snapshot of the leader's data, and then the epoch to the file
 * `currentEpoch`. After a kill -9 between the two, ZooKeeper refuses to start, although the data is whole. Writing the
 * epoch completes the interrupted step. Removing the member's data instead could lose acknowledged writes, if another
 * member was killed too. The epoch comes from ZooKeeper's message, because only ZooKeeper knows which snapshots are
 * whole: a member with an epoch that is newer than its data could win an election against members that have more.
 */
function repairEpoch(data: string, reason: string): boolean {
  const lastZxid = /The current epoch, [0-9a-f]+, is older than the last zxid, (\d+)/.exec(reason)?.[1];
  if (lastZxid === undefined) return false;
  // The upper half of a transaction's id is its epoch.
  writeFileSync(path.join(data, "version-2", "currentEpoch"), `${BigInt(lastZxid) >> 32n}`);
  return true;
}

/** Returns the index of the member that leads, or -1 if none does. */
export async function zooKeeperLeader(service: LocalService): Promise<number> {
  const modes = await Promise.all(service.ports.map((port) => modeOf(port).catch(() => undefined)));
  return modes.findIndex((mode) => mode === "leader" || mode === "standalone");
}

/** Returns the server's mode (leader, follower or standalone), or undefined if it does not accept requests yet. */
async function modeOf(port: number): Promise<string | undefined> {
  return /^Mode: (leader|follower|standalone)/m.exec(await ask(port, "srvr"))?.[1];
}
