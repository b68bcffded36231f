/** Group `tls`: redis-benchmark over TLS, on a single Quipu server and on redis, with the same certificate. */
import { execFileSync } from "node:child_process";
import path from "node:path";
import { ChildServer } from "@quipu/connectors/local-cluster/local-cluster";
import { freePort, startRedis, TemporaryDirectory } from "@quipu/processes";
import { interleaved } from "../pairs.ts";
import { type BenchOptions, heading, row } from "../report.ts";
import { rate, requestsOf } from "./single-servers.ts";

const quipu = path.resolve(import.meta.dirname, "../../../packages/server/bin/quipu");

export async function benchmarkTls({ pairs, scale }: BenchOptions): Promise<void> {
  const directory = new TemporaryDirectory("bench");
  execFileSync(quipu, ["certificates", "create", "--out", directory.path, "server"]);
  const certificate = path.join(directory.path, "server");
  const [ours, redisPort] = [
    await ChildServer.start({
      dataDirectory: path.join(directory.path, "data"),
      extraArguments: ["--tls", certificate],
    }),
    await freePort(),
  ];
  const files = { "--tls-cert-file": "tls.crt", "--tls-key-file": "tls.key", "--tls-ca-cert-file": "ca.crt" };
  const redis = await startRedis({
    isDurable: true,
    arguments: [
      ...["--tls-port", `${redisPort}`, "--tls-auth-clients", "no"],
      ...Object.entries(files).flatMap(([flag, file]) => [flag, path.join(certificate, file)]),
    ],
  });
  try {
    heading("redis-benchmark --tls -t incr -c 50, 100,000 keys", "redis");
    for (const depth of [1, 16, 64]) {
      const trust = ["--tls", "--cacert", path.join(certificate, "ca.crt"), "--sni", "localhost"];
      const load = ["-t", "incr", "-c", "50", "-r", "100000", "-P", `${depth}`, "-n", requestsOf(depth, scale)];
      const summary = await interleaved(
        pairs,
        () => rate(ours.respPort, [...trust, ...load]),
        () => rate(redisPort, [...trust, ...load]),
      );
      row(`INCR -P ${depth}`, summary, "–");
    }
  } finally {
    await ours.stop("SIGTERM");
    await redis.stop();
    directory.remove();
  }
}
