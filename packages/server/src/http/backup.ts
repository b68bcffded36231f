/** /v1/backup: the routes through which `quipu backup create` reads a node (docs/design/backup-format.md). */
import { randomUUID } from "node:crypto";
import { Readable } from "node:stream";
import { framesOf, type NodeBackupSource } from "@quipu/backup";
import { QuipuError } from "@quipu/core";
import { shardNumberMax } from "@quipu/routing";
import type { FastifyReply } from "fastify";
import { z } from "zod";
import type { HttpApplication } from "./application.ts";
import { integerBetween } from "./route.ts";

const shard = z.object({ shard: integerBetween(0, shardNumberMax) });
const count = z.coerce.number().int().min(0);
/**
 * The id of the expected cluster. A standby sends it with every request, because after a restore the positions belong
 * to another log.
 */
const cluster = z.string().optional();
/** The ids of backups that have died stay behind, so the oldest are forgotten. Their logs are released by time. */
const keptLogsMax = 4_096;

/** Adds the routes. `present` returns undefined while the node does not serve. */
export function registerBackup(application: HttpApplication, present: () => NodeBackupSource | undefined): void {
  const source = (meant?: string): NodeBackupSource => {
    const found = present();
    if (found === undefined) {
      const text = "the node has no log of its own yet: it is starting or is a standby; see quipu status";
      throw new QuipuError("OVERLOADED", text);
    }
    if (meant !== undefined && meant !== found.clusterId) {
      const text = `this node belongs to cluster ${found.clusterId}, not ${meant}: it was restored, or it is a different node`;
      throw new QuipuError("ABORTED", text);
    }
    return found;
  };
  /** The functions that release the logs which the node keeps for backups, by id, oldest first. */
  const keptLogs = new Map<string, () => void>();
  application.get("/v1/backup", { schema: { hide: true } }, () => source().cluster());
  application.get(
    "/v1/backup/shards/:shard/state",
    { schema: { hide: true, params: shard, querystring: z.object({ cluster, known: z.string().default("") }) } },
    async (request, reply) => {
      const { chunks, releaseLog, ...head } = await source(request.query.cluster).openState(
        request.params.shard,
        request.query.known.split(","),
      );
      const keptLog = randomUUID();
      keptLogs.set(keptLog, releaseLog);
      if (keptLogs.size > keptLogsMax) keptLogs.delete(keptLogs.keys().next().value as string);
      const first = Buffer.from(JSON.stringify({ ...head, keptLog }));
      return await send(reply, first, chunks);
    },
  );
  application.get(
    "/v1/backup/shards/:shard/log",
    { schema: { hide: true, params: shard, querystring: z.object({ after: count, past: count.optional(), cluster }) } },
    async (request, reply) => {
      const { after, past, cluster: meant } = request.query;
      const { shard: number } = request.params;
      const log = source(meant);
      const records = past === undefined ? log.readApplied(number, after) : log.readLog(number, after, past);
      const chunks = records[Symbol.asyncIterator]();
      // Read the first chunk before replying, so that an error can still set the HTTP status.
      const first = await chunks.next();
      return await send(reply, first.done === true ? undefined : first.value, chunks);
    },
  );
  application.delete(
    "/v1/backup/kept-logs/:id",
    { schema: { hide: true, params: z.object({ id: z.string() }) } },
    ({ params: { id } }, reply) => {
      keptLogs.get(id)?.();
      keptLogs.delete(id);
      return reply.code(204).send();
    },
  );
}

function send(reply: FastifyReply, first: Uint8Array | undefined, rest: AsyncIterator<Uint8Array>): FastifyReply {
  const frames = framesOf(startingWith(first, rest));
  // The next chunk is read when the client has taken the last one.
  const body = Readable.from(frames, { objectMode: false, highWaterMark: 1 });
  body.once("close", () => void rest.return?.());
  return reply.type("application/octet-stream").send(body);
}

async function* startingWith(
  first: Uint8Array | undefined,
  rest: AsyncIterator<Uint8Array>,
): AsyncGenerator<Uint8Array, void> {
  if (first === undefined) return;
  yield first;
  for (let next = await rest.next(); next.done !== true; next = await rest.next()) yield next.value;
}
