/** Runs `quipu gateway` until a signal ends it. */
import { version } from "@quipu/core";
import { type GatewayOptions, startGateway } from "@quipu/connectors/gateway/gateway";
import { CryptoRandom } from "@quipu/platform/ports/crypto-random";
import { NodeClock } from "@quipu/platform/ports/node-clock";
import { standardLines } from "@quipu/platform/process/line-output";
import { createLog, type LogLevel } from "@quipu/platform/process/log";
import { handleSignals } from "@quipu/platform/process/signals";
import { CertificateFiles } from "@quipu/platform/tls/certificate-files";

export interface GatewayFlags extends Pick<
  GatewayOptions,
  "bind" | "insecure" | "respPort" | "httpPort" | "weights" | "zones" | "zone"
> {
  readonly balancer: GatewayOptions["policy"];
  readonly endpoint: string;
  readonly tls?: string;
  readonly logLevel: LogLevel;
}

export async function runGateway({ endpoint, logLevel, tls, balancer, ...flags }: GatewayFlags): Promise<void> {
  const log = createLog(logLevel);
  handleSignals({ end: () => Promise.resolve(), log });
  const gateway = await startGateway({
    ...flags,
    policy: balancer,
    endpoints: endpoint.split(",").map((each) => each.trim()),
    tls:
      tls === undefined
        ? undefined
        : {
            files: new CertificateFiles(tls, "--tls", { certificate: true, ca: false }),
            requiresClientCertificate: false,
          },
    token: process.env["QUIPU_TOKEN"],
    clock: new NodeClock(),
    random: new CryptoRandom(),
    log,
  });
  handleSignals({
    end: (signal) => {
      log.info({ signal }, "stopping");
      return gateway.close();
    },
    log,
  });
  const { readyNodes, respPort, httpPort } = gateway;
  const nodes = readyNodes.length === 0 ? "no node is ready yet" : `nodes ${readyNodes.join(", ")}`;
  standardLines(1).write(
    `quipu gateway ${version} is ready: RESP ${flags.bind}:${respPort}, HTTP ${flags.bind}:${httpPort}, ` +
      `${nodes}, balancer ${balancer}\n`,
  );
}
