/** Writes a nested reply from plain values, so that no command has to count the items of its arrays and maps. */
import type { RespWriter } from "@quipu/protocol";

/**
 * Numbers become integers, and strings and bytes become bulk strings. An object becomes a map without its undefined
 * fields. A function writes exactly one value of any other type.
 */
export type ReplyTree =
  | null
  | number
  | bigint
  | string
  | Uint8Array
  | readonly ReplyTree[]
  | { readonly [name: string]: ReplyTree | undefined }
  | ((reply: RespWriter) => void);

export function writeTree(reply: RespWriter, tree: ReplyTree): void {
  if (tree === null) reply.null();
  else if (typeof tree === "string") reply.bulkText(tree);
  else if (typeof tree === "function") tree(reply);
  else if (typeof tree !== "object") reply.integer(tree);
  else if (tree instanceof Uint8Array) reply.bulk(tree);
  else if (Array.isArray(tree)) {
    reply.arrayHeader(tree.length);
    for (const item of tree) writeTree(reply, item);
  } else writeMap(reply, Object.entries(tree));
}

/** Writes a map, and leaves out the fields that are undefined. */
export function writeMap(reply: RespWriter, fields: readonly (readonly [string, ReplyTree | undefined])[]): void {
  reply.mapHeader(fields.filter(([, value]) => value !== undefined).length);
  for (const [name, value] of fields) {
    if (value === undefined) continue;
    reply.bulkText(name);
    writeTree(reply, value);
  }
}

/** Returns a set of RESP3, which is an array in RESP2. */
export function setOf(items: readonly ReplyTree[]): ReplyTree {
  return (reply) => {
    reply.setHeader(items.length);
    for (const item of items) writeTree(reply, item);
  };
}
