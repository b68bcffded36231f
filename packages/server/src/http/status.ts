/** /healthz, /readyz, /v1/cluster, /metrics: the state of the node. */
import { setImmediate } from "node:timers/promises";
import type { NodeStatus } from "@quipu/cluster";
import { formatLineage, lineageHeader, QuipuError } from "@quipu/core";
import type { WatchedShards } from "@quipu/shard";
import { z } from "zod";
import { healthOf } from "../admin/node-health.ts";
import { problemReply, problems } from "../clients/http-problem.ts";
import type { Metrics } from "../metrics/metrics.ts";
import type { HttpApplication } from "./application.ts";

const address = z.object({ host: z.string(), port: z.number().int() });
const count = z.number().int();
const position = z.string();

const chainSchema = z.array(z.object({ base: position, engine: z.string(), end: position.nullable() }));

const shardSchema = z
  .object({
    shard: count,
    chain: chainSchema.describe("Segments of its log"),
    appliedPosition: position.describe("The last record in the state"),
    tailPosition: position.describe("The first unwritten position of the log"),
    checkpointedPosition: position.describe("The last record whose changes are in the state store"),
    logTimeMs: z.string().describe("Milliseconds since the Unix epoch"),
    clockAheadMs: count.describe(
      "How far this machine's clock is ahead of the time by which keys expire; 0: they go together",
    ),
    clockBelievedInMs: count.nullable().describe("After a start: when this clock is trusted, if it runs evenly"),
    clockOffsetMs: count.describe("This machine's clock less the time by which keys expire; negative: behind"),
    keys: count,
    keysWithExpiry: count,
    sessions: count,
    idempotencyEntries: count,
    expiredKeys: count,
    openHolds: count,
    locks: count.describe("Locks that clients hold or wait for"),
    stateHash: z.string().nullable(),
    dirtyEntries: count,
    queuedCommands: count,
    queuedBytes: count,
    recordsApplied: count,
    checkpoints: count,
    longestCheckpointSliceMs: z.number(),
    checkpointedAtMs: count.nullable().describe("When the last checkpoint ended; null: there was none since the start"),
    engineSwitches: count.describe("Times that the log moved to another engine since the start"),
    isStopped: z.boolean().describe("A bug or a damaged file has stopped this replica"),
    applyFailures: count.describe("Times that this has happened since the start"),
  })
  .meta({ id: "ShardStatus" });

const planningSchema = z.object({
  isPaused: z.boolean().describe("An operator has paused the planner: it moves, splits and merges nothing"),
  remarks: z.array(z.string()).describe("What the planner cannot do now, or not as well as asked for, and why"),
  draining: z.array(z.string()).describe("Nodes that are drained, because they are to be switched off"),
  machines: z
    .array(z.object({ name: z.string(), node: z.number() }))
    .describe("Machines of nodes that have left the cluster, which the provider has yet to take back"),
  autoscale: z
    .object({ min: count, max: count, wanted: count.nullable(), reason: z.string().nullable() })
    .nullable()
    .describe("How many nodes the cluster wants; null: no operator has asked for it"),
});

