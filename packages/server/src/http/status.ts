/** /healthz, /readyz, /v1/cluster, /metrics: the state of the node. */
import { setImmediate } from "node:timers/promises";
import { type NodeStatus, nodeStatusSchema } from "@quipu/cluster";
import { formatLineage, lineageHeader, QuipuError } from "@quipu/core";
import type { WatchedShards } from "@quipu/shard";
import { z } from "zod";
import { healthOf } from "../admin/node-health.ts";
import { problemReply, problems } from "../clients/http-problem.ts";
import type { Metrics } from "../metrics/metrics.ts";
import type { HttpApplication } from "./application.ts";
import type { Probes } from "./probes.ts";
import { userOf } from "./request-user.ts";

const okSchema = z.object({ status: z.literal("ok") });

function documented<Response>(operationId: string, summary: string, response: Response) {
  return { schema: { summary, operationId, tags: ["node"], response } };
}

export interface StatusOptions {
  readonly status: (isHashed?: boolean) => NodeStatus;
  readonly metrics: Metrics;
  readonly watched?: (() => WatchedShards | undefined) | undefined;
  readonly probes?: Probes | undefined;
}

export function registerStatus(
  application: HttpApplication,
  { status, metrics, watched, probes }: StatusOptions,
): void {
  // Requests that wait together share the answer. Otherwise all would compute it in one turn.
  let hashed: Promise<NodeStatus> | undefined;
  let text: Promise<string> | undefined;
  application.get("/healthz", documented("health", "Check that the process is alive", { 200: okSchema }), () => ({
    status: "ok" as const,
  }));
  application.get(
    "/readyz",
    documented("ready", "Check that the node accepts requests", { 200: okSchema, 503: problemReply }),
    ({ ip, headers }, reply) => {
      const current = status();
      const { code, sentence } = healthOf(current);
      void reply.header(lineageHeader, formatLineage(current.lineage));
      if (code !== undefined) throw new QuipuError(code, sentence);
      probes?.passed(performance.now(), `${ip} ${headers["user-agent"] ?? ""}`);
      return { status: "ok" as const };
    },
  );
  application.get(
    "/v1/cluster",
    documented("cluster", "Read the status of the node, its log and its state", {
      200: nodeStatusSchema as z.ZodType<NodeStatus>,
      ...problems,
    }),
    async (request) => {
      const { isAdmin } = userOf(request);
      const whole = await (hashed ??= hashAhead(watched?.())
        .then(() => status(true))
        .finally(() => (hashed = undefined)));
      // Until the node knows its cluster's settings, it accepts the tokens of its own file, which may have been revoked.
      return isAdmin && whole.settings !== undefined ? whole : withoutFingerprints(whole);
    },
  );
  application.get("/metrics", { schema: { hide: true } }, async (_request, reply) =>
    reply.type(metrics.contentType).send(await (text ??= metrics.text().finally(() => (text = undefined)))),
  );
}

/** With a fingerprint, a user could test guesses at a weak password. */
function withoutFingerprints({ secrets: _, cluster, ...rest }: NodeStatus): NodeStatus {
  return { ...rest, cluster: cluster && { ...cluster, nodes: cluster.nodes.map(({ secrets: __, ...node }) => node) } };
}

/** Hashing this many changed entries takes less than a millisecond. */
const entriesPerSlice = 2_048;

/** Hashes the changes so far in slices, so that other clients do not wait for the state hashes of a status. */
async function hashAhead(shards: WatchedShards | undefined): Promise<void> {
  for (const shard of shards?.map.shards ?? []) {
    for (let left = shards?.machineOf(shard)?.hashPendingCount ?? 0; left > entriesPerSlice; left -= entriesPerSlice) {
      shards?.machineOf(shard)?.hashChanges(entriesPerSlice);
      await setImmediate();
    }
  }
}
