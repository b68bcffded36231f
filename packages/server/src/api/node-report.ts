/** What a node tells the others about itself, some times a second; the rows of `quipu status` are made of these. */
import { shardsMax } from "@quipu/routing";
import { z } from "zod";
import { clusterNodesMax, labelsMax } from "../config/cluster-settings.ts";
import type { ListenAddress, StoppedReplica } from "../status/node-status.ts";
import { type WorkReport, workReportSchema } from "./work-report.ts";

export interface NodeReport {
  readonly version: string;
  readonly member: number;
  readonly incarnation: number;
  readonly ready: boolean;
  /** Of a shard, the first that does not serve: loading, replaying, serving, fetching, failed, stopped. */
  readonly phase: string;
  readonly role: string;
  readonly term: number;
  /** Member that this node follows, or itself; null: it knows of none. */
  readonly leader: number | null;
  /** In its configuration. */
  readonly members: readonly number[];
  readonly appliedPosition: number;
  readonly committedPosition: number;
  /** Shards to which callers of this node give commands, and how many in a second. Absent in older versions. */
  readonly loads?: readonly (readonly [shard: number, perSecond: number])[] | undefined;
  /** Shards that it does not serve at present: it fetches their state, say, or is stopping. Absent in older versions. */
  readonly unserved?: readonly number[] | undefined;
  /** Its replicas that have stopped on a record. */
  readonly stopped?: readonly StoppedReplica[] | undefined;
  /** Shards whose replicas are only on some nodes, and that it leads: the other nodes cannot know. Absent: none. */
  readonly leads?: readonly (readonly [shard: number, term: number])[] | undefined;
  /** See `ClusterNode.chainVersionsReached`. Absent in older versions. */
  readonly chainVersionsReached?: number | undefined;
  /** Names of the nodes to which it has a link of its own. Absent in older versions. */
  readonly links?: readonly string[] | undefined;
  /** Names of the settings in which it differs from the cluster. Absent: none. */
  readonly differing?: readonly string[] | undefined;
  /** Absent before it serves. */
  readonly work?: WorkReport | undefined;
  /** Where its doors can be reached. */
  readonly resp: ListenAddress;
  readonly http: ListenAddress;
  /** Where other nodes find it: one that does not know it yet learns that here. Absent in older versions. */
  readonly peer?: ListenAddress | undefined;
  /** `key=value`, ascending. */
  readonly labels?: readonly string[] | undefined;
  /** Absent: a version without this door. */
  readonly cluster?: ListenAddress | undefined;
}

const count = z.number().int();
const address = z.object({ host: z.string(), port: count.min(0).max(65_535) });

export const stoppedReplicaSchema: z.ZodType<StoppedReplica> = z.object({
  shard: count,
  position: z.string(),
  command: z.string().nullable(),
  what: z.string(),
});

export const nodeReportSchema: z.ZodType<NodeReport> = z.object({
  version: z.string(),
  member: count,
  incarnation: count,
  ready: z.boolean(),
  phase: z.string(),
  role: z.string(),
  term: count,
  leader: count.nullable(),
  members: z.array(count).max(2 * clusterNodesMax),
  appliedPosition: count,
  committedPosition: count,
  loads: z
    .array(z.tuple([count, count]))
    .max(shardsMax)
    .optional(),
  unserved: z.array(count).max(shardsMax).optional(),
  stopped: z.array(stoppedReplicaSchema).max(shardsMax).optional(),
  leads: z
    .array(z.tuple([count, count]))
    .max(shardsMax)
    .optional(),
  chainVersionsReached: count.optional(),
  links: z.array(z.string()).max(clusterNodesMax).optional(),
  differing: z.array(z.string().max(64)).max(64).optional(),
  work: workReportSchema.optional(),
  resp: address,
  http: address,
  peer: address.optional(),
  labels: z.array(z.string().max(128)).max(labelsMax).optional(),
  cluster: address.optional(),
});
