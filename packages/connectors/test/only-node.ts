/** The nodes interface of a gateway, with a single node. */
import { ClusterPin } from "@quipu/core";
import type { GatewayNodes } from "../src/gateway/gateway-nodes.ts";

export function onlyNode(ports: { readonly resp?: number; readonly http?: number }): GatewayNodes {
  const host = "127.0.0.1";
  const addresses = {
    name: "n",
    resp: { host, port: ports.resp ?? 0 },
    http: { host, port: ports.http ?? 0 },
    isTls: false,
  };
  const node = { name: "n", index: 0, addresses, isReady: true, unreadySinceMs: 0 };
  const nodes: Pick<GatewayNodes, "pin" | "all" | "take" | "joined" | "finished" | "unreachable"> = {
    pin: new ClusterPin(),
    all: [node],
    take: (tried) => (tried.size > 0 ? undefined : node),
    joined: () => undefined,
    finished: () => undefined,
    unreachable: () => undefined,
  };
  return nodes as GatewayNodes;
}
