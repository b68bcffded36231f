/**
 * The messages of calls between nodes (docs/design/peers.md#calls-between-nodes), and their codecs. They travel
 * inside a peer message, which names the group, log or shard that is called.
 */
import { type Codec, codec } from "@quipu/core";
import { positive, randomId } from "./fields.ts";

/** A message from the client to the server. Nonces and tickets are below 2^48. */
export type RpcRequest<Body> =
  /** Asks for a ticket. The client recognizes the answer by its random `nonce`. */
  | { readonly kind: "open"; readonly nonce: number }
  /** One call. `sequence` counts the calls of a ticket from 1, without gaps. */
  | { readonly kind: "call"; readonly ticket: number; readonly sequence: number; readonly body: Body };

/** A message from the server to the client. */
export type RpcResponse<Body> =
  | { readonly kind: "opened"; readonly nonce: number; readonly ticket: number }
  | { readonly kind: "reply"; readonly ticket: number; readonly sequence: number; readonly body: Body }
  /** The server does not know the ticket, or no longer. It cannot say which of its calls were executed. */
  | { readonly kind: "expired"; readonly ticket: number }
  /** A later call of a stream has arrived, and the server waits for this one. */
  | { readonly kind: "missing"; readonly ticket: number; readonly sequence: number }
  /** This call of a stream and all later ones were not executed, and never will be. */
  | { readonly kind: "refused"; readonly ticket: number; readonly sequence: number };

const callId = { ticket: randomId, sequence: positive };

/** Returns the codec of the requests that carry `body`. */
export function rpcRequest<Body>(body: Codec<Body>): Codec<RpcRequest<Body>> {
  return codec.union<RpcRequest<Body>, "kind">("kind", {
    open: [0, { nonce: randomId }],
    call: [1, { ...callId, body }],
  });
}

/** Returns the codec of the responses that carry `body`. */
export function rpcResponse<Body>(body: Codec<Body>): Codec<RpcResponse<Body>> {
  return codec.union<RpcResponse<Body>, "kind">("kind", {
    opened: [0, { nonce: randomId, ticket: randomId }],
    reply: [1, { ...callId, body }],
    expired: [2, { ticket: randomId }],
    missing: [3, callId],
    refused: [4, callId],
  });
}
