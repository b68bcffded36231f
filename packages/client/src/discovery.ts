/** Learns the other client addresses of a cluster from one node: `Q.CLUSTER` returns rows of name, host, port. */
import { encodeCommand, replyText, type ReplyValue } from "@quipu/protocol";
import type { Endpoint } from "./endpoints.ts";
import type { Link } from "./link.ts";

const portMax = 65_535;

/** Passes the endpoints of the reply to `learn`. Ignores servers that do not know the command or send another reply. */
export function askForNodes(link: Link, learn: (nodes: readonly Endpoint[]) => void): void {
  const { connection } = link;
  if (connection === undefined) return;
  connection.expect({
    receive: (reply) => {
      const rows = Array.isArray(reply) ? (reply as readonly ReplyValue[]) : [];
      const nodes = rows.map(readNode).filter((node) => node !== undefined);
      if (nodes.length > 0) learn(nodes);
      return true;
    },
    lost: () => undefined,
  });
  connection.send(encodeCommand(["Q.CLUSTER"]));
}

function readNode(row: ReplyValue): Endpoint | undefined {
  if (!Array.isArray(row)) return undefined;
  const [, hostValue, portValue] = row as readonly ReplyValue[];
  const host = hostValue === undefined ? undefined : replyText(hostValue);
  const port = typeof portValue === "number" ? portValue : Number(portValue === undefined ? "" : replyText(portValue));
  if (host === undefined || host === "" || !Number.isInteger(port) || port < 1 || port > portMax) return undefined;
  return { host, port };
}
