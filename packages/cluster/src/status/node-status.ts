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
  .describe("Fingerprints of the secrets and certificates that the node uses, by name; only for admins");

const chainSchema = z.array(
  z.object({
    base: position.describe("The first position of the segment"),
    engine: z.string(),
    end: position.nullable().describe("The first position after it; null: it is open"),
  }),
);
const slotsSchema = z.array(z.object({ first: count, last: count })).describe("Ranges of hash slots, with both ends");

const shardSchema = z
  .object({
    shard: count,
    chain: chainSchema.describe("Segments of its log"),
    appliedPosition: position.describe("The last record in the state"),
    tailPosition: position.describe("The first unwritten position of the log"),
    checkpointedPosition: position.describe("The last record in the state store; a restart replays the later ones"),
    logTimeMs: z.string().describe("Milliseconds since the Unix epoch"),
    clockAheadMs: count.describe(
      "How far this machine's clock is ahead of the time by which keys expire; 0: they go together",
    ),
    clockBelievedInMs: count
      .nullable()
      .describe("After a start: when this clock is trusted, if it runs evenly; null: it was set while the node ran"),
    clockOffsetMs: count.describe("This machine's clock less the time by which keys expire; negative: behind"),
    keys: count,
    keysWithExpiry: count,
    sessions: count,
    idempotencyEntries: count,
    expiredKeys: count,
    openHolds: count,
    locks: count.describe("Locks that clients hold or wait for"),
    stateHash: z.string().nullable().describe("null: not requested, or the state is still being hashed after a start"),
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
  replicas: count.exactOptional().describe("The number of replicas that each shard should have"),
  remarks: z.array(z.string()).describe("What the planner cannot do now, or not as well as asked for, and why"),
  draining: z.array(z.string()).describe("Nodes that are drained, because they are to be switched off"),
  machines: z
    .array(z.object({ name: z.string(), node: z.number() }))
    .describe("Machines of nodes that have left the cluster, which the provider has yet to take back"),
  autoscale: z
    .object({
      min: count,
      max: count,
      wanted: count.nullable().describe("null for the first seconds"),
      reason: z.string().nullable(),
    })
    .nullable()
    .describe("How many nodes the cluster wants; null: no operator has asked for it"),
});

