/**
 * `quipu gateway`: one address for a whole cluster, for clients that support only one. It stores nothing, so you can
 * run several.
 */
import { isLoopback } from "@quipu/core";
import { descriptorLimit } from "@quipu/platform/connections/client-slots";
import { Closers } from "@quipu/platform/process/closers";
import { listenOn } from "@quipu/platform/process/listen-failure";
import { watchSecrets } from "@quipu/platform/secrets/secret-watch";
import { clientsWithoutTls, type ClientTls } from "@quipu/platform/tls/tls-listener";
import { TrustedAuthorities } from "@quipu/platform/tls/trusted-authorities";
import { GatewayNodes, type GatewayNodesOptions } from "./gateway-nodes.ts";
import { HttpProxy } from "./http-proxy.ts";
import { connectionsMaxWithin } from "./limits.ts";
import { RespProxy } from "./resp-proxy.ts";

export interface GatewayOptions extends Omit<GatewayNodesOptions, "mustRequireToken"> {
  readonly bind: string;
  /** The ports to listen on. 0 chooses a free port. */
  readonly respPort: number;
  readonly httpPort: number;
  /** If set, clients have to use TLS. */
  readonly tls?: ClientTls | undefined;
}

export interface Gateway {
  readonly respPort: number;
  readonly httpPort: number;
  /** Names of the nodes that currently get requests. */
  readonly readyNodes: readonly string[];
  /** Accepts nothing new, waits for replies in progress, then resolves. */
  close(): Promise<void>;
}

/** Resolves when the gateway listens, even if no node is ready. Until one is, clients get an error. */
export async function startGateway(options: GatewayOptions): Promise<Gateway> {
  const { bind, clock, log, tls } = options;
  const closers = new Closers();
  const nodes = new GatewayNodes({ ...options, mustRequireToken: !isLoopback(bind) });
  const connectionsMax = connectionsMaxWithin(descriptorLimit());
  const resp = new RespProxy({ nodes, clock, log, connectionsMax, tls });
  const http = new HttpProxy({ nodes, clock, log, connectionsMax, tls });
  nodes.onUpdate = () => {
    resp.leaveUnready();
    http.leaveUnready();
  };
  closers.add(
    "the watch over certificates",
    watchSecrets([tls?.files, TrustedAuthorities.ofProcess()], { clock, log }),
  );
  if (tls === undefined && !isLoopback(bind)) log.warn({ bind }, clientsWithoutTls);
  try {
    await nodes.start();
    closers.add("the health checks", () => nodes.close());
    const respPort = await listenOn(resp.server, "--resp-port", bind, options.respPort);
    closers.add("RESP", () => resp.close());
    const httpPort = await listenOn(http.server, "--http-port", bind, options.httpPort);
    closers.add("HTTP", () => http.close());
    return {
      respPort,
      httpPort,
      get readyNodes() {
        return nodes.all.filter(({ isReady }) => isReady).map(({ name }) => name);
      },
      close: () => closers.closeAll(),
    };
  } catch (error) {
    await closers.closeAll();
    throw error;
  }
}
