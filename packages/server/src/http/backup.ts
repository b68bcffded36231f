/** /v1/backup: the routes through which `quipu backup create` reads a node (docs/design/backup-format.md). */
import { Readable } from "node:stream";
import { framesOf, type NodeBackupSource } from "@quipu/backup";
import { QuipuError } from "@quipu/core";
import { shardNumberMax } from "@quipu/routing";
import type { FastifyReply } from "fastify";
import { z } from "zod";
import type { HttpApplication } from "./application.ts";

const shard = z.object({ shard: z.coerce.number().int().min(0).max(shardNumberMax) });
const count = z.coerce.number().int().min(0);
/**
 * The id of the expected cluster. A standby sends it with every request, because after a restore the positions belong
 * to another log.
 */
const cluster = z.string().optional();

/** Adds the routes. `present` returns undefined while the node does not serve. */
export function registerBackup(application: HttpApplication, present: () => NodeBackupSource | undefined): void {
  const source = (meant?: string): NodeBackupSource => {
    const found = present();
    if (found === undefined) {
      const text =
        "the node has no log of its own at present: it is starting, or follows another cluster; see quipu status";
      throw new QuipuError("OVERLOADED", text);
    }
    if (meant !== undefined && meant !== found.clusterId) {
      const text = `this node belongs to cluster ${found.clusterId} and not to ${meant}: it was restored, or is another one`;
      throw new QuipuError("CONFLICT", text);
    }
    return found;
  };
  application.get("/v1/backup", { schema: { hide: true } }, () => source().cluster());
  application.get(
    "/v1/backup/shards/:shard/state",
    { schema: { hide: true, params: shard, querystring: z.object({ cluster, known: z.string().default("") }) } },
    async (request, reply) => {
      const { chunks, ...head } = await source(request.query.cluster).openState(
        request.params.shard,
        request.query.known.split(","),
      );
      const first = Buffer.from(JSON.stringify(head));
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
    "/v1/backup/shards/:shard/kept-log",
    { schema: { hide: true, params: shard, querystring: z.object({ after: count }) } },
    (request, reply) => {
      source().releaseLog(request.params.shard, request.query.after);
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