const clusterSchema = z
  .object({
    id: z.string().nullable().describe("Hexadecimal; null while the cluster is being formed"),
    name: z.string(),
    waitingFor: z.string().nullable(),
    removal: z.string().exactOptional().describe("Why the node belongs to the cluster no more; absent: it does"),
    role: z.string(),
    term: count,
    leader: z.string().nullable(),
    committedPosition: position,
    featureLevel: count.describe("Of the records written now"),
    comparedPosition: position.describe("The latest position at which a majority had the same state as this node"),
    divergences: count.describe("How often the state of this node differed from that of a majority"),
    nodes: z.array(
      z.object({
        name: z.string(),
        node: count.nullable(),
        member: count.nullable(),
        address: z.string().nullable().describe("For other nodes; null: the node is alone, and listens for none"),
        membership: z.enum(["voter", "learner", "none"]),
        state: z.enum(["joining", "draining", "decommissioning", "leaving"]).exactOptional().describe("Absent: active"),
        isLeader: z.boolean(),
        isReachable: z.boolean(),
        through: z
          .string()
          .nullable()
          .describe("The node through which this one reaches it, if there is no direct connection"),
        isReady: z.boolean(),
        phase: z.string().nullable(),
        version: z.string().nullable(),
        appliedPosition: position.nullable(),
        lag: count.nullable().describe("Log positions behind the latest commit that this node knows"),
        labels: z.array(z.string()).readonly().exactOptional().describe("Each key=value"),
        usage: z
          .object({
            memoryMebibytes: count,
            memoryMebibytesMax: count,
            diskRoomMebibytes: count.optional().describe("What its disk takes before new keys are refused"),
          })
          .exactOptional(),
        failingControllers: z
          .array(z.string())
          .readonly()
          .exactOptional()
          .describe("Background work that keeps failing there"),
        differingSettings: z
          .array(z.string())
          .readonly()
          .exactOptional()
          .describe("Settings in which it differs from the cluster"),
        roundTripMs: z.number().nullable(),
        resp: address.nullable(),
        http: address.nullable(),
        problem: z.string().nullable(),
      }),
    ),
    shards: z.array(
      z.object({
        shard: count,
        slots: z.array(z.object({ first: count, last: count })),
        leader: z.string().nullable(),
        term: count,
        replicas: z.array(z.string()),
        move: z
          .object({
            phase: z.enum(["copying", "releasing"]).describe("While it is copying, it can be cancelled"),
            to: z.array(z.string()),
            from: z.array(z.string()),
            state: z.string().describe("What it waits for"),
            reason: z.string(),
            sinceMs: count,
          })
          .nullable()
          .describe("Its replicas are being moved to other nodes; null: they are not"),
        split: z
          .object({
            phase: z.enum(["preparing", "announced"]).describe("While it is preparing, it can be cancelled"),
            shard: count.nullable().describe("The new shard; null: it has no number yet"),
            slots: z.array(z.object({ first: count, last: count })),
          })
          .nullable()
          .describe("These slots are leaving for a new shard; null: none are"),
        merge: z
          .object({
            phase: z.enum(["copying", "certain", "cancelled"]).describe("While it is copying, it can be cancelled"),
            into: count,
          })
          .nullable()
          .describe("It is being merged into another shard; null: it is not"),
        commandsPerSecond: count.describe("Over the last few seconds, at all nodes that can be reached"),
        followers: z
          .array(z.object({ name: z.string(), lag: count }))
          .describe("If this node is the leader: how many records each other node has not confirmed yet"),
        divergences: count.describe("How often the state of this node differed from that of a majority"),
        disputed: z
          .boolean()
          .describe("Two replicas have different states, and there is no majority to decide which is right"),
      }),
    ),
    planning: planningSchema,
  })
  .meta({ id: "ClusterStatus" });

