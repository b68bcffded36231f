/** Starts Debian's redis-server on this machine: a single server, or a primary with replicas. */
import { mkdirSync } from "node:fs";
import path from "node:path";
import { freePorts } from "@quipu/platform/process/free-port";
import { TemporaryDirectory } from "@quipu/platform/process/temporary-directory";
import { askRedis } from "./ask.ts";
import { LocalService } from "./local-service.ts";

export interface RedisOptions {
  /** Default: 0. */
  readonly replicas?: number;
  /** Syncs the append-only file before every reply. */
  readonly isDurable?: boolean;
  /** Additional settings, for example `--requirepass`, `secret`. */
  readonly arguments?: readonly string[];
}

/** Starts Redis. `ports` of the result has only the primary's port, because replicas accept no writes. */
export async function startRedis(options: RedisOptions = {}): Promise<LocalService> {
  const { replicas = 0, isDurable = false } = options;
  const directory = new TemporaryDirectory("redis");
  const ports = await freePorts(1 + replicas);
  const [primary = 0] = ports;
  return LocalService.start({
    name: replicas === 0 ? "redis" : `redis + ${replicas} replicas`,
    ports: [primary],
    directory,
    members: ports.map((port) => {
      const data = path.join(directory.path, `${port}`);
      mkdirSync(data);
      return {
        name: `redis-server on port ${port}`,
        program: "redis-server",
        arguments: [
          ...["--port", `${port}`, "--bind", "127.0.0.1", "--dir", data, "--save", ""],
          ...(isDurable ? ["--appendonly", "yes", "--appendfsync", "always"] : []),
          ...(port === primary ? [] : ["--replicaof", "127.0.0.1", `${primary}`]),
          ...(options.arguments ?? []),
        ],
        isReady: () => (port === primary ? isComplete(port, replicas) : answers(port)),
      };
    }),
  });
}

async function answers(port: number): Promise<boolean> {
  return /^(\+PONG|-NOAUTH)/.test(await askRedis(port, "PING"));
}

/**
 * Resolves to true if the primary is ready and all replicas are online, not just connected: WAIT counts only replicas
 * that have finished their first sync.
 */
async function isComplete(port: number, replicas: number): Promise<boolean> {
  if (replicas === 0) return answers(port);
  return ((await askRedis(port, "INFO replication")).match(/state=online/g) ?? []).length === replicas;
}
