/** What operators ask of a cluster: `quipu cluster …`, `POST /v1/cluster/requests`. Whoever leads carries it out. */
import { BlockList, isIP } from "node:net";
import { type KnownNode, nodesToldMax, replicasMax } from "@quipu/cluster";
import { nodeNumberMax } from "@quipu/consensus";
import type { PeerAddress } from "@quipu/platform/peers/peer-transport";
import { shardsMax, slotCount } from "@quipu/routing";
import { z } from "zod";
import { clusterNodesMax, labelsMax, namePattern } from "../config/cluster-settings.ts";
import { type EngineName, engineNames } from "../config/engine-names.ts";
import type { StoppedReplica } from "../status/node-status.ts";
import { stoppedReplicaSchema } from "./node-report.ts";
import { leftMachineSchema } from "./planning-entry.ts";
import type { PlanningRequest } from "./planning-requests.ts";

export type ClusterRequest =
  /** A node that is not there yet may come. */
  | { readonly type: "add"; readonly name: string; readonly address: PeerAddress }
  /** A node has another address; its disk and its vote stay. */
  | { readonly type: "move"; readonly name: string; readonly address: PeerAddress }
  /** Takes a node out, for good. */
  | { readonly type: "remove"; readonly name: string }
  /** A learner becomes a voter now. */
  | { readonly type: "promote"; readonly name: string }
  /** A machine is lost: its member goes, and another machine may come under its name. */
  | {
      readonly type: "replace";
      readonly name: string;
      readonly address?: PeerAddress | undefined;
      readonly force: boolean;
    }
  | { readonly type: "transferLeadership"; readonly to: string }
  /** The shard gets its replicas on these nodes, and on no others. The first one is to lead. */
  | { readonly type: "moveShard"; readonly shard: number; readonly to: readonly string[] }
  /** These slots get a shard of their own, on the same nodes. Null: half of those that the shard has. */
  | {
      readonly type: "splitShard";
      readonly shard: number;
      readonly slots: readonly { readonly first: number; readonly last: number }[] | null;
    }
  /** Everything that the node has is moved to others, so that it can be removed; or it may have replicas again. */
  | { readonly type: "drain"; readonly name: string; readonly isCancelled: boolean }
  /** The log goes on, on another engine or in a new segment of the same one, while clients write. */
  | {
      readonly type: "switchEngine";
      readonly engine: EngineName;
      /** Of the service, and among those that the node was started with; absent: all of them. */
      readonly endpoints?: readonly string[] | undefined;
      readonly prefix?: string | undefined;
    }
  /** A server that follows another cluster takes over from it. `force`: although the other one answers. */
  | { readonly type: "promoteStandby"; readonly force: boolean }
  /** Another cluster has taken over from the cluster with this id. `by`: id of that replica. The node answers when it acknowledges no more changes. */
  | { readonly type: "retire"; readonly cluster: string; readonly by?: string | undefined }
  | VoidRequest
  | PlanningRequest;

/** No replica can apply this command ("12/3"), so all go on without it. Without `acceptLoss`, it is only checked. */
export interface VoidRequest {
  readonly type: "voidCommand";
  readonly shard: number;
  readonly command: string;
  readonly acceptLoss: boolean;
  /** For nodes in front of a service: those that have not stopped at the command are gone, and may never start again. */
  readonly othersAreLost?: boolean | undefined;
}

/** From the leader to each member, before it voids a command. */
export interface ProgressRequest {
  readonly type: "replicaProgress";
  readonly shard: number;
}

export interface ReplicaProgress {
  /** Of the replica; "none": the node has no replica of the shard. */
  readonly phase: string;
  /** The last record that it has begun to apply. */
  readonly position: number;
  readonly stopped?: StoppedReplica | undefined;
  /** The first key of the command at which it has stopped. */
  readonly key?: string | undefined;
}

export type RemoveRequest = Extract<ClusterRequest, { readonly type: "remove" }>;

/** From a node that another one has asked to let it in, to the leader. The operator of the new node has the cluster secret. */
export interface AdmitRequest {
  readonly type: "admit";
  /** Null: the cluster chooses one. */
  readonly name: string | null;
  readonly address: PeerAddress;
  readonly labels: readonly string[];
  readonly featureLevelMax: number;
  /** As its operator expects it of the cluster; null: not said. */
  readonly shards: number | null;
}

/** What the leader carries out, or asks of others. */
export type LeaderRequest = ClusterRequest | AdmitRequest | ProgressRequest;

/** One sentence for the operator. */
export interface ClusterAnswer {
  readonly text: string;
  /** Only in the answer to {@link ProgressRequest}. */
  readonly progress?: ReplicaProgress | undefined;
  /** Only in the answer to {@link AdmitRequest}. */
  readonly admitted?:
    | { readonly name: string; readonly node: number; readonly nodes: readonly KnownNode[] }
    | undefined;
}