export const nodeStatusSchema: z.ZodType<NodeStatus> = z
  .object({
    version: z.string(),
    node: count,
    incarnation: count.describe("How many times this node has started on this data directory"),
    uptimeSeconds: z.number(),
    ready: z.boolean(),
    overloaded: z.boolean().describe("True while a limit is reached and changes are refused"),
    stopping: z.boolean().exactOptional().describe("The node is stopping, and completes requests in progress"),
    endpoints: z.object({
      resp: address,
      http: address,
      cluster: address.describe("RESP for clients that know clusters"),
    }),
    engine: z.string(),
    chain: chainSchema,
    shards: z.array(shardSchema),
    cluster: clusterSchema.nullable().describe("null on a standby"),
    waitingFor: z.string().nullable().exactOptional().describe("On a standby: what it waits for before it can serve"),
    lineage: z
      .object({
        id: z.string().describe("On a standby, the id of the cluster that it follows"),
        complete: z.array(z.string()).readonly().describe("Predecessors of which it has every change"),
        partial: z.array(z.string()).readonly().describe("Predecessors of which it may lack changes"),
        isReplaced: z.boolean(),
      })
      .optional()
      .describe("The cluster whose data the node serves"),
    replacedAt: z.string().exactOptional().describe("When a standby of this cluster was promoted"),
    stoppedReplicas: z
      .array(
        z.object({
          node: z.string(),
          shard: count,
          position: z.string(),
          command: z.string().nullable().describe("As the request voidCommand takes it; null: it cannot be voided"),
          what: z.string(),
          damage: z.string().optional().describe("The file and the offset, if damage has stopped it"),
        }),
      )
      .readonly()
      .exactOptional()
      .describe("Replicas that a bug or a damaged file has stopped while they applied a record"),
    capacity: z
      .array(
        z.object({
          resource: z.enum(["memory", "disk", "datastore"]),
          usedBytes: z.number(),
          limitBytes: z.number().describe("At this size, new keys are refused"),
          fullInSeconds: z.number().nullable().describe("0 if it is full; null if it does not grow"),
        }),
      )
      .readonly()
      .exactOptional(),
    controllers: z
      .array(
        z.object({
          name: z.string(),
          failures: count.describe("Since the process started"),
          lastError: z.string().nullable(),
          failingMs: z.number().describe("From the first to the last failure of the current series; 0 if it works"),
          needsAttention: z.boolean().describe("It has been failing for a minute or more, or has found damage"),
        }),
      )
      .readonly()
      .exactOptional()
      .describe("The background work of this node"),
    notice: z.string().exactOptional().describe("Why changes are less safe than they could be"),
    settings: z
      .object({
        values: z.record(z.string(), z.string()).describe("Without those that are off or have their default"),
        warnings: z.array(z.string()).readonly().describe("Where this node and the settings disagree"),
      })
      .exactOptional()
      .describe("The settings that all nodes share; absent: the node does not know them yet"),
    archive: z
      .object({
        lagMs: count.describe("The changes of so much time cannot be restored"),
        restorableUntilMs: count.nullable().describe("The last moment that can be restored, as read from the archive"),
        lastBackupMs: count.nullable().describe("When the newest backup of the cluster in the same location began"),
        readAgoMs: count.nullable().describe("How long ago both were read; null: they were not yet"),
        problem: z.string().nullable().describe("What is missing in the archive, or why it could not be read"),
      })
      .exactOptional()
      .describe("Absent: this node archives nothing"),
    limits: z.record(z.string(), z.number()),
    follows: z
      .object({
        endpoint: z.string().describe("HTTP address of the other cluster"),
        lagMs: count.nullable().describe("How old the state may be; null: there is none yet"),
        problem: z.string().nullable().describe("Why the other cluster cannot be followed at present"),
        isPromoting: z.boolean().describe("It accepts changes soon"),
      })
      .exactOptional()
      .describe("The server follows another cluster, and accepts no changes"),
  })
  .meta({ id: "NodeStatus" });

const okSchema = z.object({ status: z.literal("ok") });

export function registerStatus(
  application: HttpApplication,
  status: (isHashed?: boolean) => NodeStatus,
  metrics: Metrics,
  watched: (() => WatchedShards | undefined) | undefined,
): void {
  // Requests that wait together share the answer. Otherwise all would compute it in one turn.
  let hashed: Promise<NodeStatus> | undefined;
  let text: Promise<string> | undefined;
  application.get(
    "/healthz",
    { schema: { summary: "The process answers", operationId: "health", tags: ["node"], response: { 200: okSchema } } },
    () => ({ status: "ok" as const }),
  );
  application.get(
    "/readyz",
    {
      schema: {
        summary: "The node accepts requests",
        operationId: "ready",
        tags: ["node"],
        response: { 200: okSchema, 503: problemReply },
      },
    },
    (_request, reply) => {
      const current = status();
      const { code, sentence } = healthOf(current);
      void reply.header(lineageHeader, formatLineage(current.lineage));
      if (code === undefined) return { status: "ok" as const };
      throw new QuipuError(code, sentence);
    },
  );
  application.get(
    "/v1/cluster",
    {
      schema: {
        summary: "The node, its log and its state",
        operationId: "cluster",
        tags: ["node"],
        response: { 200: nodeStatusSchema, ...problems },
      },
    },
    () =>
      (hashed ??= hashAhead(watched?.())
        .then(() => status(true))
        .finally(() => (hashed = undefined))),
  );
  application.get("/metrics", { schema: { hide: true } }, async (_request, reply) =>
    reply.type(metrics.contentType).send(await (text ??= metrics.text().finally(() => (text = undefined)))),
  );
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
