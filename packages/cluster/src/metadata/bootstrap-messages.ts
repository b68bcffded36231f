/**
 * The messages of nodes that do not belong to a cluster yet, and the port that carries them. Messages are JSON values
 * and are validated here; no input from a peer makes the parser throw.
 */
import { type Frozen, labelsMax, nodeNumberMax, QuipuError } from "@quipu/core";
import { z } from "zod";

/**
 * The server's authenticated control channel between the listed nodes. Messages may be lost, duplicated, delayed or
 * reordered, but their sender is authentic.
 */
export interface BootstrapLink {
  /** The name of this node. */
  readonly name: string;
  /** The names of all listed nodes, including this one: sorted, without duplicates. */
  readonly names: readonly string[];
  send(to: string, message: BootstrapMessage): void;
  /** Sets the handler for incoming messages, replacing any earlier one. */
  onMessage(handler: (from: string, message: unknown) => void): void;
}

export const versionCodes = ["VERSION_TOO_OLD", "VERSION_TOO_NEW"] as const;

/**
 * The maximum number of nodes in a bootstrap list, all of which become voters. More voters do not help against failures
 * that come one at a time.
 */
export const listedNodesMax = 7;
/** The maximum length of a host name, and so of a node's name. */
const nameCharactersMax = 253;
const clusterMax = 2 ** 48 - 1;
/**
 * The maximum number of nodes in a join reply, which must fit into a control message of 16 KiB. A joining node needs
 * only a few running nodes, and learns the others from the log.
 */
export const joinReplyNodesMax = 32;
const labelCharactersMax = 128;
const textCharactersMax = 1_000;
/** The maximum length of a joining node's settings: enough for a few addresses, host names and hashes. */
const settingsCharactersMax = 32 * 1024;

const count = z.number().int().min(0);
const cluster = count.min(1).max(clusterMax);
const nodeNumber = count.min(1).max(nodeNumberMax);
const port = count.min(1).max(65_535);
const nameSchema = z.string().min(1).max(nameCharactersMax);
const namesSchema = z
  .array(nameSchema)
  .min(1)
  .max(listedNodesMax)
  .refine((names) => names.every((name, i) => i === 0 || (names[i - 1] as string) < name));

/** A node of a cluster and its address. */
export type KnownNode = Frozen<z.infer<typeof knownNodeSchema>>;

export const knownNodeSchema = z.object({
  name: nameSchema,
  node: nodeNumber,
  host: nameSchema,
  port,
});

/** A proposed cluster. It can be committed once every listed node has stored it on disk. */
export type Proposal = Frozen<z.infer<typeof proposalSchema>>;

const proposalSchema = z
  .object({ cluster, coordinator: nameSchema, names: namesSchema })
  .refine(({ coordinator, names }) => names.includes(coordinator));

/** A node's state with respect to bootstrap, as it reports it to others. */
export type BootstrapState = Frozen<z.infer<typeof stateSchema>>;

const stateSchema = z.discriminatedUnion("state", [
  z.object({ state: z.literal("empty") }),
  // The node is empty, and `quipu cluster init` is running on it.
  z.object({ state: z.literal("initializing") }),
  // The node's directory belonged to a cluster and has lost its identity. Only an existing cluster can take it back.
  z.object({ state: z.literal("damaged") }),
  // The node is empty and has accepted the proposal of this cluster.
  z.object({ state: z.literal("bootstrap"), cluster, coordinator: nameSchema }),
  z.object({
    state: z.literal("member"),
    cluster,
    /** The asking node's number in the node registry: null if it is not listed, "unknown" if this node cannot tell yet. */
    number: nodeNumber.or(z.literal("unknown")).nullable(),
    featureLevel: count.optional(),
  }),
]);

/** The description that a node sends of itself when it asks to join a cluster. */
export type JoinRequest = Frozen<z.infer<typeof joinRequestSchema>>;

const joinRequestSchema = z.object({
  /** The node's name. Null if the cluster should choose one. */
  name: nameSchema.nullable(),
  /** The host at which other nodes reach it. Null means the address from which it connects. */
  host: nameSchema.nullable(),
  port,
  /** The address of the seed that it asks, as the operator wrote it. */
  dialled: z.string().max(2 * nameCharactersMax),
  /** The node's labels, each as `key=value`. */
  labels: z.array(z.string().max(labelCharactersMax)).max(labelsMax),
  /** The feature levels that the node supports (docs/design/state-machine.md#feature-levels). */
  featureLevelMin: count,
  featureLevelMax: count,
  /** The number of shards that the node's operator expects the cluster to have. Null if not specified. */
  shards: count.nullable(),
  /**
   * The node's settings, in a form that the server defines. The cluster refuses a node that lacks one of its secrets.
   */
  settings: z.string().max(settingsCharactersMax).optional(),
});

export type BootstrapMessage = Frozen<z.infer<typeof messageSchema>>;

type Reply<Type> = Omit<Extract<BootstrapMessage, { readonly type: Type }>, "question">;
export type JoinReply = Reply<"joined"> | Reply<"notJoined">;

const messageSchema = z.discriminatedUnion("type", [
  z.object({ type: z.literal("ask"), question: count }),
  z.object({ type: z.literal("answer"), question: count, status: stateSchema, names: namesSchema }),
  // `expects` is the cluster that the recipient has accepted before, or 0. It keeps a delayed proposal from having any
  // effect.
  z.object({ type: z.literal("propose"), proposal: proposalSchema, expects: count.max(clusterMax) }),
  z.object({ type: z.literal("accepted"), cluster }),
  z.object({ type: z.literal("join"), question: count, request: joinRequestSchema }),
  z.object({
    type: z.literal("joined"),
    question: count,
    cluster,
    node: nodeNumber,
    name: nameSchema,
    /** Some other nodes, so that the new node can still reach the cluster if its seed fails. */
    nodes: z.array(knownNodeSchema).max(joinReplyNodesMax),
  }),
  z.object({
    type: z.literal("notJoined"),
    question: count,
    text: z.string().max(textCharactersMax),
    /** True if asking again is useless. */
    isFinal: z.boolean(),
    /** Present if the node's version does not fit. */
    version: z.enum(versionCodes).optional(),
  }),
]);

/** Throws INVALID_CONFIGURATION unless a cluster can be bootstrapped with this list of names. */
export function checkNames({ name, names }: Pick<BootstrapLink, "name" | "names">): void {
  const listed = names.join(", ");
  if (!names.includes(name)) {
    throw new QuipuError("INVALID_CONFIGURATION", `this node's name, ${name}, is not in the list: ${listed}`);
  }
  if (namesSchema.safeParse(names).success) return;
  const wanted = `1 to ${listedNodesMax} unique names in ascending order, each at most ${nameCharactersMax} characters`;
  throw new QuipuError("INVALID_CONFIGURATION", `a cluster is bootstrapped by ${wanted}; listed: ${listed}`);
}

export function isSameNames(left: readonly string[], right: readonly string[]): boolean {
  return left.length === right.length && left.every((name, i) => name === right[i]);
}

/** Validates a message from a peer. Returns undefined if it is malformed or of an unknown type. */
export function parseBootstrapMessage(value: unknown): BootstrapMessage | undefined {
  return messageSchema.safeParse(value).data;
}

/** Validates a stored proposal. Returns undefined if it is malformed. */
export function parseProposal(value: unknown): Proposal | undefined {
  return proposalSchema.safeParse(value).data;
}
