/**
 * The status of a node, as used by /v1/cluster, /metrics and `quipu status`. The schema is its only definition: the
 * types and the OpenAPI document come from it.
 */
import type { Frozen, Lineage } from "@quipu/core";
import type { ControllerStatus } from "@quipu/shard";
import { z } from "zod";
import type { Capacity } from "../controllers/capacity-watch.ts";
import { shortageSchema, sicknessSchema, stoppedReplicaSchema } from "../peers/node-report.ts";

const address = z.object({ host: z.string(), port: z.number().int() });
const count = z.number().int();
const position = z.string();

const secretsSchema = z
  .record(z.string(), z.string())
  .describe("Fingerprints of the secrets and certificates that the node uses, by name; visible only to admins");

const chainSchema = z.array(
  z.object({
    base: position.describe("The first position of the segment"),
    engine: z.string(),
    end: position.nullable().describe("The first position after the segment; null if it is still open"),
  }),
);
const slotsSchema = z.array(z.object({ first: count, last: count })).describe("Inclusive ranges of hash slots");

const shardSchema = z
  .object({
    shard: count,
    chain: chainSchema.describe("The segments of the shard's log"),
    appliedPosition: position.describe("The last record applied to the state"),
    tailPosition: position.describe("The first unwritten position of the log"),
    checkpointedPosition: position.describe(
      "The last record in the state store; later records are replayed after a restart",
    ),
    logTimeMs: z.string().describe("Milliseconds since the Unix epoch"),
    clockAheadMs: count.describe(
      "How far this machine's clock is ahead of the time used to expire keys; 0 if they are in step",
    ),
    clockBelievedInMs: count
      .nullable()
      .describe(
        "After a start, when this clock will be trusted if it runs steadily; null if it was set while the node was running",
      ),
    clockOffsetMs: count.describe(
      "This machine's clock minus the time used to expire keys; negative if the clock is behind",
    ),
    keys: count,
    keysWithExpiry: count,
    sessions: count,
    idempotencyEntries: count,
    expiredKeys: count,
    openHolds: count,
    locks: count.describe("Locks that clients hold or are waiting for"),
    stateHash: z
      .string()
      .nullable()
      .describe("null if not requested, or if the state is still being hashed after a start"),
    dirtyEntries: count,
    queuedCommands: count,
    queuedBytes: count,
    recordsApplied: count,
    checkpoints: count,
    longestCheckpointSliceMs: z.number(),
    checkpointedAtMs: count
      .nullable()
      .describe("When the last checkpoint finished; null if there has been none since startup"),
    engineSwitches: count.describe("How many times the log has switched engines since startup"),
    isStopped: z.boolean().describe("A bug or a damaged file stopped this replica"),
    applyFailures: count.describe("How many times this has happened since startup"),
  })
  .meta({ id: "ShardStatus" });

const planningSchema = z.object({
  isPaused: z.boolean().describe("An operator has paused the planner, so it does not move, split or merge shards"),
  replicas: count.exactOptional().describe("The number of replicas that each shard should have"),
  remarks: z.array(z.string()).describe("What the planner currently cannot do, or can do only in part, and why"),
  draining: z.array(z.string()).describe("Nodes that are draining or drained, so that they can be shut down"),
  machines: z
    .array(z.object({ name: z.string(), node: z.number() }))
    .describe("Machines whose nodes have left the cluster and that the provider has yet to release"),
  autoscale: z
    .object({
      min: count,
      max: count,
      wanted: count.nullable().describe("null for the first few seconds"),
      reason: z.string().nullable(),
    })
    .nullable()
    .describe("The recommended number of nodes; null if autoscaling is off"),
});

