/**
 * The requests that operators send to a cluster (`quipu cluster …`, `POST /v1/cluster/requests`), and their schemas.
 * The leader of the cluster executes them.
 */
import { BlockList, isIP } from "node:net";
import { type KnownNode, nodesToldMax, replicasMax } from "@quipu/cluster";
import { nodeNumberMax } from "@quipu/consensus";
import { clusterNodesMax, type EngineName, engineNames, labelsMax, namePattern, type PeerAddress } from "@quipu/core";
import { shardsMax, slotCount } from "@quipu/routing";
import { z } from "zod";
import type { StoppedReplica } from "../status/node-status.ts";
import { stoppedReplicaSchema } from "./node-report.ts";
import { leftMachineSchema } from "./planning-entry.ts";
import type { PlanningRequest } from "./planning-requests.ts";

export type ClusterRequest =
  /** Allows a new node to join. */
  | { readonly type: "add"; readonly name: string; readonly address: PeerAddress }
  /** Changes the address of a node. It keeps its disk and its vote. */
  | { readonly type: "move"; readonly name: string; readonly address: PeerAddress }
  /** Removes a node permanently. */
  | { readonly type: "remove"; readonly name: string }
  /** Promotes a learner to a voter at once. */
  | { readonly type: "promote"; readonly name: string }
  /** Removes the member of a lost machine, so that another machine can join under the same name. */
  | {
      readonly type: "replace";
      readonly name: string;
      readonly address?: PeerAddress | undefined;
      readonly force: boolean;
    }
  | { readonly type: "transferLeadership"; readonly to: string }
  /** Places the shard's replicas on exactly these nodes. The first one should lead. */
  | { readonly type: "moveShard"; readonly shard: number; readonly to: readonly string[] }
  /** Moves these slots to a new shard on the same nodes. If `slots` is null, half of the shard's slots move. */
  | {
      readonly type: "splitShard";
      readonly shard: number;
      readonly slots: readonly { readonly first: number; readonly last: number }[] | null;
    }
  /** Moves all replicas off a node, so that it can be removed. With `isCancelled`, the node may get replicas again. */
  | { readonly type: "drain"; readonly name: string; readonly isCancelled: boolean }
  /** Continues the log on another engine, or in a new segment of the same engine, while clients keep writing. */
  | {
      readonly type: "switchEngine";
      readonly engine: EngineName;
      /**
       * The endpoints of the external service, chosen from those that the node was started with. If absent, all are
       * used.
       */
      readonly endpoints?: readonly string[] | undefined;
      readonly prefix?: string | undefined;
    }
  /** Promotes a standby. With `force`, it is promoted even if the primary cluster still answers. */
  | { readonly type: "promoteStandby"; readonly force: boolean }
  /**
   * Tells the cluster with the id `cluster` that its standby, with the id `by`, was promoted. The node answers once it
   * has stopped acknowledging changes.
   */
  | { readonly type: "retire"; readonly cluster: string; readonly by?: string | undefined }
  | VoidRequest
  | PlanningRequest;

/**
 * Makes all replicas skip a command ("12/3") that none of them can apply. Without `acceptLoss`, the request is only
 * checked.
 */
export interface VoidRequest {
  readonly type: "voidCommand";
  readonly shard: number;
  readonly command: string;
  readonly acceptLoss: boolean;
  /**
   * For external-log nodes: the operator confirms that the nodes that have not stopped at the command are gone and will
   * never start again.
   */
  readonly othersAreLost?: boolean | undefined;
}

/** Asks for the progress of a replica. The leader sends it to each member before it voids a command. */
export interface ProgressRequest {
  readonly type: "replicaProgress";
  readonly shard: number;
}

export interface ReplicaProgress {
  /** The phase of the replica, or "none" if the node has no replica of the shard. */
  readonly phase: string;
  /** The position of the last record that the replica has begun to apply. */
  readonly position: number;
  readonly stopped?: StoppedReplica | undefined;
  /** The first key of the command at which the replica has stopped. */
  readonly key?: string | undefined;
}

export type RemoveRequest = Extract<ClusterRequest, { readonly type: "remove" }>;

/**
 * Asks the leader to admit a new node. It is sent by the node that received the join request. The new node has the
 * cluster secret.
 */
export interface AdmitRequest {
  readonly type: "admit";
  /** The name of the new node, or null to let the cluster choose one. */
  readonly name: string | null;
  readonly address: PeerAddress;
  readonly labels: readonly string[];
  readonly featureLevelMax: number;
  /** The number of shards that the new node's operator expects the cluster to have, or null if not specified. */
  readonly shards: number | null;
}

/** A request that the leader executes, or sends to other nodes. */
export type LeaderRequest = ClusterRequest | AdmitRequest | ProgressRequest;

/** The answer to a cluster request. `text` is one sentence for the operator. */
export interface ClusterAnswer {
  readonly text: string;
  /** Only in the answer to {@link ProgressRequest}. */
  readonly progress?: ReplicaProgress | undefined;
  /** Only in the answer to {@link AdmitRequest}. */
  readonly admitted?:
    | { readonly name: string; readonly node: number; readonly nodes: readonly KnownNode[] }
    | undefined;
}

/**
 * Address ranges that never belong to a node, and must not be contacted: for example, the link-local address
 * 169.254.169.254 serves the credentials of virtual machines.
 */
const neverNodes = new BlockList();
neverNodes.addSubnet("0.0.0.0", 8);
neverNodes.addSubnet("169.254.0.0", 16);
neverNodes.addSubnet("224.0.0.0", 3);
neverNodes.addSubnet("::", 128, "ipv6");
neverNodes.addSubnet("fe80::", 10, "ipv6");
neverNodes.addSubnet("ff00::", 8, "ipv6");

/**
 * False if `host` is an IP address that no node can have. Nodes connect to any address that a request names, so it must
 * be checked. Host names pass, since each node resolves them itself.
 */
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
/**
 * An endpoint of an external log service. It must not contain credentials, because it is shown to anyone who asks about
 * the log's engine.
 */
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