const clusterSchema = z
  .object({
    id: z.string().nullable().describe("Hexadecimal; null while the cluster is being formed"),
    name: z.string(),
    datastore: z.string().exactOptional().describe("Its URL, without a password; absent: the cluster has an own log"),
    waitingFor: z.string().nullable().describe("What this node waits for before it can serve"),
    removal: z.string().exactOptional().describe("Why the node belongs to the cluster no more; absent: it does"),
    role: z.string(),
    term: count,
    leader: z.string().nullable(),
    committedPosition: position,
    featureLevel: count
      .nullable()
      .describe("Of the cluster, which only a finished upgrade raises; null: not known yet"),
    featureLevelMax: count.describe("The highest level that this node supports"),
    comparedPosition: position.describe("The latest position at which a majority had the same state as this node"),
    divergences: count.describe("How often the state of this node differed from that of a majority"),
    nodes: z.array(
      z.object({
        name: z.string(),
        node: count.nullable().describe("Its number; null: it has none yet"),
        member: count.nullable().describe("The member id of its current disk; null: it has not joined"),
        address: z.string().nullable().describe("For other nodes; null: the node is alone, and listens for none"),
        membership: z
          .enum(["voter", "learner", "member", "none"])
          .describe("A learner receives the log, but does not vote. In a datastore, each node is a member"),
        state: z
          .enum(["joining", "draining", "decommissioning", "leaving", "stopping"])
          .exactOptional()
          .describe("Absent: active"),
        isSuspected: z.literal(true).exactOptional().describe("In a datastore: it is evicted unless it answers"),
        isLeader: z.boolean(),
        isReachable: z.boolean().describe("False: it has not been heard for some seconds"),
        through: z
          .string()
          .nullable()
          .describe("The node through which this one reaches it, if there is no direct connection"),
        isReady: z.boolean(),
        phase: z.string().nullable().describe("Of its shard: loading, replaying, serving, fetching, failed or stopped"),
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
          .exactOptional()
          .describe("Absent unless it is reachable and serves"),
        sickness: sicknessSchema.exactOptional().describe("What keeps it from serving; absent: it is well"),
        shortage: shortageSchema.exactOptional().describe("Absent: it has room"),
        refusingShards: z.array(count).readonly().exactOptional().describe("Shards that refuse new keys there"),
        stalledShards: z
          .array(count)
          .readonly()
          .exactOptional()
          .describe("Shards for which a change has been waiting there for 3 s or more"),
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
        secrets: secretsSchema.exactOptional(),
        roundTripMs: z.number().nullable(),
        resp: address.nullable(),
        http: address.nullable(),
        problem: z.string().nullable().describe("Why it is unreachable, or was refused"),
      }),
    ),
    shards: z.array(
      z.object({
        shard: count,
        slots: slotsSchema,
        leader: z.string().nullable().describe("null: its log has none at the moment"),
        term: count,
        replicas: z.array(z.string()).describe("The nodes that have it; in a datastore, none while no node has room"),
        move: z
          .object({
            phase: z.enum(["copying", "releasing"]).describe("While it is copying, it can be cancelled"),
            to: z.array(z.string()).describe("The nodes that should have a replica"),
            from: z.array(z.string()).describe("The nodes that give up their replica"),
            state: z.string().describe("What it waits for"),
            reason: z.string(),
            sinceMs: count.describe("When it began, in ms since 1970"),
          })
          .nullable()
          .describe("Its replicas are being moved to other nodes; null: they are not"),
        split: z
          .object({
            phase: z.enum(["preparing", "announced"]).describe("While it is preparing, it can be cancelled"),
            shard: count.nullable().describe("The new shard; null: it has no number yet"),
            slots: slotsSchema,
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
        isMajorityLost: z
          .literal(true)
          .exactOptional()
          .describe("Too many of its nodes have returned without their data, so only a recovery helps"),
        isLogDamaged: z
          .literal(true)
          .exactOptional()
          .describe("Its log in the datastore is damaged, and no replica is past the damage"),
        recoversFrom: z.string().exactOptional().describe("The node from whose copy it is being recovered"),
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

const lineageSchema: z.ZodType<Lineage> = z.object({
  id: z.string().describe("On a standby, the id of the cluster that it follows"),
  complete: z.array(z.string()).readonly().describe("Predecessors of which it has every change"),
  partial: z.array(z.string()).readonly().describe("Predecessors of which it may lack changes"),
  isReplaced: z.boolean(),
});

const stoppedSchema = z.object({ node: z.string(), ...stoppedReplicaSchema.shape });

const capacitySchema: z.ZodType<Capacity> = z.object({
  resource: z.enum(["memory", "disk", "datastore"]),
  usedBytes: z.number(),
  limitBytes: z.number().describe("At this size, new keys are refused"),
  fullInSeconds: z.number().nullable().describe("0 if it is full; null if it does not grow"),
});

const controllerSchema: z.ZodType<ControllerStatus> = z.object({
  name: z.string(),
  failures: count.describe("Since the process started"),
  lastError: z.string().nullable().describe("Also if it works again; null: it has never failed"),
  failingMs: z.number().describe("From the first to the last failure of the current series; 0 if it works"),
  needsAttention: z.boolean().describe("It has been failing for a minute or more, or has found damage"),
});

export const nodeStatusSchema = z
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
    engine: z.string().describe("Of the first shard"),
    chain: chainSchema.describe("Of the first shard"),
    shards: z.array(shardSchema),
    cluster: clusterSchema.nullable().describe("null on a standby"),
    waitingFor: z.string().nullable().exactOptional().describe("On a standby: what it waits for before it can serve"),
    lineage: lineageSchema.optional().describe("The cluster whose data the node serves"),
    replacedAt: z.string().exactOptional().describe("When a standby of this cluster was promoted"),
    stoppedReplicas: z
      .array(stoppedSchema)
      .readonly()
      .exactOptional()
      .describe("Replicas that a bug or a damaged file has stopped while they applied a record"),
    scrub: z
      .object({
        bytesRead: count.describe("Since the start"),
        damagedFiles: count.describe("Files, and checkpoints in a datastore, that are damaged and not repaired yet"),
        filesRepaired: count.describe("Since the start"),
      })
      .exactOptional()
      .describe("The search for damage in the files of this node"),
    capacity: z.array(capacitySchema).readonly().exactOptional(),
    controllers: z.array(controllerSchema).readonly().exactOptional().describe("The background work of this node"),
    notice: z.string().exactOptional().describe("Why changes are less safe than they could be"),
    secrets: secretsSchema.exactOptional(),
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