/** No node is ever there, but other things are: link-local addresses have the passwords of virtual machines (169.254.169.254). */
const neverNodes = new BlockList();
neverNodes.addSubnet("0.0.0.0", 8);
neverNodes.addSubnet("169.254.0.0", 16);
neverNodes.addSubnet("224.0.0.0", 3);
neverNodes.addSubnet("::", 128, "ipv6");
neverNodes.addSubnet("fe80::", 10, "ipv6");
neverNodes.addSubnet("ff00::", 8, "ipv6");

/** The nodes connect to whatever address is asked for. Names are theirs to look up. */
function mayBeNode(host: string): boolean {
  const version = isIP(host);
  return version === 0 || !neverNodes.check(host, version === 6 ? "ipv6" : "ipv4");
}

const commandPlacePattern = /^\d{1,16}\/\d{1,10}$/;
const name = z.string().regex(namePattern, "a name is letters, digits, dots, dashes and underscores");
const address = z.object({
  host: z
    .string()
    .regex(/^[A-Za-z0-9.:_-]{1,253}$/, "a host is a name or an address")
    .refine(mayBeNode, "no node can have this address"),
  port: z.number().int().min(1).max(65_535),
});
const shard = z
  .number()
  .int()
  .min(0)
  .max(shardsMax - 1);
const slot = z
  .number()
  .int()
  .min(0)
  .max(slotCount - 1);
const nodes = z.number().int().min(1).max(clusterNodesMax);
/** It is told to whoever asks what the log is on. */
const endpoint = z
  .string()
  .max(512)
  .regex(/^[^@]*$/, "an endpoint is host:port; user and password are settings of the nodes");

export const clusterRequestSchema: z.ZodType<ClusterRequest, ClusterRequest> = z
  .discriminatedUnion("type", [
    z.object({ type: z.literal("add"), name, address }),
    z.object({ type: z.literal("move"), name, address }),
    z.object({ type: z.literal("remove"), name }),
    z.object({ type: z.literal("promote"), name }),
    z.object({ type: z.literal("replace"), name, address: address.optional(), force: z.boolean() }),
    z.object({ type: z.literal("transferLeadership"), to: name }),
    z.object({
      type: z.literal("splitShard"),
      shard,
      slots: z
        .array(
          z
            .object({ first: slot, last: slot })
            .refine(({ first, last }) => first <= last, "a range begins with its lower slot"),
        )
        .min(1)
        .max(slotCount / 2)
        .nullable(),
    }),
    z.object({
      type: z.literal("moveShard"),
      shard,
      to: z.array(name).min(1).max(7),
    }),
    z.object({
      type: z.literal("voidCommand"),
      shard,
      command: z.string().regex(commandPlacePattern, "a command is named as quipu status does it, such as 1204/3"),
      acceptLoss: z.boolean(),
      othersAreLost: z.boolean().optional(),
    }),
    z.object({ type: z.literal("drain"), name, isCancelled: z.boolean() }),
    z.object({
      type: z.literal("switchEngine"),
      engine: z.enum(engineNames),
      endpoints: z.array(endpoint).min(1).max(16).optional(),
      prefix: z.string().max(128).optional(),
    }),
    z.object({ type: z.literal("promoteStandby"), force: z.boolean() }),
    z.object({ type: z.literal("retire"), cluster: z.string().max(32), by: z.string().max(32).optional() }),
    z.object({ type: z.literal("planner"), isPaused: z.boolean() }),
    z.object({
      type: z.literal("autoscale"),
      limits: z.object({ min: nodes, max: nodes, calmSeconds: z.number().int().min(1).max(86_400) }).nullable(),
    }),
    z.object({ type: z.literal("replicas"), count: z.number().int().min(1).max(replicasMax) }),
    z.object({ type: z.literal("machine"), machine: leftMachineSchema, isOwed: z.boolean() }),
    z.object({
      type: z.literal("order"),
      id: z.string().min(1).max(64),
      newest: z.number().int().min(0).max(nodeNumberMax),
      waitSeconds: z.number().int().min(1).max(86_400),
      isOver: z.boolean(),
    }),
  ])
  .meta({ id: "ClusterRequest" });

export const leaderRequestSchema: z.ZodType<LeaderRequest> = z.union([
  z.object({
    type: z.literal("admit"),
    name: name.nullable(),
    address,
    labels: z.array(z.string().max(128)).max(labelsMax),
    featureLevelMax: z.number().int().min(1),
    shards: z.number().int().min(1).nullable(),
  }),
  z.object({ type: z.literal("replicaProgress"), shard }),
  clusterRequestSchema,
]);

const knownNode = z.object({ name: z.string(), node: z.number().int(), host: z.string(), port: z.number().int() });

export const leaderAnswerSchema: z.ZodType<ClusterAnswer> = z.object({
  text: z.string(),
  progress: z
    .object({
      phase: z.string(),
      position: z.number().int(),
      stopped: stoppedReplicaSchema.optional(),
      key: z.string().optional(),
    })
    .optional(),
  admitted: z
    .object({ name: z.string(), node: z.number().int(), nodes: z.array(knownNode).max(nodesToldMax) })
    .optional(),
});

export const clusterAnswerSchema: z.ZodType<ClusterAnswer> = z
  .object({ text: z.string() })
  .meta({ id: "ClusterAnswer" });
