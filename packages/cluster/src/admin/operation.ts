/**
 * The form of an admin operation, and the fields that several operations have. An operation is a request of an operator
 * (`quipu cluster …`, `POST /v1/cluster/requests`). Any node accepts it, and the leader of the cluster executes it.
 *
 * A handler checks everything before its first change, and each of its steps is idempotent, because an operator who got
 * no answer will repeat the request.
 */
import { type Frozen, namePattern, type PeerAddress } from "@quipu/core";
import { shardNumberMax } from "@quipu/routing";
import { z } from "zod";
import type { AdminContext, NodeKind } from "./admin-context.ts";
import type { ClusterAnswer } from "./answer.ts";

export interface AdminOperation<Request> {
  readonly type: string;
  /** The schema of each field of the request. */
  readonly fields: z.ZodRawShape;
  /** The kinds of nodes that accept the request. The others refuse it with INVALID_ARGUMENT. */
  readonly runsOn: readonly NodeKind[];
  /** True if the request waits for the cluster. If the leader changes meanwhile, it is passed to the new one. */
  readonly isResumable?: boolean;
  run(request: Request, admin: AdminContext): Promise<ClusterAnswer> | ClusterAnswer;
}

type RequestWith<Type extends string, Fields extends z.ZodRawShape> = Frozen<
  z.infer<z.ZodObject<{ type: z.ZodLiteral<Type> } & Fields>>
>;

export type RequestOf<Operation> = Operation extends AdminOperation<infer Request> ? Request : never;

/** Declares an operation. The type of its request follows from the schemas of its fields. */
export function adminOperation<const Type extends string, Fields extends z.ZodRawShape>(
  operation: AdminOperation<NoInfer<RequestWith<Type, Fields>>> & { readonly type: Type; readonly fields: Fields },
): AdminOperation<RequestWith<Type, Fields>> {
  return operation;
}

/**
 * Matches the addresses that never belong to a node, in the canonical text of IPv6 (RFC 5952): ::, fe80::/10, ff00::/8,
 * and the IPv4 ranges 0.0.0.0/8, 169.254.0.0/16 and 224.0.0.0/3. They must not be contacted: for example, the link-local
 * address 169.254.169.254 serves the credentials of virtual machines.
 */
const neverNodes = /^\[(::|fe[89ab]\w:.*|ff\w\w:.*|::ffff:(\w\w?|a9fe|[ef]\w{3}):\w+)\]$/;

/**
 * False if `host` is an IP address that no node can have. Nodes connect to any address that a request names, so it must
 * be checked. Host names pass, since each node resolves them itself.
 */
function mayBeNode(host: string): boolean {
  const url = `http://[${z.ipv4().safeParse(host).success ? `::ffff:${host}` : host}]`;
  return !URL.canParse(url) || !neverNodes.test(new URL(url).hostname);
}

export const nameField: z.ZodType<string, string> = z
  .string()
  .regex(namePattern, "a name may contain only letters, digits, dots, dashes and underscores");
export const addressField: z.ZodType<PeerAddress, PeerAddress> = z.object({
  host: z
    .string()
    .regex(/^[A-Za-z0-9.:_-]{1,253}$/, "a host must be a name or an address")
    .refine(mayBeNode, "this is not a valid node address"),
  port: z.number().int().min(1).max(65_535),
});
export const shardField: z.ZodType<number, number> = z.number().int().min(0).max(shardNumberMax);
