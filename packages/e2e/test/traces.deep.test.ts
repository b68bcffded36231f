/**
 * The bundled server gives its spans to an SDK that was loaded with `node --import`, as docs/operate/monitoring.md describes.
 */
import { readFileSync, writeFileSync } from "node:fs";
import { createRequire } from "node:module";
import path from "node:path";
import { pathToFileURL } from "node:url";
import { ChildServer } from "@quipu/connectors/local-cluster/local-cluster";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { expect, test } from "vitest";

const directory = temporaryDirectory();

test("spans reach an SDK outside the bundle", async () => {
  const spans = path.join(directory, "spans");
  const sdk = pathToFileURL(createRequire(import.meta.url).resolve("@opentelemetry/sdk-trace-node")).href;
  // In the place of an exporter that sends them to a collector.
  const script = `
    import { appendFileSync } from "node:fs";
    import sdk from ${JSON.stringify(sdk)};
    const exporter = {
      export(spans, done) {
        for (const { name } of spans) appendFileSync(${JSON.stringify(spans)}, name + "\\n");
        done({ code: 0 });
      },
      shutdown: async () => {},
    };
    new sdk.NodeTracerProvider({ spanProcessors: [new sdk.SimpleSpanProcessor(exporter)] }).register();`;
  writeFileSync(path.join(directory, "tracing.mjs"), script);
  const server = await ChildServer.start({
    dataDirectory: path.join(directory, "data"),
    environment: { NODE_OPTIONS: `--import ${path.join(directory, "tracing.mjs")}` },
  });
  const reply = await fetch(`${server.httpUrl}/v1/counters/visits:add`, {
    method: "POST",
    headers: {
      "content-type": "application/json",
      traceparent: "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01",
    },
    body: '{"delta":"1"}',
  });
  expect(reply.status).toBe(200);
  await server.stop("SIGTERM");
  expect(readFileSync(spans, "utf8").trim().split("\n").slice(0, 3)).toEqual([
    "quipu.queue",
    "quipu.commit",
    "quipu.apply",
  ]);
});
