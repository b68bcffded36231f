/** Traces with a real SDK of OpenTelemetry, which keeps its spans in memory. */
import { context, propagation, trace } from "@opentelemetry/api";
import {
  InMemorySpanExporter,
  NodeTracerProvider,
  type ReadableSpan,
  SimpleSpanProcessor,
} from "@opentelemetry/sdk-trace-node";
import { testApplication } from "@quipu/testkit/fixtures/http-application";
import { memoryReplica } from "../src/embedded/memory-replica.ts";
import { afterAll, beforeAll, expect, test } from "vitest";
import type { HttpApplication } from "../src/http/application.ts";

const exporter = new InMemorySpanExporter();
const provider = new NodeTracerProvider({ spanProcessors: [new SimpleSpanProcessor(exporter)] });
let application: HttpApplication;

beforeAll(async () => {
  ({ application } = await testApplication(await memoryReplica()));
});

afterAll(async () => {
  await application.close();
  await provider.shutdown();
  // Other files share this process.
  trace.disable();
  propagation.disable();
  context.disable();
});

const traceId = "0af7651916cd43dd8448eb211c80319c";
const parentId = "b7ad6b7169203331";

async function add(headers: Readonly<Record<string, string>>, payload: object = { delta: "5" }): Promise<number> {
  const reply = await application.inject({ method: "POST", url: "/v1/counters/secret-key:add", headers, payload });
  return reply.statusCode;
}

test("without an SDK, a traceparent changes nothing", async () => {
  expect(await add({ traceparent: `00-${traceId}-${parentId}-01` })).toBe(200);
});

test("with an SDK, a request with a traceparent has a span, and one for each stage of its write", async () => {
  provider.register();
  expect(await add({})).toBe(200);
  expect(exporter.getFinishedSpans()).toEqual([]);
  // The client does not want this one recorded.
  expect(await add({ traceparent: `00-${traceId}-${parentId}-00` })).toBe(200);
  expect(exporter.getFinishedSpans()).toEqual([]);

  expect(await add({ traceparent: `00-${traceId}-${parentId}-01` })).toBe(200);
  const spans = exporter.getFinishedSpans();
  expect(spans.map(({ name }) => name)).toEqual([
    "quipu.queue",
    "quipu.commit",
    "quipu.apply",
    "POST /v1/counters/:key(.+)::add",
  ]);
  const request = spans[3] as ReadableSpan;
  expect(request.parentSpanContext?.spanId).toBe(parentId);
  expect(request.attributes).toMatchObject({ "http.response.status_code": 200 });
  for (const span of spans) {
    expect(span.spanContext().traceId).toBe(traceId);
    expect(JSON.stringify([span.name, span.attributes])).not.toContain("secret-key");
  }
  let lastMs = startOf(request);
  for (const stage of spans.slice(0, 3)) {
    expect(stage.parentSpanContext?.spanId).toBe(request.spanContext().spanId);
    // The SDK and this process read different clocks, which agree within some milliseconds.
    expect(startOf(stage)).toBeGreaterThan(lastMs - 50);
    expect(startOf(stage)).toBeLessThan(lastMs + 10_000);
    lastMs = startOf(stage);
  }
});

test("a request that failed says why", async () => {
  exporter.reset();
  expect(await add({ traceparent: `00-${traceId}-${parentId}-01` }, { delta: "x" })).toBe(400);
  const [request] = exporter.getFinishedSpans();
  expect(request?.attributes).toMatchObject({ "http.response.status_code": 400, "error.type": "INVALID_ARGUMENT" });
});

function startOf({ startTime: [seconds, nanoseconds] }: ReadableSpan): number {
  return seconds * 1_000 + nanoseconds / 1e6;
}
