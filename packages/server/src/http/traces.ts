/**
 * Traces requests that have a `traceparent` header (W3C Trace Context), through the OpenTelemetry API. Each gets a
 * span, with a child span for each stage of a write. The spans go to the SDK that the operator loads
 * (docs/operate/monitoring.md); without the header or an SDK, none are recorded. The stages cost nothing extra, because the
 * replica measures them anyway.
 */
import { propagation, ROOT_CONTEXT, type Span, SpanKind, SpanStatusCode, trace } from "@opentelemetry/api";
import { type Int64, type QuipuError, version } from "@quipu/core";
import {
  type Caller,
  DelegatingHandler,
  type HandlerRequest,
  type RecordTimes,
  type RequestHandler,
  type WriteStage,
} from "@quipu/shard";
import type { OutcomeValue } from "@quipu/state";
import type { FastifyReply, FastifyRequest } from "fastify";
import { codeOf } from "../clients/http-problem.ts";

const spans = new WeakMap<FastifyRequest, Span>();

/** Starts the span of a request. `route` is the route's pattern, because the path contains a key. */
export function beginTrace(request: FastifyRequest, route: string): void {
  const { headers, method } = request;
  if (headers["traceparent"] === undefined) return;
  const parent = propagation.extract(ROOT_CONTEXT, headers);
  const attributes = { "http.request.method": method, "http.route": route };
  const span = trace
    .getTracer("quipu", version)
    .startSpan(`${method} ${route}`, { kind: SpanKind.SERVER, attributes }, parent);
  // The span does not record if there is no SDK, or if it does not sample this trace.
  if (span.isRecording()) spans.set(request, span);
}

export function endTrace(request: FastifyRequest, reply: FastifyReply): void {
  const span = spans.get(request);
  if (span === undefined) return;
  span.setAttribute("http.response.status_code", reply.statusCode);
  const code = codeOf(reply);
  if (code !== undefined) span.setAttribute("error.type", code);
  if (reply.statusCode >= 500) span.setStatus({ code: SpanStatusCode.ERROR });
  span.end();
}

/** Wraps a handler so that it adds the stages of writes to the request's trace, if there is one. */
export function tracedHandler(handler: RequestHandler, request: FastifyRequest): RequestHandler {
  const span = spans.get(request);
  return span === undefined ? handler : new TracedHandler(handler, span);
}

function addStages(parent: Span, { openedMs, submittedMs, committedMs }: RecordTimes): void {
  const tracer = trace.getTracer("quipu", version);
  const context = trace.setSpan(ROOT_CONTEXT, parent);
  const stages: readonly (readonly [WriteStage, fromMs: number, toMs: number])[] = [
    ["queue", openedMs, submittedMs],
    ["commit", submittedMs, committedMs],
    ["apply", committedMs, performance.now()],
  ];
  for (const [stage, fromMs, toMs] of stages) {
    tracer
      .startSpan(`quipu.${stage}`, { startTime: performance.timeOrigin + fromMs }, context)
      .end(performance.timeOrigin + toMs);
  }
}

class TracedHandler extends DelegatingHandler {
  readonly #handler: RequestHandler;
  readonly #span: Span;

  constructor(handler: RequestHandler, span: Span) {
    super(handler);
    this.#handler = handler;
    this.#span = span;
  }

  override submit(caller: Caller, tag: number, request: HandlerRequest): void {
    this.#handler.submit(new TracedCaller(caller, this.#handler, this.#span), tag, request);
  }
}

class TracedCaller implements Caller {
  routing: Caller["routing"];
  readonly #caller: Caller;
  readonly #handler: RequestHandler;
  readonly #span: Span;

  constructor(caller: Caller, handler: RequestHandler, span: Span) {
    this.#caller = caller;
    this.#handler = handler;
    this.#span = span;
  }

  get isSingle(): boolean | undefined {
    return this.#caller.isSingle;
  }

  deliverInteger(tag: number, value: Int64): void {
    this.#addStages();
    this.#caller.deliverInteger(tag, value);
  }

  deliver(tag: number, outcome: OutcomeValue): void {
    this.#addStages();
    this.#caller.deliver(tag, outcome);
  }

  fail(tag: number, error: QuipuError): void {
    this.#caller.fail(tag, error);
  }

  localReply(tag: number): void {
    this.#caller.localReply(tag);
  }

  flush(): void {
    this.#caller.flush();
  }

  /**
   * Adds the stages of the record being delivered. A read has none, nor does a transaction over several shards, whose
   * steps are separate records.
   */
  #addStages(): void {
    const times = this.#handler.deliveringTimes;
    if (times !== undefined) addStages(this.#span, times);
  }
}
