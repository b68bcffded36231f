/** Starts Debian's etcd on this machine. Every write is synced by a majority of its members. */
import { execFile } from "node:child_process";
import { existsSync } from "node:fs";
import path from "node:path";
import { promisify } from "node:util";
import { freePorts } from "@quipu/platform/process/free-port";
import { TemporaryDirectory } from "@quipu/platform/process/temporary-directory";
import { accepts } from "./ask.ts";
import { LocalService } from "./local-service.ts";

export interface EtcdOptions {
  /** Default: 1. */
  readonly members?: number;
  /** Additional arguments for each member, for example `--quota-backend-bytes=16777216`. */
  readonly arguments?: readonly string[];
  /** Certificate files, for client connections only; the certificates must be for `127.0.0.1` and `localhost`. */
  readonly tls?: { readonly caFile: string; readonly certFile: string; readonly keyFile: string };
  /** The endpoint of a running etcd. The members begin with a snapshot of its data. */
  readonly copyOf?: string | undefined;
  /** A data directory for each member. By default, they are temporary. */
  readonly dataDirectories?: readonly string[] | undefined;
  /** Starts a proxy in front of a member's peer port. Resolves to the port that the other members then use. */
  readonly proxyOf?: ((member: number, peerPort: number) => Promise<number>) | undefined;
}

const program = "/usr/bin/etcd";
const etcdctl = "/usr/bin/etcdctl";
const run = promisify(execFile);

/** Undefined if etcd is installed, otherwise a message. Throws under CI, where it is required. */
export function etcdMissing(): string | undefined {
  return missing("etcd", [program, etcdctl]);
}

/**
 * Returns undefined if all `files` exist, otherwise a message that `name` is not installed. Throws under CI, where no
 * test may be skipped.
 */
export function missing(name: string, files: readonly string[]): string | undefined {
  if (files.every((file) => existsSync(file))) return undefined;
  const line = `${name} is not installed (see scripts/install-peers.sh)`;
  if ((process.env["CI"] ?? "") !== "") throw new Error(`${line}; under CI its tests must run`);
  return line;
}

/** Starts an etcd cluster. Its endpoints are URLs. */
export async function startEtcd(options: EtcdOptions = {}): Promise<LocalService> {
  const { members = 1, tls } = options;
  const directory = new TemporaryDirectory("etcd");
  const ports = await freePorts(2 * members);
  const clientPorts = ports.slice(0, members);
  const endpoints = clientPorts.map((port) => `${tls === undefined ? "http" : "https"}://127.0.0.1:${port}`);
  const peerPorts = ports.slice(members);
  const peers = await Promise.all(
    peerPorts.map(async (port, member) => `http://127.0.0.1:${(await options.proxyOf?.(member, port)) ?? port}`),
  );
  const identityOf = (member: number): readonly string[] => [
    ...[
      "--name",
      `e${member}`,
      "--data-dir",
      options.dataDirectories?.[member] ?? path.join(directory.path, `e${member}`),
    ],
    ...["--initial-advertise-peer-urls", peers[member] ?? "", "--initial-cluster-token", directory.path],
    ...["--initial-cluster", peers.map((url, at) => `e${at}=${url}`).join(",")],
  ];
  if (options.copyOf !== undefined) {
    const snapshot = path.join(directory.path, "snapshot");
    await run(etcdctl, ["--endpoints", options.copyOf, "snapshot", "save", snapshot]);
    for (const member of peers.keys()) await run(etcdctl, ["snapshot", "restore", snapshot, ...identityOf(member)]);
  }
  return LocalService.start({
    name: members === 1 ? "etcd" : `etcd, ${members} nodes`,
    ports: clientPorts,
    endpoints,
    directory,
    members: clientPorts.map((port, member) => ({
      name: `etcd ${member + 1}`,
      program,
      arguments: [
        ...identityOf(member),
        ...["--listen-client-urls", endpoints[member] ?? "", "--advertise-client-urls", endpoints[member] ?? ""],
        ...["--listen-peer-urls", `http://127.0.0.1:${peerPorts[member]}`, "--initial-cluster-state", "new"],
        ...["--logger", "zap", "--log-level", "error"],
        ...(tls === undefined ? [] : ["--trusted-ca-file", tls.caFile, "--client-cert-auth"]),
        ...(tls === undefined ? [] : ["--cert-file", tls.certFile, "--key-file", tls.keyFile]),
        ...(options.arguments ?? []),
      ],
      // Without a client certificate the status cannot be read; the first request will wait for the leader.
      isReady: (isWhole) => (tls === undefined ? isHealthy(port, isWhole) : accepts(port)),
    })),
  });
}

async function isHealthy(port: number, hasLeader: boolean): Promise<boolean> {
  const response = await fetch(`http://127.0.0.1:${port}/v3/maintenance/status`, { method: "POST", body: "{}" });
  const { leader } = (await response.json()) as { readonly leader?: string };
  return response.ok && (!hasLeader || (leader !== undefined && leader !== "0"));
}