const clusterSchema = z
  .object({
    id: z.string().nullable().describe("Hexadecimal; null while the cluster is being formed"),
    name: z.string(),
    datastore: z
      .string()
      .exactOptional()
      .describe("The datastore's URL, without the password; absent if the cluster uses the built-in log"),
    waitingFor: z.string().nullable().describe("What this node is waiting for before it can serve"),
    removal: z.string().exactOptional().describe("Why the node no longer belongs to the cluster; absent while it does"),
    role: z.string(),
    term: count,
    leader: z.string().nullable(),
    committedPosition: position,
    featureLevel: count
      .nullable()
      .describe("The cluster's feature level, which rises only when an upgrade is finished; null if not known yet"),
    featureLevelMax: count.describe("The highest level that this node supports"),
    comparedPosition: position.describe("The latest position at which a majority had the same state as this node"),
    divergences: count.describe("How many times this node's state has differed from the majority's"),
    nodes: z.array(
      z.object({
        name: z.string(),
        node: count.nullable().describe("The node number; null if it has none yet"),
        member: count.nullable().describe("The member id of the node's current disk; null if it has not joined"),
        address: z
          .string()
          .nullable()
          .describe("The address for other nodes; null for a single server, which does not listen for them"),
        membership: z
          .enum(["voter", "learner", "member", "none"])
          .describe("A learner receives the log but does not vote. On a datastore, every node is a member"),
        state: z
          .enum(["joining", "draining", "decommissioning", "leaving", "stopping"])
          .exactOptional()
          .describe("Absent if the node is active"),
        drainWaitsFor: z
          .string()
          .exactOptional()
          .describe("Why a draining node cannot be shut down yet; absent once it is drained"),
        isSuspected: z
          .literal(true)
          .exactOptional()
          .describe("On a datastore: the node will be evicted unless it responds"),
        isLeader: z.boolean(),
        isReachable: z.boolean().describe("False if the node has not been heard from for several seconds"),
        through: z
          .string()
          .nullable()
          .describe("The node through which this one reaches it, if there is no direct connection"),
        isReady: z.boolean(),
        phase: z
          .string()
          .nullable()
          .describe("The phase of its shard: loading, replaying, serving, fetching, failed or stopped"),
        version: z.string().nullable(),
        appliedPosition: position.nullable(),
        lag: count.nullable().describe("How many log positions it is behind the latest commit known to this node"),
        labels: z.array(z.string()).readonly().exactOptional().describe("Each label has the form key=value"),
        usage: z
          .object({
            memoryMebibytes: count,
            memoryMebibytesMax: count,
            diskRoomMebibytes: count.optional().describe("The disk space left before new keys are rejected"),
          })
          .exactOptional()
          .describe("Absent unless the node is reachable and serving"),
        sickness: sicknessSchema.exactOptional().describe("What keeps the node from serving; absent if it is healthy"),
        shortage: shortageSchema.exactOptional().describe("Absent if the node has enough space"),
        refusingShards: z.array(count).readonly().exactOptional().describe("Shards that reject new keys on that node"),
        stalledShards: z
          .array(count)
          .readonly()
          .exactOptional()
          .describe("Shards for which a write has been waiting on that node for 3 s or more"),
        failingControllers: z
          .array(z.string())
          .readonly()
          .exactOptional()
          .describe("Background tasks that keep failing on that node"),
        differingSettings: z
          .array(z.string())
          .readonly()
          .exactOptional()
          .describe("Settings in which the node differs from the cluster"),
        secrets: secretsSchema.exactOptional(),
        roundTripMs: z.number().nullable(),
        resp: address.nullable(),
        http: address.nullable(),
        problem: z.string().nullable().describe("Why the node is unreachable or was rejected"),
      }),
    ),
    shards: z.array(
      z.object({
        shard: count,
        slots: slotsSchema,
        leader: z.string().nullable().describe("null if the shard's log currently has no leader"),
        term: count,
        replicas: z
          .array(z.string())
          .describe("The nodes that have a replica; on a datastore, empty while no node has room"),
        move: z
          .object({
            phase: z.enum(["copying", "releasing"]).describe("It can be canceled while it is copying"),
            to: z.array(z.string()).describe("The nodes that should have a replica"),
            from: z.array(z.string()).describe("The nodes that are giving up their replica"),
            state: z.string().describe("What it is waiting for"),
            reason: z.string(),
            sinceMs: count.describe("When it started, in Unix milliseconds"),
          })
          .nullable()
          .describe("The move of the shard's replicas to other nodes; null if none is in progress"),
        split: z
          .object({
            phase: z.enum(["preparing", "announced"]).describe("It can be canceled while it is preparing"),
            shard: count.nullable().describe("The new shard; null if it has no number yet"),
            slots: slotsSchema,
          })
          .nullable()
          .describe("The split that is moving slots to a new shard; null if none is in progress"),
        merge: z
          .object({
            phase: z.enum(["copying", "certain", "cancelled"]).describe("It can be canceled while it is copying"),
            into: count,
          })
          .nullable()
          .describe("The merge of this shard into another; null if none is in progress"),
        isMajorityLost: z
          .literal(true)
          .exactOptional()
          .describe("Too many of its nodes came back without their data, so the shard must be recovered"),
        isLogDamaged: z
          .literal(true)
          .exactOptional()
          .describe("Its log in the datastore is damaged, and no replica is past the damage"),
        recoversFrom: z.string().exactOptional().describe("The node from whose copy it is being recovered"),
        commandsPerSecond: count.describe("Over the last few seconds, across all reachable nodes"),
        followers: z
          .array(z.object({ name: z.string(), lag: count }))
          .describe("If this node is the leader: how many records each other node has not confirmed yet"),
        divergences: count.describe("How many times this node's state has differed from the majority's"),
        disputed: z
          .boolean()
          .describe("Two replicas have different states, and there is no majority to decide which is right"),
      }),
    ),
    planning: planningSchema,
  })
  .meta({ id: "ClusterStatus" });

const lineageSchema: z.ZodType<Lineage> = z.object({
  id: z.string().describe("On a standby, the id of the cluster it follows"),
  complete: z.array(z.string()).readonly().describe("Predecessors whose writes it has in full"),
  partial: z.array(z.string()).readonly().describe("Predecessors whose writes it may partly lack"),
  isReplaced: z.boolean(),
});

const stoppedSchema = z.object({ node: z.string(), ...stoppedReplicaSchema.shape });

