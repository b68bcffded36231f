/**
 * `quipu gateway`: one address for a whole cluster, for clients that support only one. It stores nothing, so you can
 * run several.
 */
import { featureLevelOfChoice } from "@quipu/cluster";
import { isLoopback, QuipuError } from "@quipu/core";
import { descriptorLimit } from "@quipu/platform/connections/client-slots";
import { Closers } from "@quipu/platform/process/closers";
import { listenOn } from "@quipu/platform/process/listen-failure";
import { watchSecrets } from "@quipu/platform/secrets/secret-watch";
import { clientsWithoutTls, type ClientTls } from "@quipu/platform/tls/tls-listener";
import { trustAuthoritiesOf, TrustedAuthorities } from "@quipu/platform/tls/trusted-authorities";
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
  /** True if clients on other machines may connect without TLS. */
  readonly insecure?: boolean | undefined;
}

export interface Gateway {
  readonly respPort: number;
  readonly httpPort: number;
  /** Names of the nodes that currently get requests. */
  readonly readyNodes: readonly string[];
  /** Accepts nothing new, waits for replies in progress, then resolves. */
  close(): Promise<void>;
}

/** Throws PUBLIC_BIND_REFUSED unless clients are protected, or a node has told that its upgrade is not finished. */
function checkExposure({ bind, tls, insecure, log }: GatewayOptions, featureLevel: number | undefined): void {
  if (tls !== undefined || isLoopback(bind)) return;
  if (insecure === true || (featureLevel ?? Infinity) < featureLevelOfChoice)
    return log.warn({ bind }, clientsWithoutTls);
  throw new QuipuError(
    "PUBLIC_BIND_REFUSED",
    `the gateway accepts clients on ${bind} without TLS, so anyone on the network can read tokens and data. Either set ` +
      "--tls DIR, stay on one machine with --bind 127.0.0.1, or accept the risk with --insecure",
  );
}

/** Resolves when the gateway listens, even if no node is ready. Until one is, clients get an error. */
export async function startGateway(options: GatewayOptions): Promise<Gateway> {
  const { bind, clock, log, tls } = options;
  const closers = new Closers();
  const onUpdate = (): void => {
    resp.leaveUnready();
    http.leaveUnready();
  };
  const nodes = new GatewayNodes({ ...options, mustRequireToken: !isLoopback(bind), onUpdate });
  const connectionsMax = connectionsMaxWithin(descriptorLimit());
  const resp = new RespProxy({ nodes, clock, log, connectionsMax, tls });
  const http = new HttpProxy({ nodes, clock, log, connectionsMax, tls });
  closers.add(
    "the watch over certificates",
    watchSecrets([tls?.files, TrustedAuthorities.ofProcess()], { clock, log }),
  );
  closers.add("the trust in its authority", trustAuthoritiesOf(tls?.files));
  try {
    await nodes.start();
    closers.add("the health checks", () => nodes.close());
    checkExposure(options, nodes.featureLevel);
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
