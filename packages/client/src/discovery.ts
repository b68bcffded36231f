/** Asks a node for the nodes of its cluster, and the slots that each of them leads (`Q.CLUSTER`). */
import { replyText, type ReplyValue } from "@quipu/protocol/resp";
import type { Connection } from "./connection.ts";
import { type Endpoint, linksMax } from "./endpoints.ts";
import { itemsOf, readInteger } from "./operations.ts";

export interface ClusterNode {
  /** Empty for a server that is in no cluster, or does not know that yet. */
  readonly name: string;
  /** The address that the node advertises. This client may be unable to reach it. */
  readonly endpoint: Endpoint;
  /** True for the node that has answered. */
  readonly isSelf: boolean;
  readonly leads: readonly { readonly first: number; readonly last: number }[];
}

const portMax = 65_535;

/** Calls `done` once: without nodes if the connection ends, or the server refuses or sends another reply. */
export function askForNodes(connection: Connection, done: (nodes: readonly ClusterNode[]) => void): void {
  const read = (reply: ReplyValue): void => done(itemsOf(reply).slice(0, linksMax).flatMap(readNode));
  connection.ask(["Q.CLUSTER"], read, () => done([]));
}

function readNode(row: ReplyValue): readonly ClusterNode[] {
  const [name = null, hostValue = null, portValue, isSelf, ranges] = itemsOf(row);
  const host = replyText(hostValue) ?? "";
  const port = Number(readInteger(portValue) ?? 0);
  if (host === "" || port < 1 || port > portMax) return [];
  const leads = itemsOf(ranges).flatMap((range) => {
    const [first, last] = itemsOf(range);
    return typeof first === "number" && typeof last === "number" ? [{ first, last }] : [];
  });
  return [{ name: replyText(name) ?? "", endpoint: { host, port }, isSelf: isSelf === 1, leads }];
}