const capacitySchema: z.ZodType<Capacity> = z.object({
  resource: z.enum(["memory", "disk", "datastore"]),
  usedBytes: z.number(),
  limitBytes: z.number().describe("The size at which new keys are rejected"),
  fullInSeconds: z.number().nullable().describe("0 if it is full; null if it is not growing"),
});

const controllerSchema: z.ZodType<ControllerStatus> = z.object({
  name: z.string(),
  failures: count.describe("Since the process started"),
  lastError: z.string().nullable().describe("Kept after the task recovers; null if it has never failed"),
  failingMs: z
    .number()
    .describe("Time from the first to the last failure in the current streak; 0 if the task is working"),
  needsAttention: z.boolean().describe("It has been failing for a minute or more, or has found damage"),
});

export const nodeStatusSchema = z
  .object({
    version: z.string(),
    node: count,
    incarnation: count.describe("How many times this node has started on this data directory"),
    uptimeSeconds: z.number(),
    ready: z.boolean(),
    overloaded: z.boolean().describe("True while a limit is reached and writes are rejected"),
    stopping: z.boolean().exactOptional().describe("The node is stopping and finishing the requests in progress"),
    endpoints: z.object({
      resp: address,
      http: address,
      cluster: address.describe("RESP for cluster-aware clients"),
    }),
    engine: z.string().describe("For the first shard"),
    chain: chainSchema.describe("For the first shard"),
    shards: z.array(shardSchema),
    cluster: clusterSchema.nullable().describe("null on a standby"),
    waitingFor: z
      .string()
      .nullable()
      .exactOptional()
      .describe("On a standby, what it is waiting for before it can serve"),
    lineage: lineageSchema.optional().describe("The cluster whose data the node serves"),
    replacedAt: z.string().exactOptional().describe("When a standby of this cluster was promoted"),
    stoppedReplicas: z
      .array(stoppedSchema)
      .readonly()
      .exactOptional()
      .describe("Replicas that a bug or a damaged file stopped while they were applying a record"),
    scrub: z
      .object({
        bytesRead: count.describe("Since startup"),
        damagedFiles: count.describe("Files and datastore checkpoints that are damaged and not yet repaired"),
        filesRepaired: count.describe("Since startup"),
      })
      .exactOptional()
      .describe("The background scan of this node's files for damage"),
    capacity: z.array(capacitySchema).readonly().exactOptional(),
    controllers: z.array(controllerSchema).readonly().exactOptional().describe("This node's background tasks"),
    notice: z.string().exactOptional().describe("Why writes are less durable than they could be"),
    secrets: secretsSchema.exactOptional(),
    settings: z
      .object({
        values: z.record(z.string(), z.string()).describe("Excludes settings that are off or at their default"),
        warnings: z
          .array(z.string())
          .readonly()
          .describe("Conflicts between this node's configuration and the settings"),
      })
      .exactOptional()
      .describe("The settings that all nodes share; absent if the node does not know them yet"),
    archive: z
      .object({
        lagMs: count.describe("The span of recent writes that cannot be restored yet"),
        restorableUntilMs: count
          .nullable()
          .describe("The latest point in time that can be restored, as read from the archive"),
        lastBackupMs: count.nullable().describe("When the cluster's newest backup in the same location started"),
        readAgoMs: count.nullable().describe("How long ago both were read; null if they have not been read yet"),
        problem: z.string().nullable().describe("What is missing from the archive, or why it could not be read"),
      })
      .exactOptional()
      .describe("Absent if this node is not archiving"),
    limits: z.record(z.string(), z.number()),
    follows: z
      .object({
        endpoint: z.string().describe("HTTP address of the other cluster"),
        lagMs: count.nullable().describe("How old the state may be; null if there is none yet"),
        problem: z.string().nullable().describe("Why the other cluster currently cannot be followed"),
        isPromoting: z.boolean().describe("The standby is being promoted and will accept writes shortly"),
        featureLevel: count
          .nullable()
          .exactOptional()
          .describe("That of the copy; null if there is none yet. Absent in version 1.0"),
      })
      .exactOptional()
      .describe("The server follows another cluster and does not accept writes"),
  })
  .meta({ id: "NodeStatus" });

export type NodeStatus = Frozen<z.infer<typeof nodeStatusSchema>>;
export type NodeEndpoints = NodeStatus["endpoints"];
export type ListenAddress = NodeEndpoints["resp"];
export type ChainLink = NodeStatus["chain"][number];
export type ShardStatus = NodeStatus["shards"][number];
export type StandbyStatus = NonNullable<NodeStatus["follows"]>;
export type SettingsStatus = NonNullable<NodeStatus["settings"]>;
export type ArchiveStatus = NonNullable<NodeStatus["archive"]>;
export type ClusterStatus = NonNullable<NodeStatus["cluster"]>;
export type ClusterPeerStatus = ClusterStatus["nodes"][number];
export type ClusterShardStatus = ClusterStatus["shards"][number];
export type ShardMoveStatus = NonNullable<ClusterShardStatus["move"]>;
export type PlanningStatus = ClusterStatus["planning"];
